"""The syntax of the commands that are typed at the prompt: the parser and the help text.

Both are derived from the fields of the command structs, so a new command needs at most its examples here.
"""

import re
import shlex
from collections.abc import Sequence
from difflib import get_close_matches

import msgspec

from cutheal.harness.faults.catalog import PartitionNodes
from cutheal.harness.faults.cut import CutKind, kinds_between_nodes, syntax_of
from cutheal.harness.faults.operation import ClusterCommand
from cutheal.harness.interactive.command_json import CONSOLE_COMMANDS, MalformedCommand, parse_json_command
from cutheal.harness.interactive.node_requests import HTTP_METHODS, AskNode

HELP_COMMAND = "help"
STATUS_COMMAND = "status"
STATUS_SUMMARY = "Show the nodes and the active faults."
HELP_SUMMARY = "List the commands, or explain one of them."

EXAMPLES = {
    "partition": ("partition s1 | s2 s3", "partition leader | others", "partition s1 | s2 slow(200,50)"),
    "isolate": ("isolate s1", "isolate leader refuse"),
    "cut": ("cut s1 s2", "cut leader follower lose_replies"),
    "kill": ("kill s1", "kill leader"),
    "pause": ("pause s1", "pause leader"),
    "resume": ("resume s1", "resume leader"),
    "restart": ("restart s1", "restart leader", "restart s1 wipe=true"),
    "lose_power": ("lose_power", "lose_power s1 seed=7"),
    "clock": ("clock s1 +30s", "clock leader -1h x0.5"),
    "disk": ("disk s1 full", "disk s1 slow 250", "disk leader fsync"),
    "fail_over": ("fail_over", "fail_over by=switchover", "fail_over db key=orders"),
    "remove_node": ("remove_node s3",),
    "heal": ("heal", "heal 2"),
    "ask": ("ask all /health", 'ask leader POST /items {"name": "tea"}', "ask s1 redis-cli -p {port} ping"),
    "logs": ("logs s1", "logs leader 100"),
    "save": ("save test_found.py",),
}
"""The examples that `help COMMAND` shows. A command that is missing here takes at most a node."""

_PROMPT_ONLY_COMMANDS = {
    STATUS_COMMAND: (STATUS_COMMAND, STATUS_SUMMARY),
    HELP_COMMAND: (f"{HELP_COMMAND} [COMMAND]", HELP_SUMMARY),
}
"""The syntax and the description of the commands that the control API does not have."""

_ROLES_HELP = (
    "A node can also be `leader` or `follower`. `partition` also takes `others`, and `ask` takes `all`."
)
_PLACEHOLDERS = {"wrong": "SKEW", "trouble": "full|slow|fsync"}
"""What a usage line shows for the fields whose names on the wire do not explain them."""

_PORT_USAGE = " [port=N]"

_PARTITION_TOKEN = re.compile(r"\||[^\s{},|()]+(?:\([^)]*\))?")
"""A bar, a name, or a kind of cut such as `slow(200,50)`. Skipping braces and commas lets you paste a
partition as cutheal prints it: `{s1, s2} | {s3}`."""


def parse_line(line: str) -> ClusterCommand:
    """Parse a line such as `partition s1 | s2 s3`, or a command in JSON. Raises `MalformedCommand`."""
    if line.startswith("{"):
        return parse_json_command(line)
    name, _, arguments = line.partition(" ")
    command_type = _command_type(name)
    try:
        return msgspec.convert(_parse_fields(command_type, arguments.strip()), command_type, strict=False)
    except (msgspec.MsgspecError, ValueError) as error:
        raise MalformedCommand(f"{error}; usage: {usage(command_type)}") from None


def _command_type(name: str) -> type[ClusterCommand]:
    if name not in CONSOLE_COMMANDS:
        similar = get_close_matches(name, CONSOLE_COMMANDS, n=1)
        suggestion = f"Did you mean `{similar[0]}`? " if similar else ""
        raise MalformedCommand(f"{name}: unknown command. {suggestion}`{HELP_COMMAND}` lists the commands.")
    return CONSOLE_COMMANDS[name]


def _parse_fields(command_type: type[ClusterCommand], arguments: str) -> dict[str, object]:
    if command_type is AskNode:
        return _parse_ask_fields(arguments)
    if command_type is PartitionNodes:
        return _parse_partition_fields(arguments)
    field_names = _field_names(command_type)
    positional, keywords = _split_keywords(shlex.split(arguments), field_names)
    open_fields = [name for name in field_names if name not in keywords and name != "port"]
    if len(positional) > len(open_fields):
        # The last field takes the rest of the line, because a value such as `-1h x0.5` contains a space.
        last = max(0, len(open_fields) - 1)
        positional[last:] = [" ".join(positional[last:])]
    return {**dict(zip(open_fields, positional, strict=False)), **keywords}


def _field_names(command_type: type[ClusterCommand]) -> list[str]:
    return [field.name for field in command_type.parameters()]


def _split_keywords(tokens: Sequence[str], field_names: Sequence[str]) -> tuple[list[str], dict[str, str]]:
    """Separate the positional arguments from those of the form `field=value`."""
    keywords = {}
    for token in tokens:
        name, equals_sign, value = token.partition("=")
        if equals_sign and name in field_names:
            keywords[name] = value
    positional = [token for token in tokens if token.partition("=")[0] not in keywords]
    return positional, keywords


def _parse_partition_fields(arguments: str) -> dict[str, object]:
    """Parse `s1 | s2 s3`, which may be followed by a kind of cut."""
    tokens = _PARTITION_TOKEN.findall(arguments)
    positional, keywords = _split_keywords(tokens, _field_names(PartitionNodes))
    if positional and positional[-1].partition("(")[0] in list(CutKind):
        keywords["cut"] = positional.pop()
    sides = [side.split() for side in " ".join(positional).split("|")]
    return {"sides": sides, **keywords}


def _parse_ask_fields(arguments: str) -> dict[str, object]:
    """Parse `web /items`, `web POST /items {"name": "tea"}` or `db psql -c "select 1"`."""
    node, _, rest = arguments.partition(" ")
    method, _, path_and_body = rest.strip().partition(" ")
    if rest.startswith("/"):
        method, path_and_body = "GET", rest
    if method.upper() not in HTTP_METHODS:
        return {"node": node, "argv": shlex.split(rest)}
    path, _, body = path_and_body.strip().partition(" ")
    fields: dict[str, object] = {"node": node, "method": method.upper(), "path": path}
    if body:
        try:
            fields["json"] = msgspec.json.decode(body)
        except msgspec.DecodeError:
            fields["body"] = body
    return fields


def summary(command_type: type[ClusterCommand]) -> str:
    """Return the one-line description of a command, which is the first line of its docstring."""
    return str(command_type.__doc__).partition("\n")[0]


def usage(command_type: type[ClusterCommand]) -> str:
    """Return the syntax of a command, such as `partition A B | C [cut=blackhole]`."""
    name = str(command_type.__struct_config__.tag)
    if command_type is AskNode:
        return f"{name} NODE METHOD /PATH [BODY], or {name} NODE COMMAND"
    return " ".join([name, *map(_field_usage, command_type.parameters())])


def _field_usage(field: msgspec.structs.FieldInfo) -> str:
    if field.name == "sides":
        return "A B | C"
    if field.required:
        return _PLACEHOLDERS.get(field.name, field.name.upper())
    if field.name == "port":  # It is never positional, because a kind such as `slow(200, 50)` has a space.
        return "[port=N]"
    return f"[{field.name}={field.default}]" if field.default else f"[{field.name.upper()}]"


def help_text(nodes: Sequence[str], *, netns: bool) -> str:
    """Return the output of `help`, with an example that uses the names of these nodes."""
    rows = [(usage(command_type), summary(command_type)) for command_type in CONSOLE_COMMANDS.values()]
    rows += _PROMPT_ONLY_COMMANDS.values()
    rows.append(("Ctrl-D", "Stop the cluster and exit."))
    if not netns:  # Only namespace mode can cut a single port.
        rows = [(syntax.replace(_PORT_USAGE, ""), description) for syntax, description in rows]
    width = max(len(syntax) for syntax, _ in rows)
    table = "\n".join(f"{syntax:{width}}  {description}" for syntax, description in rows)
    kinds = ", ".join(map(syntax_of, kinds_between_nodes(netns=netns)))
    example_names = [*nodes, "s2"]  # The extra name completes the example for a single node.
    example = f"partition {example_names[0]} | {' '.join(example_names[1:3])}"
    return f"{table}\n\n{_ROLES_HELP}\nkinds of cuts: {kinds}\n\nfor example: {example}"


def command_help(name: str, *, netns: bool) -> str:
    """Return the output of `help NAME`. Raises `MalformedCommand` if there is no such command."""
    if name in _PROMPT_ONLY_COMMANDS:
        return "\n".join(_PROMPT_ONLY_COMMANDS[name])
    command_type = _command_type(name)
    syntax = usage(command_type) if netns else usage(command_type).replace(_PORT_USAGE, "")
    lines = [syntax, summary(command_type)]
    if command_type is AskNode:
        lines.append("In a program's arguments, {host}, {port} and {address} are replaced with the node's.")
    if {"node", "source", "sides"} & set(command_type.__struct_fields__):
        lines.append(_ROLES_HELP)
    if "cut" in command_type.__struct_fields__:
        lines.append(f"kinds of cuts: {', '.join(map(syntax_of, kinds_between_nodes(netns=netns)))}")
    examples = EXAMPLES.get(name, [f"{name} s1" if "node" in command_type.__struct_fields__ else name])
    return "\n".join([*lines, "for example:", *(f"  {example}" for example in examples)])

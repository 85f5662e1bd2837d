"""The prompt of `cutheal up`: reads commands, completes them on Tab, and prints the cluster's events."""

import signal
import threading
from collections.abc import Iterator, Sequence
from typing import get_args

import msgspec
from prompt_toolkit import PromptSession
from prompt_toolkit.completion import CompleteEvent, Completer, Completion
from prompt_toolkit.document import Document
from prompt_toolkit.patch_stdout import patch_stdout

from cutheal.harness.faults.catalog import PartitionNodes
from cutheal.harness.faults.cut import kinds_between_nodes
from cutheal.harness.faults.parameters import DiskFaultKind
from cutheal.harness.faults.roles import FOLLOWER, LEADER, OTHERS, describe_assignment
from cutheal.harness.interactive.command_json import CONSOLE_COMMANDS
from cutheal.harness.interactive.console import Console, describe_error
from cutheal.harness.interactive.live_events import JsonObject, LiveEvent
from cutheal.harness.interactive.node_requests import ALL_NODES, HTTP_METHODS, AskNode, NodeResponse
from cutheal.harness.interactive.prompt_syntax import (
    HELP_COMMAND,
    HELP_SUMMARY,
    STATUS_COMMAND,
    STATUS_SUMMARY,
    command_help,
    help_text,
    parse_line,
    summary,
)

FRONT_END = "prompt"
"""Marks the events of commands that were typed here, so that their results are not printed twice."""

EVENT_WAIT_REAL_S = 3600.0
"""This can be long, because a new event ends the wait at once."""

_ENDPOINT_FIELDS = ("node", "source", "target")
_EXTRA_TARGETS: dict[type, tuple[str, ...]] = {PartitionNodes: (OTHERS,), AskNode: (ALL_NODES,)}


def run_prompt(console: Console) -> None:
    """Execute commands from the terminal until the user presses Ctrl-D, or Ctrl-C on an empty line."""
    completer = CommandCompleter(console)
    session: PromptSession[str] = PromptSession("> ", completer=completer, complete_while_typing=False)

    def exit_on_signal(*_: object) -> None:
        if session.app.is_running:
            session.app.exit(exception=EOFError())  # This lets prompt_toolkit restore the terminal.
        else:
            raise SystemExit(0)  # A command is running, so the terminal is in its normal mode.

    signal.signal(signal.SIGTERM, exit_on_signal)
    with patch_stdout():
        threading.Thread(target=_print_events, args=[console], name="cutheal-events", daemon=True).start()
        while True:
            try:
                line = session.prompt().strip()
            except EOFError:
                return
            except KeyboardInterrupt:
                if not session.default_buffer.text:
                    raise
                continue
            if line:
                print(_execute_line(console, line), flush=True)


class CommandCompleter(Completer):
    """Completes the names of commands, endpoints and kinds of cuts."""

    def __init__(self, console: Console) -> None:
        self._cluster = console.cluster

    def get_completions(self, document: Document, complete_event: CompleteEvent) -> Iterator[Completion]:  # noqa: ARG002
        """Yield the completions of the word at the cursor."""
        preceding, _, prefix = document.text_before_cursor.rpartition(" ")
        for word, description in self._candidates(preceding.split()):
            if word.startswith(prefix):
                yield Completion(word, -len(prefix), display_meta=description)

    def _candidates(self, preceding: Sequence[str]) -> Iterator[tuple[str, str]]:
        """Yield each word that can follow these words, with its description."""
        if not preceding:
            for name, known_type in CONSOLE_COMMANDS.items():
                yield name, summary(known_type)
            yield HELP_COMMAND, HELP_SUMMARY
            yield STATUS_COMMAND, STATUS_SUMMARY
            return
        if list(preceding) == [HELP_COMMAND]:
            yield from self._candidates([])
        command_type = CONSOLE_COMMANDS.get(preceding[0])
        if command_type is None:
            return
        fields = [field.name for field in command_type.parameters()]
        argument_count = len(preceding) - 1
        endpoint_count = sum(field in _ENDPOINT_FIELDS for field in fields)
        if command_type is PartitionNodes or argument_count < endpoint_count:
            names = [*self._cluster.names, LEADER, FOLLOWER, *_EXTRA_TARGETS.get(command_type, ())]
            yield from ((name, "") for name in dict.fromkeys(names) if name not in preceding)
        if command_type is PartitionNodes and argument_count > 0:
            yield "|", "Begin the next side."
        for field, values in self._choices_by_field().items():
            if field in fields and argument_count >= fields.index(field):
                yield from ((value, "") for value in values)

    def _choices_by_field(self) -> dict[str, Sequence[str]]:
        cut_kinds = kinds_between_nodes(netns=self._cluster.links.uses_namespaces)
        return {"cut": tuple(map(str, cut_kinds)), "trouble": get_args(DiskFaultKind), "method": HTTP_METHODS}


def _execute_line(console: Console, line: str) -> str:
    """Execute a line, and return the text to print."""
    netns = console.cluster.links.uses_namespaces
    name, _, arguments = line.partition(" ")
    if line == HELP_COMMAND:
        return help_text([node.name for node in console.cluster.nodes], netns=netns)
    if line == STATUS_COMMAND:
        return _format_status(console.state())
    try:
        if name == HELP_COMMAND:
            return command_help(arguments.strip(), netns=netns)
        return _format_result(console.execute(parse_line(line), FRONT_END))
    except (Exception, KeyboardInterrupt) as error:  # noqa: BLE001 - a failed command must not end the session
        return describe_error(error)["said"]


def _format_status(state: JsonObject) -> str:
    """Format the result of `Console.state` as a list of nodes and active faults."""
    width = max(len(node["name"]) for node in state["nodes"])
    lines = [f"{node['name']:{width}}  {node['condition']}  {node['address']}" for node in state["nodes"]]
    lines += [f"active: {fault['what']} (`heal {fault['fault']}` ends it)" for fault in state["faults"]]
    if not state["faults"]:
        lines.append("no faults are active")
    return "\n".join(lines)


def _format_result(event: JsonObject) -> str:
    """Format the result of `Console.execute`. A node's response is shown with its latency."""
    if "answer" not in event:
        return str(event["said"])
    response = NodeResponse(**event["answer"])
    latency_s = (event["until_ms"] - event["at_ms"]) / 1000
    roles = f" ({describe_assignment(event['roles'])})" if "roles" in event else ""
    if response.error:
        return f"{response} after {latency_s:.2g} s{roles}"
    return f"{response.status} in {latency_s:.2g} s{roles}\n{response.displayed_body()}".strip()


def _print_events(console: Console) -> None:
    """Print notifications, such as of a crash or a new leader, until the process exits."""
    last_seen = console.events.last_number
    while True:
        for event in console.events.after(last_seen, EVENT_WAIT_REAL_S):
            last_seen = event.number
            if notification := _notification(event):
                print(notification, flush=True)


def _notification(event: LiveEvent) -> str | None:
    """Return the line to print for an event, or None if it is not worth interrupting the user."""
    data = event.data
    match event.kind:
        case "node" if data["why"]:
            return str(data["why"]).partition("\n")[0]
        case "leader":
            return f"{data['node']} is the leader"
        case "progress" if data["said"]:
            return str(data["said"])
        case "lost":
            return str(data["why"])
        case "order" if data["by"] != FRONT_END:
            command_json = msgspec.json.encode(data["order"]).decode()
            return f"via {data['by']}: {command_json}: {data['said']}"
        case _:
            return None

"""The commands that the console accepts, and how they are parsed from JSON."""

import msgspec

from cutheal.files.text_files import UnreadableFile, check_json_limits
from cutheal.harness.faults.catalog import AtLogLine
from cutheal.harness.faults.commands import COMMAND_TYPES
from cutheal.harness.faults.model import Fault, NetworkFault
from cutheal.harness.faults.operation import ClusterCommand
from cutheal.harness.faults.scheduled import AnyScheduledFault
from cutheal.harness.interactive.node_requests import AskNode
from cutheal.harness.interactive.queries import ShowLeader, ShowLogs
from cutheal.harness.interactive.saving import Save
from cutheal.outcomes.errors import CuthealError
from cutheal.output.excerpt import excerpt

CONSOLE_COMMANDS: dict[str, type[ClusterCommand]] = {
    **COMMAND_TYPES,
    "ask": AskNode,
    "leader": ShowLeader,
    "logs": ShowLogs,
    "save": Save,
}
"""The class of each command, by its name."""


class MalformedCommand(CuthealError, ValueError):
    """A command is malformed. The one-line message says what was expected."""


def parse_json_command(text: str | bytes) -> ClusterCommand:
    """Parse a command such as `{"command": "kill", "node": "s1"}`, or raise `MalformedCommand`.

    A fault from a schedule is accepted too. Its times are ignored: it begins now and lasts until healed.
    """
    try:
        text = text.decode() if isinstance(text, bytes) else text
        check_json_limits(text, "the command")
        document = msgspec.json.decode(text)
        if not isinstance(document, dict):
            raise _unknown_command(document)
        if "fault" in document and "command" not in document:
            entry = msgspec.convert({"at_s": 0, "for_s": 0} | document, AnyScheduledFault)
            return _as_command(entry.fault)
        name = document.get("command")
        if not isinstance(name, str) or name not in CONSOLE_COMMANDS:
            raise _unknown_command(name)
        command = msgspec.convert(document, CONSOLE_COMMANDS[name])
        return _as_command(command) if isinstance(command, Fault) else command
    except (msgspec.MsgspecError, UnreadableFile, ValueError) as error:
        raise MalformedCommand(str(error)) from None


def _as_command(fault: Fault) -> ClusterCommand:
    """Return the command that starts a fault. For one that is no command itself, that is its first call."""
    if isinstance(fault, AtLogLine) or (isinstance(fault, NetworkFault) and fault.requests):
        raise ValueError(f"there is no command for `{fault}`; inject it from a test or a schedule")
    if fault.is_command:
        return fault
    return msgspec.convert({"node": fault.call.node}, COMMAND_TYPES[fault.call.method])


def _unknown_command(name: object) -> MalformedCommand:
    expected = f'{{"command": NAME, ...}} with NAME one of {", ".join(CONSOLE_COMMANDS)}'
    return MalformedCommand(f"expected {expected}; got {excerpt(repr(name), 100)}")

"""The errors that starting, using and stopping a process can raise."""

import re

from cutheal.harness.machine.kernel import linux
from cutheal.harness.machine.processes.launch_spec import Exit
from cutheal.outcomes.errors import CuthealError

_ENGINE_USAGE_HINT = re.compile(r"\s*$|Run 'docker run --help'|See 'docker run --help'")
"""Matches the filler that Docker prints after the reason why it could not start a container."""

_ADDRESS_IN_USE = re.compile(r"address (is )?already in use|EADDRINUSE", re.IGNORECASE)
"""Matches the ways in which servers report that their port is taken."""

_REFUSES_ROOT = re.compile(
    r"\b(?:(?:can)?not|refus\w+|can't)\b.*\brun\w* .*as root\b|\"root\" execution", re.IGNORECASE
)


class ProcessDied(CuthealError):
    """A process exited while it was still needed. The message ends with its last log lines.

    Attributes:
        exit: The exit status or signal, and the last log lines.

    Example:
        with pytest.raises(ProcessDied) as died:
            node.process.log.wait_for("ready", within_real_s=5)
        assert died.value.exit.status == 1
    """

    def __init__(self, exit: Exit) -> None:  # noqa: A002 - the name is part of the public API
        log_lines = [line for line in exit.last_lines if not _ENGINE_USAGE_HINT.match(line)]
        last_line = log_lines[-1].strip() if (exit.status or exit.without_server) and log_lines else None
        cause = exit.crash_message or last_line
        reason = f": {cause}" if cause else ""
        lines = ["its log ends with:", *log_lines, *_advice(exit)]
        super().__init__("\n    ".join([f"{exit}{reason}", *lines]))
        self.exit = exit
        self.summary = f"{exit.name} {exit.cause}{reason}"
        """One line without the pid, for the headline of a report."""


def _advice(exit_info: Exit) -> list[str]:
    if exit_info.without_server:
        return [
            exit_info.without_server,
            'if it may go on without a server, say so with Command([...], sometimes_closed=[""])',
        ]
    if exit_info.status == 0 and not linux.LINUX:
        return [
            "a node must run until it is stopped, but no process of this one is left; if it ran as a daemon, "
            "it may have crashed, because macOS does not report a daemon's exit status"
        ]
    if exit_info.status == 0:
        return ["a node must run until it is stopped, but this one exited successfully and left no process"]
    if _ADDRESS_IN_USE.search("\n".join(exit_info.last_lines)):
        return [
            "its port is in use: pass each node its own port with {port}, or isolate the nodes with "
            "netns=True; a server that gets {port} must set SO_REUSEADDR before it binds, as most do"
        ]
    if _REFUSES_ROOT.search("\n".join(exit_info.last_lines)):
        return ['it refuses to run as root: name another user, as in Command([...], user="nobody")']
    return []


class LauncherDied(CuthealError):
    """The launcher, which is the parent of all nodes, has died and taken its processes with it.

    Attributes:
        how: How the launcher ended.
        lost: The processes that were running, each as "name (pid N)".

    Example:
        try:
            node.restart()
        except LauncherDied as error:
            print(error.lost)
    """

    def __init__(self, how: str, lost: tuple[str, ...]) -> None:
        super().__init__(f"{how}; lost with it: {', '.join(lost) or 'nothing'}")
        self.how = how
        self.lost = lost


class ProcessesSurvived(CuthealError):
    """Some processes were still alive after SIGKILL, or something still serves a killed node's address.

    Attributes:
        names: The survivors, each as "name (pid N)".

    Example:
        try:
            node.kill()
        except ProcessesSurvived as error:
            print(error.names)
    """

    def __init__(self, names: tuple[str, ...]) -> None:
        super().__init__(f"SIGKILL did not end {', '.join(names)}")
        self.names = names


class LaunchRefused(CuthealError):
    """The launcher could not start a process: its log cannot be opened, or memory or processes ran out."""

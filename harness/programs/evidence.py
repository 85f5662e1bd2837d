"""When a container is up: by what evidence, for whoever waits for it.

1. A service is healthy when it has shown what it names: its port answers other hosts, and its health check
   passes after that. Many databases start a first server for themselves alone, whose check passes too.
2. What it has not shown is waited for as long as it has something to do, or another one that is still
   starting has: it may wait for that one.
3. Who has been idle for `BRIEF_REAL_S` shows nothing more: it is taken at the port where it listens or, if
   it names none, for a worker. Only who names a port and listens nowhere has `LONG_REAL_S`.
4. What is missing then is a note where nobody depends on it, and an error where somebody does.
"""

from collections.abc import Mapping
from enum import StrEnum
from pathlib import Path

import msgspec

BRIEF_REAL_S = 3.0
"""Of idleness. Scripts that wait for others look again every second or two."""

LONG_REAL_S = 60.0
"""The same for who has shown nothing of what it names."""

LOCAL = ("127.0.0.1", "::1")
"""Where a server listens to its own host alone; all hosts have their addresses in 127.0.0.0/8."""


class ContainerStage(StrEnum):
    """How far a container has come."""

    NONE = ""
    WAITS = "waits"
    """For others, before it is started."""
    STARTED = "started"
    SETTLED = "settled"
    """It lacks something for which nobody waits."""
    HEALTHY = "healthy"
    """It has shown once, since it was started, all that it names."""
    COMPLETED = "completed"
    """It has ended, and its work is done."""
    HOPELESS = "hopeless"
    """It will never be healthy, and somebody waits for that."""


UP = (ContainerStage.SETTLED, ContainerStage.HEALTHY, ContainerStage.COMPLETED)
"""Stages at which a test may begin."""

REACHED = {
    ContainerStage.STARTED: (ContainerStage.STARTED, *UP),
    ContainerStage.HEALTHY: (ContainerStage.HEALTHY,),
    ContainerStage.COMPLETED: (ContainerStage.COMPLETED,),
}
"""What another waits for -> the stages at which it goes on."""


class ContainerReport(msgspec.Struct, frozen=True):
    """What is known of a container: its file, for all who wait for it.

    Args:
        stage: how far it has come.
        port: where it listens; 0: nowhere.
        why: by what that was seen, or what is missing.
        note: what its user should know, though the test begins.
        is_idle: whether it has nothing to do.
    """

    stage: ContainerStage = ContainerStage.NONE
    port: int = 0
    why: str = ""
    note: str = ""
    is_idle: bool = False

    @property
    def is_starting(self) -> bool:
        """Whether others may still wait for what it does."""
        return self.stage in (ContainerStage.NONE, ContainerStage.STARTED) and not self.is_idle

    def write(self, path: str | Path) -> None:
        """Put it into the file in one step: others read it meanwhile."""
        new = Path(f"{path}.new")
        new.write_bytes(msgspec.json.encode(self))
        new.replace(path)

    @classmethod
    def read(cls, path: str | Path) -> "ContainerReport":
        """Return what the file says; nothing where there is none yet."""
        try:
            return msgspec.json.decode(Path(path).read_bytes(), type=cls)
        except FileNotFoundError:
            return cls()


class NamedPorts(msgspec.Struct, frozen=True, kw_only=True):
    """What a service names, and whether somebody needs it.

    Args:
        port: where it should listen; 0: nobody has said.
        is_server: whether it is sure to listen: its port is not only that of an image which workers run too.
        was_worker: whether it listened nowhere when it was up before.
        check: what to run in it to see whether it is healthy; nothing: nobody has said.
        is_awaited: whether what it lacks is an error.
    """

    port: int = 0
    is_server: bool = False
    was_worker: bool = False
    check: tuple[str, ...] = ()
    is_awaited: bool = True


class Seen(msgspec.Struct, frozen=True, kw_only=True):
    """What was seen of a container until now.

    Args:
        ports: port -> IP address at which it listens.
        has_passed: whether its health check has; None: it runs a program that is not there.
        idle_real_s: since when neither it nor another one that starts has had anything to do.
        alone_real_s: since when no other one has come any further, or it was started.
        lives: how often it was started.
    """

    ports: Mapping[int, str] = {}
    has_passed: bool | None = False
    idle_real_s: float = 0.0
    alone_real_s: float = 0.0
    lives: int = 1


def judged(named: NamedPorts, seen: Seen) -> ContainerReport:
    """Return how far a container that runs has come."""
    is_idle = seen.idle_real_s >= BRIEF_REAL_S
    never_rests = seen.alone_real_s >= LONG_REAL_S and (not named.is_server or seen.lives > 1)
    is_long_idle = seen.idle_real_s >= LONG_REAL_S
    port, note = _port(named, seen, is_idle=is_idle)
    if port:
        why = f"port {port} answers other hosts"
    elif not named.is_server and (named.was_worker or seen.has_passed or is_idle or never_rests):
        why = "it listens nowhere, as a worker"
    elif (is_long_idle or never_rests) and (seen.has_passed or not named.is_awaited):
        why = note = f"nobody listens at port {named.port}, after {LONG_REAL_S:g} s"
    else:
        why = f"port {named.port or ''} does not answer other hosts yet"
        return ContainerReport(ContainerStage.STARTED, why=why)
    if not named.check:
        return ContainerReport(ContainerStage.HEALTHY, port, why, note)
    if seen.has_passed:
        return ContainerReport(ContainerStage.HEALTHY, port, f"its health check passes, and {why}", note)
    if seen.has_passed is None:
        failing = f"its health check runs {named.check[0]!r}, which its image has not"
    elif is_long_idle or ((is_idle or never_rests) and not named.is_awaited):
        failing = "its health check does not pass, though it has nothing more to do"
    else:
        return ContainerReport(ContainerStage.STARTED, port, f"{why}, but its health check does not pass yet")
    stage = ContainerStage.HOPELESS if named.is_awaited else ContainerStage.SETTLED
    return ContainerReport(stage, port, failing, failing)


def _port(named: NamedPorts, seen: Seen, *, is_idle: bool) -> tuple[int, str]:
    """Return where it listens, 0 for nowhere yet, and what is to be said of that."""
    is_open = sorted(port for port, ip in seen.ports.items() if ip not in LOCAL)
    if named.port in is_open:
        return named.port, ""
    if is_open and (is_idle or not named.port):
        port = is_open[0]
        return port, f"it listens at port {port}, and not at {named.port}" if named.is_server else ""
    if seen.ports and is_idle and not named.is_awaited:
        port = named.port if named.port in seen.ports else min(seen.ports)
        return port, f"it listens at port {port} of {seen.ports[port]} alone, where no other host reaches it"
    return 0, ""

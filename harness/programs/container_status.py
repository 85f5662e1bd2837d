"""Decides from observations whether a container is ready.

1. A service is healthy once its port accepts connections from other nodes and, after that, its health check
   passes. The order matters because many databases first start a temporary local server, which also passes
   the check.
2. cutheal keeps waiting while the container is busy, or while another container that it may depend on is.
3. A container that has been idle for `SHORT_IDLE_REAL_S` is not expected to change. It is accepted on the
   port where it listens or, if it declares no port, as a worker. A container that declares a port and listens
   on none gets `LONG_IDLE_REAL_S`.
4. A service that is still not healthy by then is an error if another service depends on it. Otherwise it is
   reported as failed, and the test begins.
"""

from collections.abc import Mapping
from enum import StrEnum
from pathlib import Path
from typing import NamedTuple

import msgspec

from cutheal.files.atomic_write import write_atomically

SHORT_IDLE_REAL_S = 3.0
"""Scripts that wait for another service typically retry every second or two."""

LONG_IDLE_REAL_S = 60.0

LOOPBACK = ("127.0.0.1", "::1")
"""The addresses that other nodes cannot reach. The rest of 127.0.0.0/8 holds the nodes' own addresses."""


class ContainerStage(StrEnum):
    """The progress of a container's startup."""

    NONE = ""
    WAITING = "waits"
    """It has not been started, because it waits for its dependencies."""
    STARTED = "started"
    UNHEALTHY_OPTIONAL = "settled"
    """Its health check fails, but no service requires it to pass."""
    HEALTHY = "healthy"
    """It has met all its readiness conditions at least once since it was started."""
    COMPLETED = "completed"
    """It has exited, and is not expected to run again."""
    UNHEALTHY_REQUIRED = "hopeless"
    """Its health check fails, and another service requires it to pass."""


UP = (ContainerStage.UNHEALTHY_OPTIONAL, ContainerStage.HEALTHY, ContainerStage.COMPLETED)
"""The stages at which a test may begin."""

CONDITIONS = (ContainerStage.STARTED, ContainerStage.HEALTHY, ContainerStage.COMPLETED)
"""The stages that one container can wait for in another."""


def stages_that_end_wait(condition: ContainerStage, *, is_required: bool) -> tuple[ContainerStage, ...]:
    """Return the stages of a dependency at which the container that waits for it is started.

    As in Docker Compose, an optional dependency is awaited too, but only until it has failed.
    """
    given_up = () if is_required else (ContainerStage.UNHEALTHY_REQUIRED,)
    if condition is ContainerStage.STARTED:
        return (ContainerStage.STARTED, *UP, *given_up)
    if condition is ContainerStage.HEALTHY and not is_required:
        return (*UP, *given_up)
    return (condition, *given_up)


class ContainerReport(msgspec.Struct, frozen=True):
    """The status of a container, which its supervisor publishes in a file for the test and other supervisors.

    Args:
        stage: The progress of its startup.
        port: The port on which it listens, or None.
        why: The evidence for the stage, or what is still missing.
        note: A remark for the user that does not keep the test from beginning.
        is_idle: Whether its processes have nothing to do.
        has_failed: Whether it exited with an error, fails its health check, or never opened its port.
    """

    stage: ContainerStage = ContainerStage.NONE
    port: int | None = None
    why: str = ""
    note: str = ""
    is_idle: bool = False
    has_failed: bool = False

    @property
    def is_starting(self) -> bool:
        """Whether it is still doing work that other containers may be waiting for."""
        return self.stage in (ContainerStage.NONE, ContainerStage.STARTED) and not self.is_idle

    def write(self, path: str | Path) -> None:
        """Replace the file atomically, because other processes read it concurrently."""
        write_atomically(Path(path), msgspec.json.encode(self).decode())

    @classmethod
    def read(cls, path: str | Path) -> ContainerReport:
        """Return the status in a file, or the initial status if the file does not exist yet."""
        try:
            return msgspec.json.decode(Path(path).read_bytes(), type=cls)
        except FileNotFoundError:
            return cls()


class Expectations(msgspec.Struct, frozen=True, kw_only=True):
    """The readiness conditions that a service declares.

    Args:
        port: The port on which it should listen, or None if neither the service nor its image declares one.
        is_server: Whether it must listen. A worker with a server's image inherits a port that it never opens.
        was_worker: Whether it listened on no port when it was ready before a restart.
        health_check: The command that checks its health; empty if it has none.
        is_required: Whether an unmet condition is an error.
    """

    port: int | None = None
    is_server: bool = False
    was_worker: bool = False
    health_check: tuple[str, ...] = ()
    is_required: bool = True


class CheckResult(StrEnum):
    """The latest result of a health check."""

    NOT_PASSED = "not passed"
    PASSED = "passed"
    MISSING_EXECUTABLE = "missing executable"


class Observations(msgspec.Struct, frozen=True, kw_only=True):
    """What has been observed of a running container so far.

    Args:
        ports: The IP address on which it listens, by port.
        check: The result of its health check.
        idle_real_s: How long it and all other starting containers have been idle.
        no_progress_real_s: The time since it was started or another container last changed its stage.
        starts: How often it has been started, counting restarts by the engine.
        since_crash_real_s: The time since it last exited with an error, or None if it never has.
    """

    ports: Mapping[int, str] = {}
    check: CheckResult = CheckResult.NOT_PASSED
    idle_real_s: float = 0.0
    no_progress_real_s: float = 0.0
    starts: int = 1
    since_crash_real_s: float | None = None

    @property
    def is_crash_looping(self) -> bool:
        """Whether it has crashed recently, and not just once at the beginning of the wait."""
        return self.since_crash_real_s is not None and self.since_crash_real_s < LONG_IDLE_REAL_S / 2


def evaluate(expected: Expectations, observed: Observations) -> ContainerReport:
    """Return the status of a running container."""
    is_idle = observed.idle_real_s >= SHORT_IDLE_REAL_S
    is_long_idle = observed.idle_real_s >= LONG_IDLE_REAL_S
    # A worker that spins, or a server in a crash loop, never becomes idle.
    may_never_idle = not expected.is_server or observed.starts > 1
    never_idles = may_never_idle and observed.no_progress_real_s >= LONG_IDLE_REAL_S
    has_passed = observed.check is CheckResult.PASSED

    must_listen = expected.is_server and expected.is_required
    keeps_crashing = never_idles and observed.is_crash_looping and not must_listen
    is_worker = not expected.is_server and (expected.was_worker or has_passed or is_idle or never_idles)
    gives_up_on_port = (is_long_idle or never_idles) and (has_passed or not expected.is_required)

    port, note = _find_port(expected, observed, is_idle=is_idle)
    has_failed = False
    if port:
        why = f"port {port} accepts connections from other nodes"
    elif keeps_crashing:
        why = note = "it keeps crashing and being restarted"
        has_failed = True
    elif is_worker:
        why = "it listens on no port, so it is treated as a worker"
    elif gives_up_on_port:
        why = note = f"nothing listens on port {expected.port} after {LONG_IDLE_REAL_S:g} s"
        has_failed = not has_passed
    else:
        closed = f"port {expected.port} does not accept" if expected.port else "no port accepts"
        return ContainerReport(ContainerStage.STARTED, why=f"{closed} connections from other nodes yet")

    if has_passed:
        why = f"its health check passes, and {why}"
    if has_passed or not expected.health_check:
        return ContainerReport(ContainerStage.HEALTHY, port, why, note, has_failed=has_failed)
    if observed.check is CheckResult.MISSING_EXECUTABLE:
        failure = f"its health check runs {expected.health_check[0]!r}, which is not in its image"
    elif is_long_idle or ((is_idle or never_idles) and not expected.is_required):
        failure = "its health check fails, although it has finished starting"
    else:
        return ContainerReport(ContainerStage.STARTED, port, f"{why}, but its health check does not pass yet")
    stage = ContainerStage.UNHEALTHY_REQUIRED if expected.is_required else ContainerStage.UNHEALTHY_OPTIONAL
    return ContainerReport(stage, port, why=failure, note=failure, has_failed=True)


class _FoundPort(NamedTuple):
    port: int | None
    note: str = ""


def _find_port(expected: Expectations, observed: Observations, *, is_idle: bool) -> _FoundPort:
    """Choose the port that counts as the container's, with a note if it is not the expected one."""
    reachable = sorted(port for port, ip in observed.ports.items() if ip not in LOOPBACK)
    if expected.port in reachable:
        return _FoundPort(expected.port)
    if reachable and (is_idle or not expected.port):
        port = reachable[0]
        if expected.is_server:
            return _FoundPort(port, f"it listens on port {port} instead of {expected.port}")
        return _FoundPort(port)
    if observed.ports and is_idle and not expected.is_required:
        port = expected.port if expected.port and expected.port in observed.ports else min(observed.ports)
        ip = observed.ports[port]
        return _FoundPort(port, f"it listens on port {port} of {ip} only, which other nodes cannot reach")
    return _FoundPort(None)

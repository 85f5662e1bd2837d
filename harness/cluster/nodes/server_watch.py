"""Notices that a node's server has died although other processes of the node live on.

RabbitMQ has this shape: its start script exits with 0 whatever the broker did, and Erlang's epmd stays. The
*server* is the set of processes that hold the node's main port. While one of them lives, nothing is wrong,
even if it has closed the port. Once all are gone, what is left decides:

- A program that has started the server and is still there, such as Patroni, may have stopped it on purpose.
- A shell or a new process may be about to start it again. That is ruled out once the node has been idle for
  a while.
- Processes that merely ran beside the server get only a moment to open the port.

A server that dies before it has opened the port looks like a daemon that is slow to start, so there too only
an idle node counts as dead.
"""

from collections.abc import Callable, Sequence
from enum import Enum, auto
from pathlib import Path
from typing import NamedTuple

from cutheal.execution.clock import monotonic
from cutheal.harness.machine.kernel import linux
from cutheal.harness.machine.processes import Process
from cutheal.harness.machine.processes.process_status import (
    ProcessStatus,
    executable_of,
    holders_of,
    listening_inodes,
    status_of,
)
from cutheal.harness.machine.processes.process_tree import describe, without_tracers

IDLE_REAL_S = 10.0
"""How long a node has to be idle until it is assumed not to open its port. Most nodes must start faster."""

IDLE_CPU_S = 0.05
"""The CPU time that the timers of an idle node may use in that time."""

HANDOVER_REAL_S = 1.0
"""How long the port may be closed if only processes that ran beside the server are left."""

ACTIVITIES_OF_AN_EXIT = 2
"""A shell seems active twice without doing anything: it reaps its server, and it logs the signal."""

LOOK_EVERY_REAL_S = 0.1
"""Looking for the server takes a few milliseconds, and waits check the nodes far more often."""

LOOK_EVERY_MAX_REAL_S = 1.0
LOOK_FRACTION = 0.03
"""A node that has no server yet, such as a worker, is looked at after this fraction of its age."""

_SHELLS = frozenset({"sh", "ash", "bash", "busybox", "dash", "ksh", "zsh"})


class ServerState(Enum):
    """What is known about the server of a node that still has processes."""

    FINE = auto()
    """It is alive, or the node may still be starting it."""
    DOUBTFUL = auto()
    """It is not there, and the node is idle. This ends `IDLE_REAL_S` after its last activity."""
    ABSENT = auto()
    """It has exited, but what is left of the node may have intended that."""
    DEAD = auto()


class _Activity(NamedTuple):
    at: float
    cpu_s: float
    log_bytes: int


class ServerWatch:
    """Follows the server of one process tree. It looks only when it is asked, and is not thread-safe.

    Args:
        process: The node's process tree.
        port: The port on which the server listens inside the node's network namespace.
        command: The executable with which the node was started, if it is not a Python function.
        logged_bytes: Returns how much the process tree has written to its log.
    """

    def __init__(
        self, process: Process, port: int, command: str | None, logged_bytes: Callable[[], int]
    ) -> None:
        self._process = process
        self._port = port
        self._command = Path(command).resolve() if command else None
        self._logged_bytes = logged_bytes
        self._server: list[ProcessStatus] = []
        self._ancestors: list[ProcessStatus] = []
        self._bystanders: list[ProcessStatus] = []
        self._idle_since: _Activity | None = None
        self._activities = 0
        """How often the node has been seen active since its server was last found."""
        self._limit_real_s = IDLE_REAL_S
        self._state = ServerState.FINE
        self._started_at = monotonic()
        self._looked_at = 0.0
        self.is_port_optional = False
        """Whether the node has been ready without the port, as a server for UDP is. It may open it later."""

    @property
    def has_seen_server(self) -> bool:
        """Whether the port has been found open."""
        return bool(self._server)

    @property
    def is_about_to_decide(self) -> bool:
        """Whether a doubt ends within `HANDOVER_REAL_S`, so that waiting for that is worthwhile."""
        return self._limit_real_s <= HANDOVER_REAL_S

    def state(self, *, may_wait_for_peers: bool, is_urgent: bool = False) -> ServerState:
        """Return the state of the server.

        Args:
            may_wait_for_peers: Whether a fault may keep a starting server from opening its port.
            is_urgent: Whether to look even if the last look was only a moment ago.
        """
        if any(map(_is_alive, self._server)):
            return ServerState.FINE
        if is_urgent or monotonic() - self._looked_at >= self._look_every_real_s():
            self._looked_at = monotonic()
            self._state = self._look(may_wait_for_peers=may_wait_for_peers)
        return self._state

    def restart_idle_time(self) -> None:
        """Forget for how long the node has been idle, because a pause has caused that."""
        self._idle_since = None

    def describe(self) -> str:
        """Return what is missing, and what is left."""
        left = describe(without_tracers(self._process.live_pids))
        return f"nothing listens on port {self._port}, and what is left is {left}"

    def _look_every_real_s(self) -> float:
        if self._server or self._idle_since:
            return LOOK_EVERY_REAL_S
        age_real_s = monotonic() - self._started_at
        return min(max(LOOK_EVERY_REAL_S, LOOK_FRACTION * age_real_s), LOOK_EVERY_MAX_REAL_S)

    def _look(self, *, may_wait_for_peers: bool) -> ServerState:
        left = list(filter(None, map(status_of, without_tracers(self._process.live_pids))))
        if not left or self._find_server(left):  # Without processes, the node's exit is about to be reported.
            return ServerState.FINE
        if self._server:
            return self._after_exit(left)
        if self.is_port_optional or may_wait_for_peers or self._is_starting(left):
            self._idle_since = None
            return ServerState.FINE
        return self._by_idle_time(left, IDLE_REAL_S, if_active=ServerState.FINE)

    def _find_server(self, processes: Sequence[ProcessStatus]) -> bool:
        """Remember which processes hold the port, and return whether it is open."""
        by_pid = {status.pid: status for status in processes}
        inodes = listening_inodes(list(by_pid), self._port)
        if not inodes:
            return False
        # If no holder is visible, the server may be any process that this user cannot inspect.
        holders = holders_of(inodes, by_pid) or list(by_pid)
        self._server = [by_pid[pid] for pid in holders]
        self._ancestors = []
        for status in self._server:
            parent = by_pid.get(status.parent)
            while parent is not None:
                self._ancestors.append(parent)
                parent = by_pid.get(parent.parent)
        self._bystanders = [status for status in processes if status not in self._ancestors]
        self._idle_since, self._activities = None, 0
        return True

    def _after_exit(self, left: Sequence[ProcessStatus]) -> ServerState:
        # A parent that leaves its child a zombie has not even noticed the exit.
        is_unnoticed = any(map(_exists, self._server))
        managers = [status for status in self._ancestors if _is_alive(status) and not _is_shell(status.pid)]
        if managers and not is_unnoticed:
            return ServerState.ABSENT
        if all(any(map(status.is_same_process, self._bystanders)) for status in left):
            return self._by_idle_time(left, HANDOVER_REAL_S, if_active=None)
        is_working = self._activities >= ACTIVITIES_OF_AN_EXIT
        return self._by_idle_time(
            left, IDLE_REAL_S, if_active=ServerState.ABSENT if is_working else ServerState.DOUBTFUL
        )

    def _is_starting(self, left: Sequence[ProcessStatus]) -> bool:
        """Return whether the command, a fork of it or a script is running, or has not even complained."""
        if linux.is_running(self._process.pid) or not self._logged_bytes():
            return True
        return any(_is_shell(status.pid) or executable_of(status.pid) == self._command for status in left)

    def _by_idle_time(
        self, left: Sequence[ProcessStatus], limit_real_s: float, *, if_active: ServerState | None
    ) -> ServerState:
        """Give up on the server after an idle time. With `if_active=None`, activity does not matter."""
        now = _Activity(monotonic(), sum(status.cpu_s for status in left), self._logged_bytes())
        since = self._idle_since = self._idle_since or now
        self._limit_real_s = limit_real_s
        if if_active is not None:
            waits_for_disk = any(status.state == "D" for status in left)
            if waits_for_disk or now.cpu_s - since.cpu_s > IDLE_CPU_S or now.log_bytes != since.log_bytes:
                self._idle_since = now
                self._activities += 1
                return if_active
        if now.at - since.at >= limit_real_s:
            return ServerState.DEAD
        return ServerState.DOUBTFUL


def _exists(known: ProcessStatus) -> bool:
    status = status_of(known.pid)
    return status is not None and status.is_same_process(known)


def _is_alive(known: ProcessStatus) -> bool:
    status = status_of(known.pid)
    if status is None or not status.is_same_process(known):
        return False
    return status.state != "Z" or linux.is_running(known.pid)  # Only its first thread may have ended.


def _is_shell(pid: int) -> bool:
    executable = executable_of(pid)
    return executable is not None and executable.name in _SHELLS

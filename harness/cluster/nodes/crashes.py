"""Notices when a node exits by itself, and keeps each such exit until the test has been told about it.

Noticing and reporting are separate steps. Any call may notice a crash, such as a kill that finds the node
dead already. The record outlives that process, and only an error in the test or `expect_crash` removes it.
"""

import signal
from collections import deque
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from operator import not_
from threading import RLock

from msgspec import structs

from cutheal.harness.cluster.nodes.restarts import NodeRestarts
from cutheal.harness.cluster.nodes.server_watch import (
    ACTIVITIES_OF_AN_EXIT,
    IDLE_REAL_S,
    LOOK_EVERY_REAL_S,
    ServerState,
    ServerWatch,
)
from cutheal.harness.cluster.nodes.state import UP, NodeState
from cutheal.harness.machine.kernel import linux
from cutheal.harness.machine.processes import Exit, Process
from cutheal.harness.machine.processes.process import EXIT_REAL_S, ProcessState
from cutheal.harness.machine.waits.waiting import wait_for
from cutheal.outcomes.verdicts import Case, Observation

__tracebackhide__ = True  # errors point at the test's own line; --full-trace shows these frames too

_CRASH_SIGNALS = (signal.SIGSEGV, signal.SIGABRT, signal.SIGBUS, signal.SIGFPE, signal.SIGILL)

_SIGNAL_STATUS_BASE = 128
"""Shells and container engines add this to the number of the signal that has ended their child."""


class NodeCrashes:
    """The unexpected exits of one node. `on_exit` records that the node is down."""

    def __init__(
        self, node: NodeState, on_exit: Callable[[ProcessState], None], restarts: NodeRestarts
    ) -> None:
        self._node = node
        self._restarts = restarts
        self._on_exit = on_exit
        self._lock = RLock()
        self._unreported: deque[Exit] = deque()
        self._expectations: list[list[Exit]] = []
        self._postponements: list[None] = []
        """One entry for each open `postponed` block. Unlike a counter, a list needs no lock."""
        self._last_reported: Exit | None = None
        self._accounted_for: Process | None = None
        """The last process whose exit has been examined."""
        self._expected_stop: tuple[Process, ProcessState] | None = None
        self._watch: ServerWatch | None = None
        self.restored_process: Process | None = None
        """The last process that was started on the files of a crash point."""

    def follow(self, command: str | None) -> None:
        """Begin to watch the server of a new process, if it can die apart from that process."""
        is_container = bool(self._node.spec.container)
        # Listing a container's processes is slow, and its supervisor already watches its start.
        self._watch = None if is_container else self._new_watch(command)

    def follow_restart(self, process: Process, command: str | None) -> None:
        """Switch to the process that the restart policy has started. Nothing waits until it is ready."""
        with self._lock:
            earlier = self._watch
            self._node.last_process = process
            self.follow(command)
            if earlier and self._watch:
                self._watch.is_port_optional = earlier.is_port_optional

    def on_ready(self) -> None:
        """Find the server of a node that is ready, so that its death is noticed without a doubt."""
        with self._lock:
            self._watch = self._watch or self._new_watch(None)
            self._server_state(is_urgent=True)
            if self._watch and not self._watch.has_seen_server:
                if self._node.spec.container:
                    self._watch = None  # It has no port.
                else:
                    self._watch.is_port_optional = True
            self._restarts.on_ready(has_server=bool(self._watch and self._watch.has_seen_server))

    def notice(self) -> None:
        """Mark the node as crashed if it has exited by itself, or if its server has died."""
        if not self._lock.acquire(blocking=False):  # Another thread is doing this, which can take a while.
            return
        try:
            self._notice()
        finally:
            self._lock.release()

    def settle(self, *, includes_start: bool = True) -> None:
        """Like `notice`, but first wait for the outcome if the node is dying, or seems to have no server.

        Args:
            includes_start: Whether to wait for a node whose server has not been seen yet, too.
        """
        node = self._node
        with self._lock:
            if self._watch and (includes_start or self._watch.has_seen_server):
                self._wait_while_doubtful()
            # A container's processes are unknown while it is being started or restarted.
            is_visible = self._is_unstopped() and not node.spec.container
            if is_visible:
                # A scan can miss a daemon just as its parent exits, so the tree may turn out to live on.
                wait_for(f"the exit status of {node.name}", self._is_ending, not_, EXIT_REAL_S)
            self._notice()

    def examine_stop(self, end: Exit, *, was_killed: bool) -> None:
        """Record a crash if a node that we have signaled did not end because of that signal.

        A program decides how it exits after SIGTERM, so there only a signal such as SIGSEGV is a crash.
        """
        cause = _signal_of(end)
        if self._expected_stop == (self._node.process, ProcessState.TERMINATED):
            was_killed = False  # The earlier signal may have ended it first.
        is_container = bool(self._node.spec.container)
        has_exited_first = was_killed and cause != signal.SIGKILL and not (is_container and end.status == 0)
        with self._lock:
            has_crashed = cause in _CRASH_SIGNALS or has_exited_first
            if has_crashed and not self._restarts.covers(end):
                self._record(end)
            elif has_crashed and self._accounted_for is not self._node.process:
                self._leave_to_policy(end)
            self._accounted_for = self._node.process

    def expect_stop(self, outcome: ProcessState) -> bool:
        """Note the condition that the node gets when it exits, in case its stop is interrupted.

        Returns:
            False if an interrupted stop has already done that.
        """
        if self._expected_stop and self._expected_stop[0] is self._node.process:
            return False
        self._expected_stop = self._node.process, outcome
        return True

    def cancel_stop(self) -> None:
        """Undo `expect_stop`, because the node has not got the signal, or has ignored it."""
        self._expected_stop = None

    def accept_own_kill(self) -> None:
        """Do not count it as a crash that the test has called `process.kill()`, to kill nodes all at once."""
        with self._lock:
            process = self._node.process
            end = process.exit
            if not process.was_killed_alive or (end is not None and _signal_of(end) != signal.SIGKILL):
                return
            self._node.stopping = process
            if end is not None and end in self._unreported:
                self._unreported.remove(end)

    @property
    def is_reported(self) -> bool:
        """Whether the current process has crashed, and that has been reported."""
        return self._last_reported is not None and self._last_reported is self._node.process.exit

    def take(self) -> Exit | None:
        """Return the oldest crash that has not been reported. The caller has to report it."""
        self.notice()
        if self._postponements:
            return None
        try:
            self._last_reported = end = self._unreported.popleft()
        except IndexError:
            return None
        return end

    def take_latest(self) -> Exit | None:
        """Like `take`, but only for the crash of the current process."""
        with self._lock:
            self._notice()
            end = self._node.process.exit
            if end is not None and self._unreported and self._unreported[-1] is end:
                self._last_reported = end
                return self._unreported.pop()
            return None

    @contextmanager
    def expected(self) -> Iterator[list[Exit]]:
        """Collect the crashes during a block in a list, instead of reporting them."""
        self.settle(includes_start=False)  # An earlier crash is not the one that the test is about to cause.
        exits: list[Exit] = []
        self._expectations.append(exits)
        try:
            yield exits
        finally:
            self._expectations[:] = [other for other in self._expectations if other is not exits]

    @contextmanager
    def postponed(self) -> Iterator[None]:
        """Make `take` report nothing during a block. Crashes are still noticed, and are reported after it."""
        self._postponements.append(None)
        try:
            yield
        finally:
            self._postponements.pop()

    def report_no_more(self) -> None:
        """Drop all crashes, also future ones, because the test has been told that the cluster is broken."""
        self._expectations.append([])
        self._unreported.clear()

    def excuse_current_process(self) -> None:
        """Do not report the exit of the current process, whether it has happened or is yet to come."""
        with self._lock:
            self.take_latest()
            self._accounted_for = self._node.process

    def observe_server(self) -> list[Observation]:
        """Observe a server that has exited, in a node that may have intended that or has replaced it."""
        node = self._node
        restarts_itself = node.spec.restarts_itself and self._is_unstopped()
        if restarts_itself and (restarts := node.process.restarts):
            return [
                Observation(Case.DETAIL, f"{node.name} has been restarted {restarts}x by its restart policy")
            ]
        with self._lock:
            if node.condition is ProcessState.DONE and self._watch and self._watch.has_seen_server:
                return [
                    Observation(
                        Case.FAILED_SERVICE, f"{node.name} had an open port, and has exited with status 0"
                    )
                ]
            state = self._server_state(is_urgent=True)
            if self._watch and self._watch.has_seen_server and state is not ServerState.FINE:
                return [
                    Observation(
                        Case.FAILED_SERVICE, f"the server of {node.name} has exited: {self._watch.describe()}"
                    )
                ]
        return []

    def _new_watch(self, command: str | None) -> ServerWatch | None:
        node = self._node
        start_bytes = node.log_start.offset_bytes

        def logged_bytes() -> int:
            return node.log.mark().offset_bytes - start_bytes

        if not node.spec.watches_server:
            return None
        return ServerWatch(node.process, node.local_plan.port, command, logged_bytes)

    def _is_unstopped(self) -> bool:
        node = self._node
        return node.condition in UP and node.stopping is not node.process and not node.is_closed

    def _is_ending(self) -> bool:
        process = self._node.process
        return process.is_alive and all(map(linux.is_ending, process.live_pids))

    def _server_state(self, *, is_urgent: bool = False) -> ServerState:
        node = self._node
        if self._watch is None or not self._is_unstopped() or not node.process.is_alive:
            return ServerState.FINE
        if not node.is_running:
            self._watch.restart_idle_time()
            return ServerState.FINE
        return self._watch.state(may_wait_for_peers=not node.links.no_faults_active(), is_urgent=is_urgent)

    def _wait_while_doubtful(self) -> None:
        wait_for(
            f"a sign of life from the server of {self._node.name}",
            lambda: self._server_state(is_urgent=True),
            lambda state: state is not ServerState.DOUBTFUL,
            (ACTIVITIES_OF_AN_EXIT + 1) * IDLE_REAL_S + EXIT_REAL_S,
            LOOK_EVERY_REAL_S,
        )

    def _notice(self) -> None:
        node = self._node
        if self._server_state() is ServerState.DOUBTFUL and self._watch and self._watch.is_about_to_decide:
            self._wait_while_doubtful()
        if self._server_state() is ServerState.DEAD:
            self._end_leftovers()
        end = node.process.exit
        if end is None or not self._is_unstopped():
            return
        if self._expected_stop and self._expected_stop[0] is node.process:
            _, outcome = self._expected_stop
            self.examine_stop(end, was_killed=outcome is ProcessState.KILLED)
            self._on_exit(outcome)
            return
        if self._restarts.will_replace(node.process):
            self._leave_to_policy(end)
            return
        may_be_job = node.spec.container and node.spec.restart != "always"
        if end.status == 0 and may_be_job:  # such as a migration
            self._accounted_for = node.process
            node.set_condition(ProcessState.DONE)
            node.client.close()
            return
        end = node.process.exit = self._restarts.explain(end)
        self._record(end)
        self._on_exit(ProcessState.CRASHED)

    def _leave_to_policy(self, end: Exit) -> None:
        if self._restarts.on_exit(end):
            for exits in self._expectations:
                exits.append(end)

    def _end_leftovers(self) -> None:
        """Kill what is left of a node whose server is dead, as happens when a start command fails."""
        assert self._watch is not None, "only a watch finds a dead server"
        process, remains = self._node.process, self._watch.describe()
        process.kill()
        with self._node.disk_at_full_speed():
            end = process.wait(EXIT_REAL_S)
        process.exit = structs.replace(end, status=None, signal=None, without_server=remains)

    def _record(self, end: Exit) -> None:
        if self._accounted_for is self._node.process:
            return
        self._accounted_for = self._node.process
        for exits in self._expectations:
            exits.append(end)
        if not self._expectations:
            self._unreported.append(end)


def _signal_of(end: Exit) -> int:
    """Return the signal that has ended a process or its child, or a number that is no signal's."""
    return end.signal or (end.status or 0) - _SIGNAL_STATUS_BASE

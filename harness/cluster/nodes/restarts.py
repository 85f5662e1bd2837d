"""Applies `ExternalProgram(restart=)`: starts a node again when it has exited by itself.

A thread of the test's process does that, so that each start is an ordinary new `Process`, for every kind of
program. Between two processes the node's condition stays "running", because no fault has stopped it.

The policy applies once the node has been ready, so that a program that can never start fails at once.
"""

from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from threading import Lock, Thread

from msgspec import structs

from cutheal.execution.clock import monotonic
from cutheal.harness.cluster.nodes.state import UP, NodeState
from cutheal.harness.machine.containers.engine import EngineRefused
from cutheal.harness.machine.kernel import linux
from cutheal.harness.machine.processes import Exit, Process, ProcessDied
from cutheal.harness.machine.processes.process import EXIT_REAL_S, ProcessState
from cutheal.harness.machine.sockets.ports import accepts
from cutheal.harness.machine.waits.waiting import WaitTimeout
from cutheal.harness.plan.node_spec import NodeSpec

__tracebackhide__ = True  # errors point at the test's own line; --full-trace shows these frames too

FIRST_DELAY_REAL_S = 0.1
DELAY_MAX_REAL_S = 1.0
"""The delay doubles up to this limit. A longer one would count against the recovery in a drill."""

STABLE_REAL_S = 10.0
"""A process that has run for this long is not in a crash loop, so the delay starts over."""

POLL_REAL_S = 0.05

SPAWNING = Lock()
"""Held while a restarted process exists that its node does not know yet, and that would look like a leak."""


class NodeRestarts:
    """The restart policy of one node. Without a policy, it has no thread and no effect.

    Args:
        node: The node.
        notice: Examines the node's process, and calls `on_exit` for an exit that the policy covers.
        respawn: Replaces the node's process, which has exited.
    """

    def __init__(self, node: NodeState, notice: Callable[[], None], respawn: Callable[[], None]) -> None:
        self._node = node
        self._notice = notice
        self._respawn = respawn
        self.has_been_ready = False
        self._thread: Thread | None = None
        self._holds = 0
        self._is_suspended = False
        self._is_unprobed = False
        """Whether the node's links are left out of verifications, because its port has not opened again."""
        self._examined_spec: NodeSpec | None = None
        self._runs_in_foreground = False
        self._exited: Process | None = None
        self._started_at = self._due_at = 0.0
        self._delay_real_s = FIRST_DELAY_REAL_S
        self._error: Exception | None = None
        self._count = self._summarized_count = 0
        self._unsummarized_exit: Exit | None = None

    @property
    def is_active(self) -> bool:
        """Whether the node has a policy that applies by now."""
        has_policy = self._node.spec.restart is not None
        return has_policy and self.has_been_ready and self._error is None

    def covers(self, end: Exit) -> bool:
        """Return whether the policy restarts a process that has ended like this by itself."""
        return self.is_active and (end.status != 0 or self._node.spec.restart == "always")

    def will_replace(self, process: Process) -> bool:
        """Return whether a process has exited by itself, and gets a successor."""
        end = process.exit
        if end is None or self._node.condition not in UP:
            return False
        is_own_kill = process.was_killed_alive and end.without_server is None
        return self.covers(end) and not is_own_kill

    def on_ready(self, *, has_server: bool) -> None:
        """Begin to apply the policy. A node without a server has exited when its main process has."""
        node = self._node
        self.has_been_ready = True
        if self.is_active and self._examined_spec is not node.spec:
            self._examined_spec = node.spec
            self._runs_in_foreground = not has_server and linux.is_running(node.process.pid)
            self._supervise()

    def on_start(self) -> None:
        """Take over a process that the cluster or the test has started."""
        if self._error is not None:  # It has ended the thread.
            self._error = self._thread = None
        self._is_suspended = self._is_unprobed = False
        self._delay_real_s = FIRST_DELAY_REAL_S
        self._supervise()

    def on_exit(self, end: Exit) -> bool:
        """Schedule a restart after an exit that the policy covers. Return False if that is done already."""
        node = self._node
        if self._exited is node.process:
            return False
        if monotonic() - self._started_at >= STABLE_REAL_S:
            self._delay_real_s = FIRST_DELAY_REAL_S
        self._due_at = monotonic() + self._delay_real_s
        self._delay_real_s = min(2 * self._delay_real_s, DELAY_MAX_REAL_S)
        self._unsummarized_exit = end
        self._is_unprobed = not node.links.uses_namespaces and node.spec.has_port
        self._exited = node.process
        node.disturbed = True
        node.clock.on_exit()
        node.client.expire()
        self.exempt_from_probes()
        return True

    def exempt_from_probes(self) -> None:
        """Keep cuts and heals from waiting for a node that may exit again before it opens its port."""
        if self._is_unprobed and not self._node.is_closed:
            self._node.links.set_condition(self._node.name, ProcessState.CRASHED)

    @contextmanager
    def held(self) -> Iterator[None]:
        """Keep the node's process from being replaced during a block, so that a fault can act on it."""
        with self._node.restarting:
            self._holds += 1
        try:
            if self.is_active:
                self._node.process.wait_signalable()
            yield
        finally:
            with self._node.restarting:
                self._holds -= 1

    @contextmanager
    def tolerating_exit(self) -> Iterator[None]:
        """Ignore that a signal in this block has found no process, if the node is between two of them."""
        process = self._node.process
        try:
            yield
        except ProcessDied, EngineRefused:
            if self.is_active:
                with suppress(WaitTimeout):  # An engine refuses a signal before it reports the exit.
                    process.wait(EXIT_REAL_S)
            if not self.will_replace(process):
                raise

    def suspend(self) -> None:
        """Restart nothing until the test itself has started the node again."""
        with self.held():
            self._is_suspended = True

    def skip_delay(self) -> None:
        """Restart the node now if it is between two processes, for a fault that needs a process."""
        if self.is_active:
            self._advance(is_urgent=True)

    def explain(self, end: Exit) -> Exit:
        """Add to a crash why the policy has not restarted the node, if an error has prevented that."""
        if self._error is None:
            return end
        reason = f"cutheal could not restart {end.name}: {self._error}"
        return structs.replace(end, last_lines=(*end.last_lines, reason))

    def take_summary(self) -> str | None:
        """Describe the restarts since the last call, so that each test of a shared cluster gets its own."""
        if self._thread is None:
            return None
        with self._node.restarting:
            end, self._unsummarized_exit = self._unsummarized_exit, None
            count, self._summarized_count = self._count - self._summarized_count, self._count
        if not count:
            return f"{end.name} {end.cause}, and was about to be restarted" if end else None
        last_exit = f"; the last time, it {end.cause}" if end else ""
        return f"{self._node.name} has been restarted {count}x{last_exit}"

    def _supervise(self) -> None:
        node = self._node
        self._started_at = monotonic()
        node.process.earlier_restarts = self._count
        if not self.is_active:
            return
        if self._runs_in_foreground and self._examined_spec is node.spec:
            node.process.end_with_main()
        if self._thread is None:
            self._thread = Thread(target=self._run, name="cutheal-restarts", daemon=True)
            self._thread.start()

    def _run(self) -> None:
        node = self._node
        try:
            while not node.closed.wait(POLL_REAL_S) and node.condition is not ProcessState.REMOVED:
                self._advance()
        except Exception as error:  # noqa: BLE001 - the node's exit is now a crash, whose message quotes this
            self._error = error

    def _advance(self, *, is_urgent: bool = False) -> None:
        node = self._node
        self._notice()
        with node.restarting:
            is_stopped = not node.is_running or node.stopping is node.process or node.is_closed
            if is_stopped or self._holds or self._is_suspended:
                return
            if self._exited is not node.process:
                self._probe_if_open()
            elif is_urgent or monotonic() >= self._due_at:
                with SPAWNING:
                    self._respawn()
                self._count += 1
                self._supervise()

    def _probe_if_open(self) -> None:
        node = self._node
        if self._is_unprobed and accepts(node.plan.host, node.plan.port):
            node.links.node_started(node.name)
            self._is_unprobed = self._exited is node.process  # Another thread may have noticed a new exit.
            self.exempt_from_probes()

"""The application of a drill, as the thread that conducts the drill sees and steers it."""

from asyncio import AbstractEventLoop
from collections.abc import Callable, Iterator, Sequence
from contextlib import AbstractContextManager, ExitStack, contextmanager, nullcontext, suppress
from math import inf
from statistics import median_high

from cutheal.execution.clock import monotonic
from cutheal.harness.cluster.drills.calling.caller import Caller
from cutheal.harness.cluster.drills.calling.ledger import JOB_MIN_REAL_S, Ledger
from cutheal.harness.cluster.drills.node_errors import RestartWatch, last_error
from cutheal.harness.cluster.drills.thread_deaths import ThreadDeaths
from cutheal.harness.cluster.drills.verdict.observations import Period, Snapshot, Surroundings
from cutheal.harness.cluster.parts import ClusterParts
from cutheal.harness.machine.waits.waiting import WaitTimeout, wait_for
from cutheal.output.stacks import describe_blocked

__tracebackhide__ = True  # errors point at the test's own line; --full-trace shows these frames too

SAMPLE_CALLS = 3
"""So many calls of each caller show how the application behaves."""

AIM_JOBS = 10
"""An event waits for the middle of a job for as long as this many jobs take."""


class Application:
    """The callers of a drill, the ledger of their work, and the nodes that belong to no system."""

    def __init__(
        self,
        parts: ClusterParts,
        callers: Sequence[Caller],
        ledger: Ledger | None = None,
        loop: AbstractEventLoop | None = None,
    ) -> None:
        self.callers, self.ledger = callers, ledger
        self.thread_deaths = ThreadDeaths(loop)
        self.nodes = [node for node in parts.nodes if node.state.part is None]
        self.restart_watches = [RestartWatch(node) for node in self.nodes]
        self.call_real_s = 0.0
        """How long a call takes without a fault."""
        self._parts = parts
        self._began = monotonic()
        self._abandoned_for: Exception | None = None

    def snapshot(self) -> Snapshot:
        """Return all that the callers have done so far."""
        now, work = monotonic(), self.ledger.log if self.ledger else None
        stalls = self._parts.deployment.timeouts.canary.stalls_since(self._began)
        periods = [Period(stall.ended - stall.late_real_s, stall.ended) for stall in stalls]
        return Snapshot(now, [caller.log() for caller in self.callers], work, periods)

    def surroundings(self, since: float) -> Surroundings:
        """Return the errors since a time, and where the calls in progress are."""
        stacks = (caller.function.stack() for caller in self.callers)
        return Surroundings(
            restarts=tuple(filter(None, (watch.restarts() for watch in self.restart_watches))),
            dead_threads=self.thread_deaths.so_far(),
            logged_errors={node.name: line for node in self.nodes if (line := last_error(node, since))},
            blocked_at=dict(enumerate(map(describe_blocked, stacks))),
        )

    def wait(self, name: str, condition: Callable[[Snapshot], bool]) -> Snapshot:
        """Wait for a condition that has its own deadline, and return the snapshot that has met it."""

        def observe() -> Snapshot:
            if self._abandoned_for:
                raise self._abandoned_for
            self._parts.waits.check_alive()
            return self.snapshot()

        return wait_for(name, observe, condition, inf, describe=lambda seen: f"{len(seen.calls)} calls")

    def happens(self, name: str, condition: Callable[[], bool], within_real_s: float) -> bool:
        """Wait for something that need not happen, and return whether it has."""
        stalled_s_since = self._parts.deployment.timeouts.stalled_s_since
        with suppress(WaitTimeout):
            return wait_for(name, condition, bool, within_real_s, stalled_s_since=stalled_s_since)
        return False

    def request_calls(self, count: int) -> Callable[[], bool]:
        """Request calls from each caller despite the backlog. Return a check of whether they have ended."""
        for caller in self.callers:
            caller.calls_wanted = len(caller.calls) + count
        return lambda: all(len(caller.calls) >= caller.calls_wanted for caller in self.callers)

    def abandon(self, reason: Exception) -> None:
        """Make no further call, and let the next wait for the callers raise an error."""
        self._abandoned_for = reason
        self.rest()

    def rest(self) -> None:
        """Make no further call of the operation. The readings of `done()` go on."""
        for caller in self.callers:
            caller.is_resting = True

    def resume(self) -> None:
        """Undo `rest`, unless the drill has been abandoned."""
        for caller in self.callers:
            caller.is_resting = self._abandoned_for is not None

    def interrupt(self) -> None:
        """Try to end all calls in progress."""
        for owner in (*self.callers, self.ledger):
            if owner:
                owner.function.interrupt()

    def measure(self) -> None:
        """Note how long a call and a job take. Call this before the event."""
        seen = self.snapshot()
        self.call_real_s = median_high(call.ended - call.began for call in seen.calls)
        if self.ledger and (done_at := self.ledger.log.done_at):
            self.ledger.job_real_s = (max(done_at.values()) - seen.calls[0].ended) / len(done_at)

    def wait_for_mid_work(self) -> bool:
        """Wait for the middle of a job or of a call, and return whether one is long enough for that."""
        ledger = self.ledger

        def is_in_mid_work(caller: Caller) -> bool:
            if ledger and ledger.is_in_mid_job(caller.calls):
                return True
            busy_real_s = monotonic() - (caller.busy_since or inf)
            is_slow = self.call_real_s > max(JOB_MIN_REAL_S, ledger.job_real_s / 2 if ledger else 0)
            return is_slow and self.call_real_s / 5 < busy_real_s < self.call_real_s / 2

        within_real_s = AIM_JOBS * max(self.call_real_s, ledger.job_real_s if ledger else 0)
        return self.happens("work in progress", lambda: any(map(is_in_mid_work, self.callers)), within_real_s)

    def without_readings(self) -> AbstractContextManager[None]:
        """Return a block in which `done()` is not called."""
        return self.ledger.suspended() if self.ledger else nullcontext()

    @contextmanager
    def exits_postponed(self) -> Iterator[None]:
        """Report no exit of the application in a block, which must not leave the system half repaired."""
        with ExitStack() as stack:
            for node in self.nodes:
                stack.enter_context(node.lifecycle.crashes.postponed())
            yield

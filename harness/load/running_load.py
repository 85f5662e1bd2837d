"""A load in progress: the clients in this process, and the other xdist workers that have joined it.

However its `with` block ends, the clients stop sending. Unless Ctrl-C was pressed, the load's directory is
then marked as complete.
"""

from collections.abc import Callable, Collection, Sequence
from contextlib import suppress
from dataclasses import dataclass, field

from cutheal.execution.clock import monotonic
from cutheal.harness.cluster import Cluster
from cutheal.harness.cluster.nodes.node import Node
from cutheal.harness.load.client_pool import STUCK_AFTER_S, ClientPool
from cutheal.harness.load.load_client import LoadClient, LoadOperation
from cutheal.harness.load.load_directory import LoadDirectory
from cutheal.harness.load.load_plan import LoadPlan
from cutheal.harness.load.load_result import FaultBand
from cutheal.harness.load.samples import SampleWriter
from cutheal.harness.machine.waits.waiting import WaitTimeout, wait_for
from cutheal.outcomes.errors import CuthealError

__tracebackhide__ = True  # an error is shown at the test's own line; --full-trace shows these frames too


START_DELAY_S = 0.02
"""The load starts this long after it is scheduled, so that every thread is ready."""

# How long other workers may take to reply, to start sending, and to finish their requests in flight.
JOIN_TIMEOUT_S = 30.0
START_TIMEOUT_S = 10.0
FINISH_TIMEOUT_S = 30.0


class LoadStuck(CuthealError):
    """An operation was still running long after its load had ended, so it probably has no timeout.

    Example:
        with load.run(lambda client: requests.get(url, timeout=1)):  # the timeout prevents this error
            ...
    """


@dataclass(frozen=True, slots=True, kw_only=True)
class XdistWorkers:
    """The xdist workers of the run, which can be asked to share a load.

    Args:
        own_name: The name of this worker.
        count: How many workers the run has, or 0 without xdist.
        others: Returns the names of the other workers that are alive.
    """

    own_name: str = "main"
    count: int = 0
    others: Callable[[], Collection[str]] = field(default=lambda: ())


class RunningLoad:
    """A load in progress, as `with load.run(...)` provides it.

    Example:
        with load.run(write) as running:
            running.wait_done(100, within_s=60)
    """

    def __init__(
        self,
        cluster: Cluster,
        nodes: Sequence[Node],
        plan: LoadPlan,
        operation: LoadOperation,
        directory: LoadDirectory,
        workers: XdistWorkers,
    ) -> None:
        self._cluster = cluster
        self._directory = directory
        self._workers = workers
        self._absent: dict[str, str] = {}
        senders = [workers.own_name, *self._recruit_workers()]
        clients_by_worker = {
            worker: list(range(index, plan.clients, len(senders)))
            for index, worker in enumerate(senders[: plan.clients])
        }
        self._helpers = [worker for worker in clients_by_worker if worker != workers.own_name]
        self.begin = monotonic() + START_DELAY_S
        """The CLOCK_MONOTONIC time at which the load starts."""
        self._writer = SampleWriter(directory.samples_path(workers.own_name), self.begin, cluster.pace.speed)
        node_plans = [node.plan for node in nodes]
        own_numbers = clients_by_worker[workers.own_name]
        clients = [LoadClient(number, node_plans, cluster.program, plan.seed) for number in own_numbers]
        self._pool = ClientPool(plan, clients, operation, self._writer)
        directory.start(self.begin, clients_by_worker)
        self._pool.start()

    @property
    def done(self) -> int:
        """How many calls of this process's clients have succeeded so far."""
        return self._writer.done

    @property
    def failed(self) -> int:
        """How many calls of this process's clients have failed so far."""
        return self._writer.failed

    def await_others(self) -> None:
        """Wait until the other workers that joined are sending too. The result reports those that died.

        Raises:
            WaitTimeout: One of them is alive and has not started.
        """
        self._wait_for_workers(
            self._helpers, "start their share of the load", self._has_started, START_TIMEOUT_S
        )

    def go_on(self, *, lasting_s: float, since: float | None = None) -> None:
        """Let the load run for a while.

        Example:
            running.go_on(lasting_s=10)

        Args:
            lasting_s: The duration, in the cluster's seconds.
            since: The CLOCK_MONOTONIC time from which it counts. The default is now.
        """
        start = monotonic() if since is None else since
        until = start + lasting_s * self._cluster.time_scale
        self._wait(monotonic, lambda now: now >= until, lasting_s)

    def wait_done(self, count: int, *, within_s: float) -> None:
        """Wait until `count` more calls of this process's clients have succeeded.

        Example:
            running.wait_done(100, within_s=60)

        Args:
            count: How many calls, from now on.
            within_s: The deadline, in the cluster's seconds.

        Raises:
            ConditionNotMet: The deadline has passed. The message has the count and the state of each node.
            NodeDied: A node has exited by itself.
        """
        goal = self.done + count
        self._wait(lambda: self.done, lambda done: done >= goal, within_s)

    def wait_failed(self, count: int, *, within_s: float) -> None:
        """Wait until `count` more calls have failed. It is otherwise like `wait_done`.

        Example:
            s1.kill()
            running.wait_failed(1, within_s=60)
        """
        goal = self.failed + count
        self._wait(lambda: self.failed, lambda failed: failed >= goal, within_s)

    def end(self) -> None:
        """Stop sending, wait for the requests in flight, and complete the load's files.

        Raises:
            LoadStuck: An operation does not return.
            BaseException: What the operation raised, if that does not count as a failed request.
        """
        stopped_at = monotonic()
        self._directory.stop()
        stuck = self._pool.stop()
        for worker in filter(self._has_started, self._helpers):
            with suppress(WaitTimeout):  # the result reports that its last samples are missing
                has_finished = self._directory.has_finished
                self._wait_for_workers(
                    [worker], "finish their share of the load", has_finished, FINISH_TIMEOUT_S
                )
        lasted_real_s = round(max(0.0, stopped_at - self.begin), 6)
        self._directory.end(
            absent=self._absent, lasted_real_s=lasted_real_s, faults=self._fault_bands(stopped_at)
        )
        self._raise_test_error()
        if stuck:
            raise LoadStuck(
                f"{', '.join(stuck)}: the operation still runs {STUCK_AFTER_S:g} s after the load ended; "
                "give its requests a timeout"
            )

    def abandon(self) -> None:
        """Stop sending without waiting for anything, because Ctrl-C was pressed."""
        self._directory.stop()
        self._pool.stop_sending()

    def _raise_test_error(self) -> None:
        if self._pool.test_error is not None:
            raise self._pool.test_error

    def _recruit_workers(self) -> list[str]:
        """Return the other workers that join the load, and record why the rest do not."""
        invited = sorted(self._workers.others())
        with suppress(WaitTimeout):  # a worker that is too busy to reply is recorded as absent below
            self._wait_for_workers(invited, "join the load", self._has_replied, JOIN_TIMEOUT_S)
        replies = self._directory.replies()
        for worker in invited:
            refusal = replies.get(worker, f"no reply within {JOIN_TIMEOUT_S:g} s")
            if refusal is not None:
                self._absent[worker] = refusal
        return [worker for worker in invited if worker not in self._absent]

    def _has_replied(self, worker: str) -> bool:
        return worker in self._directory.replies()

    def _has_started(self, worker: str) -> bool:
        return self._directory.samples_path(worker).exists()

    def _wait_for_workers(
        self, workers: Sequence[str], action: str, has_acted: Callable[[str], bool], timeout_s: float
    ) -> None:
        """Wait until each of these workers has done something, or has died."""

        def outstanding() -> list[str]:
            alive = self._workers.others()
            return [worker for worker in workers if worker in alive and not has_acted(worker)]

        wait_for(f"the other workers to {action}", outstanding, lambda names: not names, timeout_s)

    def _wait[T](self, observe: Callable[[], T], accept: Callable[[T], bool], within_s: float) -> None:
        def observe_unless_failed() -> T:
            self._raise_test_error()
            return observe()

        self._cluster.wait_until(observe_unless_failed, accept, within_s=within_s)

    def _fault_bands(self, stopped_at: float) -> list[FaultBand]:
        """Return the faults and node outages that overlap the load, clipped to it."""
        periods = [(fault.description, fault.active_since, fault.ended) for fault in self._cluster.faults]
        periods += [
            (f"{node.name} {condition}", since, until)
            for node in self._cluster.nodes
            for condition, since, until in node.state.outages()
        ]
        bands = []
        for description, since, until in periods:
            from_s = max(since, self.begin) - self.begin
            to_s = min(until or stopped_at, stopped_at) - self.begin
            if to_s > from_s:
                bands.append(FaultBand(description, round(from_s, 6), round(to_s, 6)))
        return sorted(bands, key=lambda band: band.from_real_s)

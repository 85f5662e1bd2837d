"""The objects behind one `Cluster`, on which the nemesis, triggers and checked workloads are built.

Those are optional parts, which `ClusterParts` imports when a test first uses them.
"""

from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from functools import cached_property
from typing import TYPE_CHECKING, Any

from cutheal.clock import monotonic
from cutheal.harness.cluster.deployment import Deployment
from cutheal.harness.cluster.faults import ClusterFaults
from cutheal.harness.cluster.nodes.node import Node
from cutheal.harness.cluster.stalls import short_stall_hint
from cutheal.harness.cluster.usage import CheckedKeys, RunMode
from cutheal.harness.cluster.waiting.waits import Waits
from cutheal.harness.faults.idle_faults import idle_faults
from cutheal.harness.faults.operation import MethodCall
from cutheal.harness.machine.logs.logs import LogFollower
from cutheal.harness.machine.processes.process import ProcessState
from cutheal.harness.machine.sockets.allowed_users import take_refusals
from cutheal.harness.network.proxies.toxiproxy_api import LinkServerDied
from cutheal.harness.network.proxies.verification.matrix import FaultNotApplied
from cutheal.verdicts import Case, Observation, Observations

if TYPE_CHECKING:
    from pathlib import Path

    from cutheal.harness.cluster.checks.recording import Recording
    from cutheal.harness.cluster.crash_points.points import CrashPoints
    from cutheal.harness.cluster.crash_points.run import CrashPointRun
    from cutheal.harness.cluster.drills.results import DrillRecord
    from cutheal.harness.cluster.nemesis.factory import NemesisFactory
    from cutheal.harness.cluster.systems.failover_audit import PastFailover
    from cutheal.harness.cluster.systems.running_system import RunningSystem
    from cutheal.harness.cluster.triggers.armed_fault import ArmedFault
    from cutheal.harness.cluster.triggers.triggers import Triggers
    from cutheal.harness.programs.part import Part
    from cutheal.harness.workload.workload import Workload

# ruff: noqa: PLC0415 - an optional part is imported when a test first uses it

__tracebackhide__ = True  # errors point at the test's own line; --full-trace shows these frames too


class ClusterParts:
    """The lifecycle, the faults and the waits of a cluster, for the time in which one test has it.

    Args:
        deployment: Starts and stops its nodes.
        mode: How the test uses it.
        keys: The keys that checked workloads have written.
        perform: Makes a call as a test would.
    """

    def __init__(
        self, deployment: Deployment, mode: RunMode, keys: CheckedKeys, perform: Callable[[MethodCall], Any]
    ) -> None:
        self.deployment = deployment
        self.mode = mode
        self.keys = keys
        self.perform = perform
        self._seed = deployment.seed
        self._created_at = monotonic()
        self.faults = ClusterFaults(deployment)
        self.node_warnings = deployment.node_warnings
        self.observations = Observations()
        self.waits = Waits(deployment, self.observations)
        self.leaders = deployment.leaders = self.waits.leaders
        self.leaders.faults = self.faults.injected
        self.histories: list[Path] = []
        """The history files that have been written, or are being written."""
        self.history_periods: dict[Path, tuple[float, float]] = {}
        """The CLOCK_MONOTONIC times between which each was written. The second is infinite until it ends."""
        self.armed_faults: list[ArmedFault] = []
        """The faults that the test has tied to an event."""
        self.failovers: list[PastFailover] = []
        self.drills: list[DrillRecord] = []
        self.crash_point_runs: list[CrashPointRun] = []
        self.replication_rows: list[list[str]] = []
        """The table's row for each replication check that no summary has yet, and then its reason."""
        self.checked_at = 0.0
        """The CLOCK_MONOTONIC time at which the latest check that was applicable began."""
        self.workloads: list[Workload] = []
        """The clients of the checks that are in progress."""

    @cached_property
    def triggers(self) -> "Triggers":
        """The object behind `Cluster.on_log` and `Cluster.on_message`."""
        from cutheal.harness.cluster.triggers.triggers import Triggers

        return Triggers(self)

    def end_triggers(self, *, requires_events: bool) -> None:
        """Disarm what the test has left waiting for an event, and optionally observe that it never came."""
        all_armed = self.armed_faults.copy()
        self.armed_faults.clear()
        with self._observing_unstarted(), ExitStack() as steps:
            for armed in all_armed:
                if requires_events:
                    steps.callback(armed.require_started)
                steps.callback(armed.disarm)
            for cut in self.faults.selective_cuts() if requires_events else ():
                steps.callback(cut.heal)

    @contextmanager
    def _observing_unstarted(self) -> Iterator[None]:
        try:
            yield
        except FaultNotApplied as error:
            self.observations.add(Case.UNSTARTED_FAULT, str(error))

    def create_nemesis(self) -> "NemesisFactory":
        """Return the object behind `Cluster.nemesis`, whose record begins when the test got the cluster."""
        from cutheal.harness.cluster.nemesis.factory import NemesisFactory

        return NemesisFactory(self, self._seed, self._created_at)

    def record(self) -> "Recording":
        """Implement `Cluster.record`."""
        from cutheal.harness.cluster.checks.recording import Recording

        return Recording(self)

    def crash_points(
        self, *, power_loss: bool, budget_real_s: float | None, part: tuple[int, int]
    ) -> "CrashPoints":
        """Implement `Cluster.crash_points`."""
        from cutheal.harness.cluster.crash_points.points import CrashPoints
        from cutheal.harness.cluster.crash_points.run import CrashPointRun
        from cutheal.harness.cluster.crash_points.selection import PointSelection

        run = CrashPointRun(self, PointSelection(budget_real_s, part), power_loss=power_loss)
        return CrashPoints(run, self.nodes[0].state.on_progress)

    def crash_point_since(self, since: float) -> "CrashPointRun | None":
        """Return the run from whose crash point the nodes were last started, after a CLOCK_MONOTONIC time."""
        runs = (run for run in reversed(self.crash_point_runs) if run.current and run.restored_at >= since)
        return next(runs, None)

    def only_system(self, member: str) -> "Part":
        """Return the one whole system, or raise Unsupported for the member of `Cluster` that needs it."""
        from cutheal.harness.cluster.systems.failover import only_system

        return only_system(self, member)

    def running_system(self, part: "Part", check: Callable[..., Any]) -> "RunningSystem":
        """Return the object through which a test uses a whole system. `check` is `Cluster.check`."""
        from cutheal.harness.cluster.systems.running_system import RunningSystem

        return RunningSystem(self, part, check)

    def fail_over(self, target: Node | str | None, by: str, key: str | None, within_s: float | None) -> Node:
        """Implement `Cluster.fail_over`."""
        from cutheal.harness.cluster.systems.failover import Failover

        return Failover(self, target, by, key, within_s).run()

    def restore(self) -> None:
        """Implement `Cluster.restore`."""
        from cutheal.harness.cluster.systems.restoration import restore_cluster

        restore_cluster(self)

    def short_stall_since(self, since: float, at_least_real_s: float) -> str | None:
        """Describe a stall since a CLOCK_MONOTONIC time that is too short for `Cluster.stall_warning`."""
        return short_stall_hint(self.deployment, since, at_least_real_s)

    def flaw_advice(self) -> list[str]:
        """Return the advice for each known flaw of the program whose situation a node has logged."""
        logs = [node.log.path for node in self.deployment.nodes]
        return [
            advice
            for pattern, advice in self.deployment.spec.variant.known_flaws.items()
            if any(LogFollower(log, None).find(pattern) for log in logs)
        ]

    def was_recording(self, at: float) -> bool:
        """Return whether a history was being written at a CLOCK_MONOTONIC time."""
        return any(since <= at <= until for since, until in self.history_periods.values())

    def histories_since(self, since: float) -> list["Path"]:
        """Return the histories without those that had ended by a time, such as those of earlier tests."""
        ended = [path for path, (_, until) in self.history_periods.items() if until < since]
        return [path for path in self.histories if path not in ended]

    def drills_since(self, since: float) -> list["DrillRecord"]:
        """Return the drills that have begun since a CLOCK_MONOTONIC time."""
        return [drill for drill in self.drills if drill.since_ns >= since * 1e9]

    def settle_failovers(self, since: float = 0.0) -> None:
        """Observe each failover that has not tested the clients of a test, which began at a time."""
        for failover in self.failovers:
            with suppress(LinkServerDied):  # That fails the test by itself.
                self.observations.extend(failover.settle(since))

    def has_checked_since(self, since: float) -> bool:
        """Return whether a check that applies, a drill or crash points have run since a time."""
        return self.checked_at >= since or bool(
            self.drills_since(since) or any(run.turns.total for run in self.crash_point_runs)
        )

    def review(self, since: float, *, has_passed: bool) -> None:
        """Observe what shows only when a test has ended. It began at the CLOCK_MONOTONIC time."""
        self.settle_failovers(since)
        faults = [fault for fault in self.faults.injected if fault.ended is None or fault.ended >= since]
        edges = [edge for fault in faults for edge in fault.edges]
        self.node_warnings.look()
        self.observations.extend(self.node_warnings.take_dead_threads())
        self.observations.add(
            Case.OUTSIDE_STATE if edges else Case.DETAIL, *self.node_warnings.shared_files()
        )
        self.observations.extend(self.waits.doubtful_data.take(since))
        for run in self.crash_point_runs:
            run.add_summary()
        untested = self.faults.take_untested()
        if has_passed:  # A failure may have cut a fault short.
            self.observations.add(Case.UNSTARTED_FAULT, *untested)
            self.observations.extend(self._idle_faults(since))
            self.waits.observe_exited_servers()
        self.observations.extend(self.deployment.links.review_bypasses(has_passed=has_passed))

    def _idle_faults(self, since: float) -> Iterator[Observation]:
        faults = [fault for fault in self.faults.injected if fault.active_since >= since]
        with suppress(LinkServerDied):  # That fails the test by itself.
            for fault in faults:
                fault.await_traffic()
            self.deployment.links.count_traffic()  # of the cuts that the test has left active
        has_stopped_node = any(
            at >= since and condition is not ProcessState.RUNNING
            for node in (*self.deployment.nodes, *self.deployment.removed)
            for at, condition in node.conditions
        )
        return idle_faults(faults, has_nemesis_stopped_node=has_stopped_node)

    def take_observations(self) -> list[Observation]:
        """Return the observations that no test has been given yet, and forget them."""
        for node in (*self.deployment.nodes, *self.deployment.removed):
            if restarts := node.lifecycle.restarts.take_summary():
                self.observations.add(Case.DETAIL, restarts)
        self.observations.extend(take_refusals(self.deployment.directory.parent))
        return self.observations.take()

    @property
    def nodes(self) -> list[Node]:
        """The current nodes."""
        return list(self.deployment.nodes)

    @property
    def names(self) -> list[str]:
        """The names of all endpoints that a fault can target."""
        return self.deployment.links.names

    @property
    def time_scale(self) -> float:
        """The number of wall-clock seconds in one scaled second."""
        return self.deployment.timeouts.time_scale

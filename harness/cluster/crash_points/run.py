"""One use of `cluster.crash_points()`: its recording, and then its loop."""

import math
from bisect import bisect_left
from collections import Counter
from collections.abc import Iterable
from contextlib import suppress
from enum import Enum, auto
from pathlib import Path
from tempfile import mkdtemp

from cutheal.execution.clock import monotonic
from cutheal.harness.cluster.crash_points.node_restarts import (
    in_parallel,
    kill_all,
    require_own_disks,
    start_all,
)
from cutheal.harness.cluster.crash_points.phases import Phase, Phases
from cutheal.harness.cluster.crash_points.point import CrashPoint
from cutheal.harness.cluster.crash_points.recorded_steps import (
    AcknowledgedWrite,
    Instant,
    Period,
    RecordedSteps,
)
from cutheal.harness.cluster.crash_points.run_log import CrashPointRuns
from cutheal.harness.cluster.crash_points.saved_point import SavedPoint
from cutheal.harness.cluster.crash_points.selection import PointSelection, choose_instants
from cutheal.harness.cluster.crash_points.turns import Turn, Turns
from cutheal.harness.cluster.leaders.leader_finder import Sighting
from cutheal.harness.cluster.nodes.node import Node
from cutheal.harness.cluster.nodes.state import UP
from cutheal.harness.cluster.parts import ClusterParts
from cutheal.harness.cluster.systems.failover import step_timeout_s
from cutheal.harness.faults.active import record_instant_fault
from cutheal.harness.machine.disks.recording.control import RecordingControl, RecordingLimits
from cutheal.harness.network.proxies.verification.matrix import FaultNotApplied
from cutheal.harness.plan.node_spec import NodeSpec
from cutheal.harness.programs.protocol import Unsupported
from cutheal.outcomes.verdicts import Case
from cutheal.output.excerpt import join_words, pluralize
from cutheal.output.masking import masked

__tracebackhide__ = True  # errors point at the test's own line; --full-trace shows these frames too

CALL = "cluster.crash_points()"
LIMITS = RecordingLimits()


class Stage(Enum):
    """How far a run has come. It passes through the stages in this order, and may skip to the last."""

    NEW = auto()
    RECORDING = auto()
    RECORDED = auto()
    LOOPING = auto()
    """The files that the nodes had before the loop are kept, and have yet to be put back."""
    OVER = auto()


class CrashPointRun:
    """Records all disks of a cluster, and restarts the nodes from one instant after another.

    Raises:
        Unsupported: The nodes' files cannot be restored.
    """

    def __init__(self, cluster: ClusterParts, selection: PointSelection, *, power_loss: bool) -> None:
        if type(power_loss) is not bool:
            raise TypeError(f"power_loss: expected True or False, got {power_loss!r}")
        require_own_disks(cluster, CALL)
        self._cluster = cluster
        self._power_loss = power_loss
        self._selection = selection
        self.stage = Stage.NEW
        self.current: CrashPoint | None = None
        """The point from which the nodes were last started, until the loop has ended."""
        self.restored_at = -math.inf
        """The CLOCK_MONOTONIC time at which the turn of `current` began."""
        self.steps = 0
        """How many steps the recording has."""
        self.turns = Turns((), (), None, power_loss=power_loss)
        self.tried = 0
        """How many turns there have been, without those that were skipped."""
        self.skipped = Counter[str]()
        """How many points were skipped for each reason."""
        self._nodes: list[Node] = []
        self._disks: dict[Node, RecordingControl] = {}
        self._labels: list[Phase] = []
        self._sightings: list[Sighting] = []
        self._began = self._ended = math.inf
        self._recorded: RecordedSteps | None = None
        self._specs_before_loop: dict[str, NodeSpec] = {}
        self._mapped_file: str | None = None
        self._is_current_skipped = False
        self._reported_summary: str | None = None
        cluster.features[CrashPointRuns].runs.append(self)
        cluster.faults.untested[self] = f"{CALL} has tried no point; it needs `with` and then a `for` loop"

    # ---- the recording ----

    def start_recording(self) -> None:
        """Begin to record all disks. Raises Unsupported if their files are too large."""
        runs = self._cluster.features[CrashPointRuns].runs
        if self.stage is not Stage.NEW:
            raise RuntimeError(f"this recording has been made; call {CALL} again for another one")
        if any(run.stage is Stage.RECORDING for run in runs):
            raise RuntimeError(f"{CALL} is already recording; end that block first")
        self._cluster.deployment.mark_unreusable("the test has used crash points")
        self._nodes = self._cluster.nodes
        for node in self._nodes:
            directory = node.data_dir.with_name(f"{node.name}.recording-{runs.index(self)}")
            self._disks[node] = RecordingControl(node.injector.disk().control_address, directory)
        self.stage = Stage.RECORDING
        try:
            self._note_leaders()
            in_parallel(self._start_disk, self._nodes)
        except BaseException:
            self.discard()
            raise
        self._began = monotonic()

    def label(
        self, clause: str | None, node: Node | str | None = None, *, is_catching_up: bool = False
    ) -> None:
        """Begin a phase of the recording, and say what is going on until the next call.

        Args:
            clause: Such as "while {node} was catching up". With None, the faults describe the phases again.
            node: The node that the phase singles out. Its name, or "it", replaces "{node}".
            is_catching_up: Whether that node is recovering or catching up, which is a role of its own.
        """
        nodes = () if node is None else (self._cluster.deployment.node(node).name,)
        self._labels.append(Phase(monotonic(), clause, nodes, is_catching_up))

    def finish_recording(self) -> None:
        """End the recording, verify it, and choose the points. Raises Unsupported and FaultNotApplied."""
        self._ended = monotonic()
        period = self._began, self._ended
        try:
            self._choose_points(period)
        except BaseException:
            self.discard()
            raise
        self.stage = Stage.RECORDED

    def _choose_points(self, period: Period) -> None:
        self._require_same_nodes()
        gaps = [gap for gaps in in_parallel(self._finish_disk, self._nodes) for gap in gaps]
        self._note_leaders()
        recorded = self._recorded = self._read_steps(period, gaps)
        self.steps = recorded.count
        if not any(recorded.intervals()):
            raise FaultNotApplied.because(_why_no_point(recorded))
        default, further = choose_instants(recorded, self._selection)
        self.turns = Turns(default, further, self._selection.budget_real_s, power_loss=self._power_loss)

    def _require_same_nodes(self) -> None:
        if self._cluster.nodes != self._nodes:
            raise Unsupported("nodes were added or removed; do that before the recording begins", call=CALL)

    def _note_leaders(self) -> None:
        """Ask who leads. That only refines the kinds, so a cluster that cannot say is no error."""
        leaders = self._cluster.leaders
        for group in leaders.groups() if leaders.is_supported and leaders.is_reported else ():
            with suppress(Exception):  # It may come from the user's `leader=`.
                if leader := leaders.survey(group, from_test_thread=False).leader:
                    self._sightings.append(Sighting(monotonic(), leader, group))

    def _start_disk(self, node: Node) -> None:
        try:
            self._disks[node].start(LIMITS)
        except ValueError as reason:
            raise Unsupported(f"cannot record {node.name}: {reason}", call=CALL) from None

    def _finish_disk(self, node: Node) -> list[Period]:
        node.lifecycle.check_disk()
        try:
            return self._disks[node].finish(is_down=node.condition not in UP)
        except ValueError as reason:
            raise Unsupported(f"cannot record {node.name}: {reason}", call=CALL) from None

    def _read_steps(self, period: Period, gaps: list[Period]) -> RecordedSteps:
        cluster = self._cluster
        states = [node.state for node in self._nodes]
        sightings = sorted([*self._sightings, *cluster.leaders.sightings], key=lambda seen: seen.at)
        phases = Phases(self._began, self._labels, cluster.faults.injected, states, sightings)
        steps = {node.name: disk.steps() for node, disk in self._disks.items()}
        return RecordedSteps(steps, period, gaps, phases, power_loss=self._power_loss)

    # ---- the loop ----

    def next_point(self) -> CrashPoint | None:
        """Restart all nodes from the next point and return it, or return None if no point or time is left.

        Raises:
            NodeDied: A node has exited during the last turn, whose point is then still `current`.
            ConditionNotMet: A node that others wait for has not become ready at the new point.
        """
        if self.stage not in (Stage.RECORDED, Stage.LOOPING):
            problem = "have been tried" if self.stage is Stage.OVER else "exist only after the `with` block"
            raise RuntimeError(f"the crash points of this recording {problem}")
        self._require_same_nodes()
        self._cluster.faults.untested.pop(self, None)
        # If the test has caught one exit at a point, it means to go on. The same files often stop others too.
        has_caught_exit = self.current and any(node.lifecycle.crashes.is_reported for node in self._nodes)
        kill_all(self._cluster, reports_crashes=not (self._is_current_skipped or has_caught_exit))
        if self.stage is Stage.RECORDED:
            self._begin_loop()
        while turn := self.turns.take():
            self.current, self.restored_at, self._is_current_skipped = None, monotonic(), False
            if point := self._restore(turn):
                self._start_from(point)
                return point
        return None

    def try_acknowledgments_first(self, writes: Iterable[AcknowledgedWrite]) -> None:
        """Before the loop, begin it with the end of the recording, and then the hastiest of some writes."""
        assert self._recorded is not None, "the recording is finished"
        if instant := self._recorded.hastiest(writes):
            self.turns.put_first(instant)
        self.turns.put_first(Instant(self._ended, self._nodes[0].name))

    def skip(self, reason: str) -> None:
        """Count the current point as skipped instead of tried, and excuse the exits of nodes in its turn.

        Args:
            reason: A clause such as "Galera needs an operator". Equal ones are counted together.
        """
        if self.current and not self._is_current_skipped:
            self._is_current_skipped = True
            self.tried -= 1
            self.skipped[reason] += 1

    def end_loop(self) -> None:
        """Start all nodes on the files that they had before the loop, and delete the recording.

        Exits of nodes during the last turn are excused. This does not wait until the nodes are ready.
        """
        if self.stage is Stage.LOOPING:
            kill_all(self._cluster, reports_crashes=False)
            self.current = None
            in_parallel(lambda node: self._disks[node].put_back(), self._nodes)
            self.discard()
            start_all(self._cluster, self._specs_before_loop)
        else:
            self.discard()

    def wait_until_back(self) -> None:
        """Wait until the nodes are ready after `end_loop`."""
        try:
            self._cluster.waits.wait_ready(within_s=step_timeout_s(self._cluster), converged=False)
        except Exception as error:
            error.add_note(
                "raised after the last crash point, on the files from when the loop killed the nodes"
            )
            raise

    def _begin_loop(self) -> None:
        assert self._recorded is not None, "the recording is finished"
        if mappings := self._recorded.unsynced_mappings():
            self._cluster.observations.add(Case.OUTSIDE_STATE, f"{CALL} has {_no_point_for(mappings)}")
        if not self.turns.total:
            reason = f"no step of the recording belongs to part={self._selection.part}"
            self._cluster.observations.add(Case.NOT_APPLICABLE, reason)
        self._specs_before_loop = {node.name: node.state.spec for node in self._nodes}
        in_parallel(lambda node: self._disks[node].keep_files(), self._nodes)
        self.stage = Stage.LOOPING

    def _restore(self, turn: Turn) -> CrashPoint | None:
        """Give the nodes the files of a turn. Return its point, or None if an earlier turn had the same."""
        assert self._recorded is not None, "the recording is finished"
        (time, subject), state = turn
        remains = in_parallel(lambda node: self._disks[node].restore(time, state), self._nodes)
        if not self.turns.is_new(turn, remains):
            return None
        positions = {node.name: self._recorded.position(node.name, time) for node in self._nodes}
        losses = {node.name: of_node.losses for node, of_node in zip(self._nodes, remains, strict=True)}
        mapped_file = self._recorded.mapped_file(time)
        return CrashPoint(time, subject, self._power_loss, positions, mapped_file, state, losses)

    def _start_from(self, point: CrashPoint) -> None:
        self.current = point
        self.tried += 1
        self._mapped_file = self._mapped_file or point.mapped_file
        record_instant_fault(f"restart from {point}", self._cluster.faults.record)
        start_all(self._cluster, {node.name: _spec_at(node, point.time) for node in self._nodes})

    # ---- reports and cleanup ----

    def summary(self) -> str:
        """Say how many points there were, and how many were tried."""
        turns = self.turns
        points = f"{turns.reached} of {pluralize(turns.total, 'point')}"
        if self._power_loss:
            points += f" with power loss, in {pluralize(self.tried + self.skipped.total(), 'state')}"
        clauses = [f"tried {points}, from {self.steps:,} {'step' if self.steps == 1 else 'steps'}"]
        clauses += [f"skipped {count}, because {reason}" for reason, count in self.skipped.items()]
        if turns.missed_defaults and self.stage is Stage.OVER:
            clauses.append(f"budget_real_s= has left out {turns.missed_defaults} of the default set")
        if self._mapped_file:
            clauses.append(
                f"the changes of {self._mapped_file} through a shared mapping were not seen in order"
            )
        return "; ".join(clauses)

    def take_summary(self) -> str | None:
        """Return the `summary`, unless no point has had its turn since the last one."""
        if (self.tried or self.skipped) and (summary := self.summary()) != self._reported_summary:
            self._reported_summary = summary
            return summary
        return None

    def abandon(self) -> None:
        """End a loop that the test has left early, so that the next test can use the cluster."""
        if self.stage is Stage.LOOPING and not self._cluster.deployment.is_closed:
            self.end_loop()
            self._reported_summary = self.summary()
            self.wait_until_back()

    def has_started(self, name: str) -> bool:
        """Return whether a node has been ready since the current point was restored."""
        return self._cluster.deployment.node(name).lifecycle.ready_at > self.restored_at

    def steps_around(self, point: CrashPoint) -> tuple[list[str], list[str]]:
        """Describe the last steps that the node of a point had made, and those that it had yet to make."""
        assert self._recorded is not None, "the recording is finished"
        return self._recorded.steps_around(point.node, point.time)

    def save_current(self, archive: Path) -> None:
        """Write an archive with the files that each node had at the current point. Raises OSError."""
        point = self.current
        assert point is not None, "a loop is in progress"

        directory = Path(mkdtemp(dir=self._disks[self._nodes[0]].directory))  # It goes with the recording.

        def export(node: Node) -> None:
            self._disks[node].export(point.time, point.state, directory / node.name)

        try:
            in_parallel(export, self._nodes)
        except ValueError as error:
            raise OSError(str(error)) from None
        addresses = {node.name: str(node.address) for node in self._nodes}
        SavedPoint(masked(str(point)), addresses, self._cluster.deployment.placement).write(
            directory, archive
        )

    def discard(self) -> None:
        """End the recording if it is in progress, and delete it."""
        self.stage = Stage.OVER
        self._cluster.faults.untested.pop(self, None)
        for disk in self._disks.values():
            with suppress(OSError, ValueError):  # The disk's process has exited, which is reported elsewhere.
                disk.discard()


def _spec_at(node: Node, time: float) -> NodeSpec:
    return node.state.specs[bisect_left(node.state.upgrade_times, time)]


def _why_no_point(recorded: RecordedSteps) -> str:
    if mappings := recorded.unsynced_mappings():
        return f"{CALL} has recorded {_no_point_for(mappings)}"
    return (
        f"{CALL} has recorded no point, because no node has changed a file in its data_dir during the "
        "block; keep the data there, and wait inside the block until it is written"
    )


def _no_point_for(mappings: list[str]) -> str:
    return (
        f"no point for the changes to {join_words(mappings)}, which went through a shared mapping; the disk "
        "sees those only at msync or munmap, so let the node flush or close the file inside the block"
    )

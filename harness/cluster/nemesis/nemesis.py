"""The nemesis, in Jepsen's sense: a background thread that plays a fault schedule while a test runs.

A fault's duration counts from the moment at which the cluster has verified it. A fault that is scheduled
after another one never starts before that one has ended, however late both are. A fault that cannot be
verified ends the schedule and fails the block. When the block ends, all faults are healed.

A node never has to start under a disk fault, because a failed start would be blamed on the system under test:
a restart waits for the disk fault to end, and a disk fault waits for a starting node to become ready.
"""

import threading
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping
from contextlib import ExitStack
from functools import partial
from heapq import heapify, heappop, heappush
from itertools import count
from random import Random
from typing import TYPE_CHECKING, Self, cast

from msgspec import Struct
from msgspec.structs import replace

from cutheal.execution.clock import monotonic
from cutheal.execution.coroutines import ThreadedAsyncContext
from cutheal.harness.cluster.nemesis.fault_targets import FaultTargets
from cutheal.harness.cluster.nemesis.rolling_upgrade import begin_upgrade
from cutheal.harness.cluster.nemesis.run_request import UNMODIFIED, RunRequest
from cutheal.harness.cluster.nemesis.scheduled_triggers import ScheduledTriggers
from cutheal.harness.cluster.parts import ClusterParts
from cutheal.harness.cluster.systems.failover_audit import Failovers
from cutheal.harness.faults.active import mark_block_exit
from cutheal.harness.faults.catalog import (
    AddNode,
    AtLogLine,
    CorruptFiles,
    InjectDiskFault,
    LosePower,
    SwitchOver,
    UpgradeNode,
)
from cutheal.harness.faults.model import Fault, NodeFault
from cutheal.harness.faults.restarts import delays_restart
from cutheal.harness.faults.roles import FaultStart
from cutheal.harness.faults.schedule import Schedule, SchedulePlan
from cutheal.harness.machine.processes import ProcessDied
from cutheal.harness.machine.processes.process import ProcessState
from cutheal.harness.programs.protocol import Program, Unsupported

if TYPE_CHECKING:
    from cutheal.harness.cluster.nodes.node import Node

__tracebackhide__ = True  # pytest shows an error at the test's own line, unless --full-trace is given.


class NemesisBlocks:
    """The `cluster.nemesis()` blocks of the current test, and the request that may override their schedules.

    A process runs one test at a time, and the pytest plugin calls `reset` before each.
    """

    def __init__(self) -> None:
        self.reset()

    def reset(self, request: RunRequest = UNMODIFIED) -> None:
        """Forget the previous test, and apply a request to the blocks of the next one."""
        self.request = request
        self.entered: list[Nemesis] = []
        self.created = 0
        """The number of blocks, including those that the test has not entered."""
        self.added_kinds: tuple[str, ...] = ()
        """The fault kinds that the request added to those of the test."""
        self.unsupported_kinds: dict[str, str] = {}
        """If all fault kinds were requested, those that were left out, with the reasons."""
        self._schedules = iter(request.schedules or ())
        self._random = None if request.seed is None else Random(request.seed)

    def enter(self, block: Nemesis) -> None:
        """Record that a block starts, and replace its schedule if the request says so."""
        requested = next(self._schedules, None)
        if requested is not None:
            block.schedule = requested
        elif self._random is not None:
            block.schedule = block.plan.generate(self._random.getrandbits(32))
        if self.request.fault_free:
            block.schedule = replace(block.schedule, faults=())
        self.entered.append(block)

    @property
    def played(self) -> tuple[Schedule, ...]:
        """The schedules of the blocks that have started, in order."""
        return tuple(block._triggers.as_played(block.schedule) for block in self.entered)  # noqa: SLF001

    @property
    def starts(self) -> tuple[tuple[FaultStart, ...], ...]:
        """For each block that has started, when and on which nodes its faults began."""
        return tuple(block._actual_starts() for block in self.entered)  # noqa: SLF001 - not meant for tests

    @property
    def injection_errors(self) -> list[Exception]:
        """The errors that ended a schedule while a fault was being injected. A joining node may fail."""
        return [
            block.problem
            for block in self.entered
            if block.problem and not isinstance(block._injecting, AddNode | None)  # noqa: SLF001
        ]

    def new_log_texts(self) -> Iterator[str]:
        """Yield what each node has logged since the first block began."""
        for block in self.entered[:1]:
            yield from block._triggers.new_log_texts()  # noqa: SLF001 - not meant for tests


BLOCKS = NemesisBlocks()

READY_WITHIN_S = 200.0
"""How long a restarted node may take to become ready, in scaled seconds, as when a cluster starts."""

READY_POLL_REAL_S = 0.05


class _PlayingFault(Struct, frozen=True):
    fault: Fault
    planned_end_s: float
    ends_at_s: float
    end: Callable[[], object]


class Nemesis(ThreadedAsyncContext):
    """A context manager that plays a fault schedule in the background. `cluster.nemesis()` returns one.

    The block lasts until the schedule is over, even if its body finishes earlier. If the body raises, the
    schedule ends at once.

    Example:
        with cluster.nemesis(seed=7, for_s=60) as rounds:
            for number in rounds:  # 0, 1, 2, ... until the schedule is over
                cluster.nodes[number % 3].api.post("/messages", str(number))

    """

    def __init__(
        self,
        cluster: ClusterParts,
        schedule: Schedule,
        plan: SchedulePlan,
        new_programs: Mapping[str, Program] | None = None,
    ) -> None:
        self._cluster = cluster
        self._new_programs = new_programs or {}
        """The program to which an upgrade takes each node."""
        self.schedule = schedule
        self.plan = plan
        """The plan from which a search generates other schedules for this block."""
        self._stop = threading.Event()
        self.problem: Exception | None = None
        """The error that ended the schedule early, if any."""
        self.rounds = 0
        """The number of iterations of the test's loop so far."""
        self._active: dict[int, _PlayingFault] = {}
        self._starts: list[FaultStart] = []
        self._triggers = ScheduledTriggers(cluster, plan.spared, lambda name: self._mark_starting([name]))
        self._postponed: set[int] = set()
        """The indexes of the faults that are due but have not started."""
        self._starting: dict[str, float] = {}
        """The restarted nodes that may not be ready yet, each with the time at which to stop waiting."""
        self._injecting: Fault | None = None
        """The fault that is being injected. It is not verified yet, but its links may already be cut."""
        self._thread = threading.Thread(target=self._run, name="cutheal-nemesis", daemon=True)
        self._started = 0.0
        BLOCKS.created += 1

    def __enter__(self) -> Self:
        if self._thread.ident is not None:
            raise RuntimeError("a nemesis can be used only once; call cluster.nemesis() again for this block")
        BLOCKS.enter(self)
        self._triggers.mark_logs()
        self._started = monotonic()
        self._thread.start()
        return self

    def __exit__(self, _exc_type: object, raised: BaseException | None, *_: object) -> None:
        if raised is not None:
            mark_block_exit(raised)
            self._note_active_faults(raised)
            self._stop.set()
        try:
            self._thread.join()
        finally:  # A timeout or Ctrl-C during the wait must also heal the faults.
            self._stop.set()
            self._thread.join()
        if raised is None:
            if self.problem is not None:
                raise self.problem
            self._await_restarted_nodes()
        elif self.problem is not None:
            raised.add_note(f"the nemesis also ended early: {self.problem}")
            # The test may expect the error of its block, and would then pass without seeing this one.
            self._cluster.faults.untested[self] = f"the nemesis ended early: {self.problem}"

    def __iter__(self) -> Iterator[int]:
        """Yield 0, 1, 2 and so on until the schedule is over. There is always at least one round."""
        for number in count():
            self.rounds += 1
            yield number
            if not self.is_active:
                return

    @property
    def is_active(self) -> bool:
        """Whether the schedule is still playing."""
        return self._thread.is_alive()

    def _run(self) -> None:
        for stage in self._play, self._end_all:
            try:
                stage()
            except Exception as problem:  # noqa: BLE001 - __exit__ raises it in the test's thread
                self.problem = self.problem or problem

    def _play(self) -> None:
        """Start and end each fault at its time. A fault that is verified late also ends late."""
        sequence = count()  # This keeps events with equal times in the order in which they were queued.
        queue = [(fault.at_s, next(sequence), index) for index, fault in enumerate(self.schedule.faults)]
        heapify(queue)
        targets = FaultTargets(self._cluster, self.schedule, self.plan.spared, self.plan.targets)
        while queue:
            at_s, _, index = heappop(queue)
            if not self._sleep_until(at_s):
                return
            is_active = index in self._active
            next_at_s = self._try_to_end(index) if is_active else self._try_to_start(index, targets)
            if next_at_s is not None:
                heappush(queue, (next_at_s, next(sequence), index))
        if self._sleep_until(self.schedule.for_s):
            targets.check_leaders(self._starts)

    def _try_to_start(self, index: int, targets: FaultTargets) -> float | None:
        """Start a fault and return when it ends, or return when to try again if it has to wait."""
        retry_at_s = self._postponed_until(index)
        if retry_at_s is not None:
            return retry_at_s
        self._cluster.waits.check_alive()
        start = targets.resolve(index, [active.fault for active in self._active.values()], self._now_s())
        if start is None:
            return self._next_poll_s()
        fault = self._resolved(start)
        if any(name in self._former for name in fault.targets):
            self._postponed.remove(index)
            return None  # The test has removed that node meanwhile.
        is_reserved = self._triggers.reserve(index, fault)
        if not is_reserved or (isinstance(fault, InjectDiskFault) and self._is_starting(fault.node)):
            return self._next_poll_s()
        if not self._is_its_turn(fault):
            return self._next_poll_s()
        self._postponed.remove(index)
        self._starts.append(start)
        self._injecting = fault
        try:
            if isinstance(fault, AtLogLine):
                watched = self.plan.targets or self.schedule.nodes
                end: Callable[[], object] = self._triggers.arm(index, fault, watched)
            else:
                end = self._inject(fault)
        except (KeyError, ValueError) as error:  # The node does not exist, or is in the wrong state.
            raise Unsupported(f"{fault}: {error.args[0]}") from error
        entry = self.schedule.faults[index]
        ends_at_s = self._now_s() + entry.for_s
        self._active[index] = _PlayingFault(fault, entry.end_s, ends_at_s, end)
        self._injecting = None
        return ends_at_s

    def _try_to_end(self, index: int) -> float | None:
        """End a fault, or return when to try again if its restart has to wait for other faults."""
        active = self._active[index]
        others = self._active.values()
        if ends_s := [other.ends_at_s for other in others if delays_restart(other.fault, active.fault)]:
            self._active[index] = replace(active, ends_at_s=max(ends_s))
            return max(ends_s)
        if active.fault.leaves_node:
            self._triggers.release(index)  # The node's very first line may be the one that is awaited.
        self._end(self._active.pop(index))
        self._triggers.release(index)
        has_other_faults = self._triggers.has_any or not self._cluster.deployment.links.no_faults_active()
        if active.fault.ends_with_restart() and has_other_faults:
            # Under other faults, `restart` returns without waiting for the node to be ready.
            self._mark_starting(active.fault.affected_nodes(self.schedule.nodes))
        return None

    def _mark_starting(self, names: Iterable[str]) -> None:
        present = (name for name in names if name not in self._former)
        self._starting.update(dict.fromkeys(present, self._now_s() + self._ready_within_s))

    def _actual_starts(self) -> tuple[FaultStart, ...]:
        return tuple(self._triggers.as_started(start, self._started) for start in self._starts)

    def _postponed_until(self, index: int) -> float | None:
        """Return when to try again to begin a fault, or None if it can begin now."""
        faults = self.schedule.faults
        fault = faults[index]
        self._postponed.add(index)
        overdue = [active for active in self._active.values() if active.planned_end_s <= fault.at_s]
        if overdue:
            return max(active.ends_at_s for active in overdue)
        predecessors = (faults[other] for other in self._postponed if faults[other].at_s < fault.at_s)
        must_follow = any(other.end_s <= fault.at_s for other in predecessors)
        return self._next_poll_s() if must_follow else None

    def _next_poll_s(self) -> float:
        return self._now_s() + READY_POLL_REAL_S / self._cluster.time_scale

    def _resolved(self, start: FaultStart) -> Fault:
        """Return a fault that has started, with names in place of its roles."""
        return self.schedule.faults[start.index].fault.with_targets(start.roles)

    def _is_its_turn(self, fault: Fault) -> bool:
        """Return whether a fault can start. An operator would not hand over while something is broken."""
        if isinstance(fault, SwitchOver):
            return not self._active and self._can_upgrade()
        return not isinstance(fault, UpgradeNode) or self._can_upgrade()

    def _can_upgrade(self) -> bool:
        """Return whether the previous upgrade is over, and all restarted nodes are ready again."""
        if any(isinstance(active.fault, UpgradeNode) for active in self._active.values()):
            return False
        return not any(map(self._is_starting, list(self._starting)))

    def _is_starting(self, name: str) -> bool:
        if self._now_s() >= self._starting.get(name, 0.0):
            return False
        node = self._node(name)
        if not node.is_running:
            return node.condition is ProcessState.PAUSED
        view = node.view_or_reason()
        if isinstance(view, str) or not view.ready:
            return True
        del self._starting[name]
        return False

    def _end_all(self) -> None:
        """End every fault, even if one of them cannot be ended. Restarts come last."""
        remaining = sorted(self._active.values(), key=lambda active: _restart_rank(active.fault))
        self._active.clear()
        self._triggers.cancel()
        with ExitStack() as stack:
            for active in reversed(remaining):
                stack.callback(self._end, active)

    def _end(self, active: _PlayingFault) -> None:
        """End a fault, unless the test has removed its node meanwhile."""
        if not (isinstance(active.fault, NodeFault) and active.fault.node in self._former):
            active.end()

    @property
    def _former(self) -> Collection[str]:
        return self._cluster.deployment.plan.former

    def _inject(self, fault: Fault) -> Callable[[], object]:  # noqa: PLR0911 - one for each way to end
        """Inject a fault, and return the function that ends it."""
        if isinstance(fault, UpgradeNode):
            if fault.node not in self._new_programs:
                raise ValueError(f"cluster.nemesis() has no new program for {fault.node}; pass upgrade_to=")
            return begin_upgrade(self._node(fault.node), self._new_programs[fault.node])
        if isinstance(fault, SwitchOver):
            return self._switch_over(fault)
        if isinstance(fault, AddNode):
            return self._cluster.members.add_visitor()
        result = self._cluster.perform(fault.call)
        match fault:
            case LosePower(node=""):
                return partial(self._restart, result)
            case CorruptFiles():  # The call has killed the node, so its files can be corrupted.
                self._node(fault.node).disk.try_flip_bit(fault.files, fault.seed)
                return partial(_restart_corrupted, self._node(fault.node))
            case NodeFault() if fault.ends_with:
                return partial(self._cluster.perform, fault.end_call)
            case _:
                result.is_scheduled = True
                return cast("Callable[[], None]", result.heal)

    def _switch_over(self, fault: SwitchOver) -> Callable[[], None]:
        parts = self._cluster.deployment.systems
        aimed_at = [key for key, part in parts.items() if set(part.members) & set(self.plan.targets)]
        if fault.target is None and len(aimed_at) == 1:
            fault = SwitchOver(target=aimed_at[0])
        self._cluster.perform(fault.call)
        self._cluster.features[Failovers].past[-1].is_scheduled = True
        return lambda: None

    def _restart(self, names: Iterable[str]) -> None:
        for name in names:
            self._node(name).restart()

    def _node(self, name: str) -> Node:
        """Return a node, or a client, which can be killed and paused as well."""
        return cast("Node", self._cluster.deployment[name])

    def _sleep_until(self, at_s: float) -> bool:
        """Wait until a time in the schedule. Return False if the block ends first."""
        return not self._stop.wait(max(0.0, (at_s - self._now_s()) * self._cluster.time_scale))

    def _now_s(self) -> float:
        return float((monotonic() - self._started) / self._cluster.time_scale)

    @property
    def _ready_within_s(self) -> float:
        return max(
            READY_WITHIN_S,
            (self._cluster.deployment.plan.boot_real_s or 0.0) / self._cluster.time_scale,
        )

    def _await_restarted_nodes(self) -> None:
        """Wait until restarted nodes are ready, so that the test does not run into a booting node."""
        killed = set(self._triggers.killed)
        for fault in map(self._resolved, self._starts):
            if fault.ends_with_restart():
                killed.update(fault.affected_nodes([node.name for node in self._cluster.nodes]))
        for name in sorted(killed.difference(self._former)):
            self._cluster.waits.wait_until(
                self._node(name).view, lambda view: bool(view.ready), within_s=self._ready_within_s
            )
        self._cluster.waits.check_alive()

    def _note_active_faults(self, error: BaseException) -> None:
        """Add a note to an error from the block's body, before the faults that it names are healed."""
        injecting = self._injecting
        descriptions = [str(active.fault) for active in list(self._active.values())]
        if injecting and str(injecting) not in descriptions:
            descriptions.append(f"{injecting} (not yet verified)")
        with_seed = "" if self.schedule.seed is None else f" with seed {self.schedule.seed}"
        faults = ", ".join(descriptions) or "none"
        error.add_note(f"raised {self._now_s():.1f} s into the schedule{with_seed}; active faults: {faults}")


def _restart_rank(fault: Fault) -> tuple[bool, bool]:
    """Sort the faults so that each comes after those that would delay its restart."""
    return fault.ends_with_restart(), isinstance(fault, CorruptFiles)


def _restart_corrupted(node: Node) -> None:
    """Restart a node on corrupted files. If it rightly refuses them, restore them and try again."""
    try:
        node.restart()
    except ProcessDied:
        node.disk.restore_bits()
        node.restart()

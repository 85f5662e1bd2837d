"""A fault script: a schedule reduced to the order of its events, which makes it easy to shrink.

A schedule starts and ends its faults at fixed times, in parallel with the test. A script is sequential: it
alternates between phases, in which the test works and waits, and events, at which a fault starts or ends.
"""

from collections.abc import Collection, Iterator, Sequence
from dataclasses import dataclass, replace
from itertools import chain, pairwise

from cutheal.harness.faults.restarts import delays_restart
from cutheal.harness.faults.schedule import Schedule
from cutheal.harness.faults.scheduled import ScheduledFault, never_started
from cutheal.harness.search.delta_debugging import candidate_subsets

MAX_ROUNDS_PER_PHASE = 50
"""With more loop iterations in one phase, a script would take longer than its schedule did."""

SHORT_WAIT_S = 1.0
"""A wait that is just long enough for clients to write something that can be lost."""

START_DELAYS_S = (0.3, 0.6, 0.9)
"""Delays for the first fault, which move it to either side of the nodes' next heartbeat."""

REPETITIONS = (3, 9)
"""How many times a script that rarely fails may repeat its faults."""

MAX_REPETITIONS = 15
"""The length of the first loop that is tried around a fault, if there is time for it."""

RECOVERY_FRACTION = 0.25
"""In a loop around a fault, the wait after it as a fraction of its duration."""

ROUND_TO_SECONDS_FROM_S = 2.0
"""Shorter durations keep one decimal place."""


@dataclass(frozen=True, slots=True)
class Phase:
    """What a test does between two fault events.

    Args:
        rounds: How many times the body of the nemesis block runs.
        wait_s: How many scaled seconds the test waits afterwards.
        await_acknowledgment: Whether the phase then lasts until one more write is acknowledged.

    """

    rounds: int = 0
    wait_s: float = 0
    await_acknowledgment: bool = False


@dataclass(frozen=True, slots=True)
class WorkloadSize:
    """The numbers of clients and keys in a test's `WorkloadPlan`. A number that cannot be edited is 0."""

    clients: int = 0
    keys: int = 0

    def smaller(self) -> Iterator[WorkloadSize]:
        """Yield sizes with fewer clients, and then sizes with fewer keys."""
        for clients in sorted({1, 2, self.clients // 2, self.clients - 1}):
            if 0 < clients < self.clients:
                yield WorkloadSize(clients, self.keys)
        for keys in sorted({1, self.keys // 2}):
            if 0 < keys < self.keys:
                yield WorkloadSize(self.clients, keys)


@dataclass(frozen=True, slots=True, kw_only=True)
class FaultScript:
    """A sequence of phases and fault events.

    Args:
        faults: All faults of the original schedule, including those that shrinking has removed.
        nodes: The nodes of the original schedule. Any other name in a fault is a role.
        group: The nodes that have those roles, or none if that is every node of the cluster.
        events: Indexes into `faults`. Each occurs twice: first the fault starts, and then it ends.
        phases: One phase before each event, and one after the last.
        workload_size: The upper limit for the test's clients and keys.
        node_count: The size of the cluster, or 0 to keep the size that the test asks for.
        repetitions: How many times the whole sequence runs.

    """

    faults: tuple[ScheduledFault, ...]
    nodes: tuple[str, ...] = ()
    group: tuple[str, ...] = ()
    events: tuple[int, ...]
    phases: tuple[Phase, ...]
    workload_size: WorkloadSize = WorkloadSize()
    node_count: int = 0
    repetitions: int = 1

    @property
    def total_rounds(self) -> int:
        """The number of rounds in all phases together."""
        return sum(phase.rounds for phase in self.phases)

    @property
    def size(self) -> float:
        """A measure that decreases with every fault, second, round, client and key that is removed."""
        wait_s = sum(phase.wait_s for phase in self.phases)
        workload = self.workload_size.clients + self.workload_size.keys
        return len(self.events) + wait_s + self.total_rounds + workload

    def without_faults(self) -> FaultScript:
        """Return a script that does the same work and injects no fault."""
        return self.with_only(())

    def with_only(self, kept: Collection[int]) -> FaultScript:
        """Return a script with only some faults. The phases around a removed event are merged."""
        phases = [self.phases[0]]
        for index, phase in zip(self.events, self.phases[1:], strict=True):
            if index in kept:
                phases.append(phase)
            else:
                previous = phases[-1]
                phases[-1] = Phase(previous.rounds + phase.rounds, previous.wait_s + phase.wait_s)
        events = tuple(index for index in self.events if index in kept)
        return replace(self, events=events, phases=tuple(phases))

    def amplified(self) -> Iterator[FaultScript]:
        """Yield variants that should fail more often: with the longest wait doubled, and with repetitions."""
        longest = max(self.phases, key=lambda phase: phase.wait_s)
        doubled = replace(longest, wait_s=max(SHORT_WAIT_S, 2 * longest.wait_s))
        yield self._with_phase(self.phases.index(longest), doubled)
        for repetitions in REPETITIONS:
            yield replace(self, repetitions=repetitions)

    def single_faults(self) -> list[FaultScript]:
        """Return a script for each fault alone, longest first. Of equal faults, only the longest is taken."""
        groups = sorted(self._simultaneous_faults(), key=lambda group: -self.faults[group[0]].for_s)
        by_description: dict[tuple[str, ...], FaultScript] = {}
        for group in groups:
            by_description.setdefault(
                tuple(str(self.faults[index]) for index in group), self.with_only(group)
            )
        return list(by_description.values())

    def as_loop_body(self, *, has_loop: bool) -> FaultScript:
        """Return a script that begins with its first fault, and ends with a short time for recovery."""
        _, *during, last = self.phases
        recovery_s = max(SHORT_WAIT_S, round(RECOVERY_FRACTION * sum(phase.wait_s for phase in during)))
        rounds = min(last.rounds, len(self.nodes)) if has_loop else 0
        return replace(self, phases=(Phase(), *during, Phase(rounds, recovery_s)))

    def repeated(self, within_s: float) -> FaultScript | None:
        """Return a loop around the script that fits into some time, or None if too few iterations would."""
        duration_s = max(SHORT_WAIT_S, sum(phase.wait_s for phase in self.phases))
        repetitions = int(min(MAX_REPETITIONS, within_s / duration_s))
        return replace(self, repetitions=repetitions) if repetitions >= min(REPETITIONS) else None

    def with_other_start_times(self, *, has_clients: bool) -> Iterator[FaultScript]:
        """Yield variants whose first fault comes right after an acknowledged write, or slightly later."""
        first = self.phases[0]
        if has_clients:
            yield self._with_phase(0, replace(first, await_acknowledgment=True))
        for delay_s in START_DELAYS_S:
            yield self._with_phase(0, replace(first, wait_s=round(first.wait_s + delay_s, 1)))

    def with_body_moved(self) -> Iterator[FaultScript]:
        """Yield variants in which a body without a loop runs in each phase other than the middle one."""
        for target in _middle_first(len(self.phases))[1:]:
            phases = [Phase(0, phase.wait_s) for phase in self.phases]
            phases[target] = replace(phases[target], rounds=1)
            yield replace(self, phases=tuple(phases))

    def without_idle_time(self, *, has_loop: bool) -> FaultScript:
        """Return a script without loop iterations and long waits while no fault is active.

        A test without a loop keeps a short wait, because clients that have written nothing can lose nothing.
        """
        active: set[int] = set()
        phases = []
        for position, phase in enumerate(self.phases):
            if position > 0:
                active ^= {self.events[position - 1]}
            if active:
                phases.append(phase)
            elif has_loop:
                phases.append(Phase())
            else:
                phases.append(Phase(phase.rounds, min(phase.wait_s, SHORT_WAIT_S)))
        return replace(self, phases=tuple(phases))

    def smaller(self, *, has_loop: bool) -> Iterator[FaultScript]:
        """Yield strictly smaller scripts, the largest reductions first. A body without a loop is kept."""
        return (script for script in self._reductions(has_loop=has_loop) if script.size < self.size)

    def _reductions(self, *, has_loop: bool) -> Iterator[FaultScript]:
        # A run can take a minute, so the first candidates combine two reductions.
        for script in self._with_fewer_faults():
            yield script.without_idle_time(has_loop=has_loop)
        yield self.without_idle_time(has_loop=has_loop)
        yield from self._with_fewer_faults()
        yield from self._without_waits(has_loop=has_loop)
        for position in reversed(_middle_first(len(self.phases))):
            for phase in _shorter_phases(self.phases[position], has_loop=has_loop):
                yield self._with_phase(position, phase)
        for workload_size in self.workload_size.smaller():
            yield replace(self, workload_size=workload_size)

    def _without_waits(self, *, has_loop: bool) -> Iterator[FaultScript]:
        """Yield scripts without any wait. The rounds of a loop are also capped in all phases at once."""
        if not has_loop:
            yield replace(self, phases=tuple(Phase(phase.rounds) for phase in self.phases))
            return
        fewest_rounds = min(phase.rounds for phase in self.phases)
        for cap in sorted({1, fewest_rounds}):
            yield replace(self, phases=tuple(Phase(min(cap, phase.rounds)) for phase in self.phases))

    def _with_fewer_faults(self) -> Iterator[FaultScript]:
        """Yield subsets of the faults. Simultaneous faults stay together until nothing else is left."""
        groups = self._simultaneous_faults()
        if len(groups) == 1:
            groups = [[index] for index in groups[0]]
        for kept in candidate_subsets(groups, priority=lambda group: self.faults[group[0]].for_s):
            yield self.with_only(list(chain.from_iterable(kept)))

    def _simultaneous_faults(self) -> list[list[int]]:
        """Group the script's faults by the time during which they are active."""
        by_interval: dict[tuple[float, float], list[int]] = {}
        for index in dict.fromkeys(self.events):
            fault = self.faults[index]
            by_interval.setdefault((fault.at_s, fault.end_s), []).append(index)
        return list(by_interval.values())

    def _with_phase(self, position: int, phase: Phase) -> FaultScript:
        phases = list(self.phases)
        phases[position] = phase
        return replace(self, phases=tuple(phases))


def script_from_schedule(
    schedule: Schedule, rounds: int, workload_size: WorkloadSize, *, has_loop: bool
) -> FaultScript:
    """Return a script that approximates a schedule.

    The `rounds` of a loop are spread over the phases in proportion to their durations. A body without a loop
    runs once, in the middle phase.
    """
    events = _timed_events(schedule.faults)
    events = [(at_s, index) for at_s, index in events if not never_started(schedule.faults[index])]
    times_s = [0.0, *(at_s for at_s, _ in events), schedule.for_s]
    durations_s = [max(0.0, end_s - start_s) for start_s, end_s in pairwise(times_s)]
    middle = _middle_first(len(durations_s))[0]
    min_rounds = len(schedule.nodes)  # A loop that goes from node to node then reaches all of them.
    phases = []
    for position, duration_s in enumerate(durations_s):
        if has_loop:
            share = round(rounds * duration_s / max(schedule.for_s, 0.1))
            phase_rounds = min(MAX_ROUNDS_PER_PHASE, max(min_rounds, share))
        else:
            phase_rounds = int(position == middle)
        phases.append(Phase(phase_rounds, round_duration(duration_s)))
    return FaultScript(
        faults=schedule.faults,
        nodes=schedule.nodes,
        events=tuple(index for _, index in events),
        phases=tuple(phases),
        workload_size=workload_size,
    )


def _timed_events(faults: Sequence[ScheduledFault]) -> list[tuple[float, int]]:
    """Return the time and index of each fault twice, for its start and its end, in playing order.

    As in the nemesis, a restart comes after the end of the faults that would make it fail.
    """
    events: list[tuple[float, int]] = []
    started: set[int] = set()
    active: list[int] = []

    def add(at_s: float, index: int) -> None:
        events.append((max(at_s, events[-1][0]) if events else at_s, index))

    def end(index: int) -> None:
        active.remove(index)
        outage = faults[index].fault
        while blockers := [other for other in active if delays_restart(faults[other].fault, outage)]:
            end(blockers[0])
        add(faults[index].end_s, index)

    # The second element sorts an end before a start at the same time.
    starts = [(fault.at_s, 1, index) for index, fault in enumerate(faults)]
    ends = [(fault.end_s, 0, index) for index, fault in enumerate(faults)]
    for at_s, _, index in sorted(starts + ends):
        if index not in started:
            started.add(index)
            active.append(index)
            add(at_s, index)
        elif index in active:
            end(index)
    return events


def round_duration(duration_s: float) -> float:
    """Round a duration to the precision that a person would write in a test."""
    return round(duration_s) if duration_s >= ROUND_TO_SECONDS_FROM_S else round(duration_s, 1)


def _shorter_phases(phase: Phase, *, has_loop: bool) -> Iterator[Phase]:
    for wait_s in sorted({0, phase.wait_s // 2} - {phase.wait_s}):
        yield replace(phase, wait_s=int(wait_s))
    if has_loop:
        for rounds in sorted({0, 1, phase.rounds // 2, phase.rounds - 1}):
            if 0 <= rounds < phase.rounds:
                yield replace(phase, rounds=rounds)


def _middle_first(phase_count: int) -> list[int]:
    """Return the positions of the phases from the middle, where faults are active, outwards."""
    return sorted(range(phase_count), key=lambda position: abs(position - phase_count // 2))

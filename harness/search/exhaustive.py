"""Enumerates every network partition of a small cluster, alone and combined with each single kill."""

from collections import Counter
from collections.abc import Iterator, Sequence
from itertools import chain

from cutheal.harness.cluster.nemesis.run_request import RunRequest
from cutheal.harness.faults.catalog import KillNode, PartitionNodes
from cutheal.harness.faults.schedule import Schedule, SchedulePlan
from cutheal.harness.faults.scheduled import scheduled

MAX_NODES = 5
"""Five nodes have 52 set partitions and 311 schedules. Six would have 1420 schedules."""

Side = tuple[str, ...]

Shape = tuple[tuple[int, ...], int]
"""The sizes of the sides, and the size of the killed node's side (0 if no node is killed)."""


def exhaustive_requests(plans: Sequence[SchedulePlan]) -> list[RunRequest]:
    """Return a request for every partition and kill. All blocks of the test play the same combination."""
    combinations = zip(*map(every_partition, plans), strict=False)
    return [
        RunRequest(schedules=schedules, client_seed=number)
        for number, schedules in enumerate(combinations, start=1)
    ]


def every_partition(plan: SchedulePlan) -> list[Schedule]:
    """Return a schedule for each partition and, if the plan allows kills, for each killed node.

    One schedule of each shape comes first, because those suffice if all nodes are alike. The remaining ones
    repeat the shapes with other nodes, which matters in systems with a leader. The nodes that are not targets
    stay together and count as one, as does each of the plan's groups.

    Raises:
        ValueError: There are too many nodes, or there is no fault to inject.

    """
    targets = plan.targets or plan.nodes
    bystanders = tuple(name for name in plan.nodes if name not in targets)
    groups: list[Side] = [(name,) for name in targets]
    if bystanders:
        groups.append(bystanders)
    groups = list(plan.groups) or groups
    if len(groups) > MAX_NODES:
        raise ValueError(
            f"--exhaustive supports up to {MAX_NODES} nodes, but the test has {len(groups)}; "
            f"choose up to {MAX_NODES - 1} with --nodes"
        )
    victims: Sequence[str | None] = (None, *targets) if "kill" in plan.faults else (None,)
    scenarios = [(sides, victim) for sides in _set_partitions(groups) for victim in victims]
    scenarios.remove(((tuple(chain(*groups)),), None))  # This one has no partition and no kill.
    if not scenarios:
        raise ValueError(f"cannot partition the single node {plan.nodes[0]}; add nodes or allow kills")
    occurrences: Counter[Shape] = Counter()
    ranked = []
    for sides, victim in scenarios:
        shape = _shape(sides, victim)
        ranked.append((occurrences[shape], _schedule(plan, sides, victim)))
        occurrences[shape] += 1
    ranked.sort(key=lambda pair: pair[0])
    return [schedule for _, schedule in ranked]


def _set_partitions(groups: Sequence[Side]) -> Iterator[tuple[Side, ...]]:
    """Yield every way to divide groups of nodes into sides, including the one with a single side."""
    if not groups:
        yield ()
        return
    first, rest = groups[0], groups[1:]
    for sides in _set_partitions(rest):
        yield (first, *sides)
        for index, side in enumerate(sides):
            other_sides = sides[:index] + sides[index + 1 :]
            yield ((*first, *side), *other_sides)


def _shape(sides: Sequence[Side], victim: str | None) -> Shape:
    """Return a key that is equal for scenarios that differ only in the names of their nodes."""
    sizes = tuple(sorted(len(side) for side in sides))
    victim_side_size = next((len(side) for side in sides if victim in side), 0)
    return sizes, victim_side_size


def _schedule(plan: SchedulePlan, sides: tuple[Side, ...], victim: str | None) -> Schedule:
    """Return a schedule in which the victim is killed and restarted while the partition is active."""
    tenth_s = plan.for_s / 10
    faults = []
    if len(sides) > 1:
        faults.append(scheduled(PartitionNodes(sides=sides), at_s=tenth_s, for_s=7 * tenth_s))
    if victim is not None:
        faults.append(scheduled(KillNode(node=victim), at_s=3 * tenth_s, for_s=3 * tenth_s))
    return Schedule(nodes=plan.nodes, faults=tuple(faults), for_s=plan.for_s)

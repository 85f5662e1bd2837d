"""Chooses the instants of a recording that are worth trying.

The *default set* has an instant before and after each distinct step, in each role that a node had. It does
not depend on how the threads of a server happened to mix their steps. The *further* instants add each pair of
steps in each phase, of which there are often hundreds.
"""

import math
import zlib
from collections import Counter, defaultdict
from dataclasses import dataclass
from numbers import Real
from typing import NamedTuple

from cutheal.harness.cluster.crash_points.phases import Role
from cutheal.harness.cluster.crash_points.recorded_steps import Instant, Interval, RecordedSteps
from cutheal.harness.cluster.crash_points.step_shapes import Shape, StepShapes
from cutheal.harness.machine.disks.recording.steps import Action

WHOLE = (0, 1)

POINTS_MIN = 30
"""A smaller default set is filled up with further instants. A program with few distinct steps would otherwise
get two or three points, and a bug that shows at only some instants of a step would pass."""


@dataclass(frozen=True, slots=True)
class PointSelection:
    """The arguments with which a user chooses among the points. `Cluster.crash_points` describes them."""

    budget_real_s: float | None = None
    part: tuple[int, int] = WHOLE

    def __post_init__(self) -> None:
        budget: object = self.budget_real_s  # An untyped test may pass anything.
        part: object = self.part
        if not isinstance(budget, Real | None):
            raise TypeError(f"budget_real_s: expected a number of seconds, got {budget!r}")
        if budget is not None and not float(budget) >= 0:
            raise ValueError(f"budget_real_s: expected at least 0, got {budget}")
        match part:
            case (int(index), int(count)) if 0 <= index < count:
                pass
            case _:
                raise ValueError(f"part: expected (index, count), from (0, 4) to (3, 4) for 4, got {part!r}")

    def includes(self, shape: Shape) -> bool:
        """Return whether a step belongs to the chosen part. Every recording gives the same answer."""
        (index, count), (action, paths) = self.part, shape
        return zlib.crc32(ascii((action.name, paths)).encode()) % count == index


class _Kind(NamedTuple):
    """What the instants that look alike have in common. `phase` is the time at which theirs begins."""

    before: Shape | None
    after: Shape | None
    phase: float
    role: Role
    is_singled_out: bool


class _Aim(NamedTuple):
    """One thing that the default set needs: an instant at this place of a step, in this role."""

    place: str
    shape: Shape
    role: Role


def choose_instants(
    recorded: RecordedSteps, selection: PointSelection, points_min: int = POINTS_MIN
) -> tuple[list[Instant], list[Instant]]:
    """Return the default set and the further instants of a part, each with the rare ones first."""
    chosen = _one_of_each_kind(recorded)
    aims = {kind: _aims(kind, chosen[kind], selection, power_loss=recorded.power_loss) for kind in chosen}
    missing = {aim for of_kind in aims.values() for aim in of_kind}
    # The end has every acknowledgment, and the last steps that it follows are often the most common ones.
    needed = {kind for kind in chosen if kind.after is None and aims[kind]}
    missing.difference_update(*(aims[kind] for kind in needed))
    for least_gain in (3, 2, 1):
        for kind in chosen:
            if len(aims[kind] & missing) >= least_gain:
                needed.add(kind)
                missing -= aims[kind]

    # A pair comes up in another phase or role only after every other pair has had its turn.
    turns = Counter((kind.before, kind.after) for kind in needed)
    ranks: dict[_Kind, int] = {}
    for kind in chosen:
        if aims[kind] and kind not in needed:
            ranks[kind] = turns[kind.before, kind.after]
            turns[kind.before, kind.after] += 1

    default = [chosen[kind].instant for kind in chosen if kind in needed]
    further = [chosen[kind].instant for kind in sorted(ranks, key=ranks.__getitem__)]
    by_time: dict[float, Instant] = {}  # The end of the recording is one instant for all nodes.
    for instant in default:
        by_time.setdefault(instant.time, instant)
    filling = max(0, math.ceil(points_min / selection.part[1]) - len(by_time))
    return [*by_time.values(), *further[:filling]], further[filling:]


def _one_of_each_kind(recorded: RecordedSteps) -> dict[_Kind, Interval]:
    """Return an interval of each kind, rare kinds first."""
    shapes, phases = StepShapes(recorded.all_steps()), recorded.phases
    kinds: dict[_Kind, list[Interval]] = defaultdict(list)
    for interval in recorded.intervals():
        time, node = interval.instant
        phase, before, after = phases.at(time), shapes.of(interval.before), shapes.of(interval.after)
        kinds[_Kind(before, after, phase.since, phases.role(node, time), node in phase.nodes)].append(
            interval
        )
    by_rarity = sorted(kinds, key=lambda kind: (len(kinds[kind]), min(one.instant for one in kinds[kind])))
    return {kind: _most_telling(kinds[kind], power_loss=recorded.power_loss) for kind in by_rarity}


def _most_telling(intervals: list[Interval], *, power_loss: bool) -> Interval:
    """Return the middle one of the intervals that can show most."""

    def worth(interval: Interval) -> float:
        before, after = interval.before, interval.after
        if before and power_loss:
            return before.crossed_unit
        # The kernel writes the pages of one `munmap` in quick succession, and no kill lands between them.
        return after.time - before.time if before and after and before.action is Action.WRITE_MAPPED else 0

    highest = max(map(worth, intervals))
    best = sorted((one for one in intervals if worth(one) == highest), key=lambda one: one.instant)
    return best[len(best) // 2]


def _aims(kind: _Kind, interval: Interval, selection: PointSelection, *, power_loss: bool) -> set[_Aim]:
    shapes = {"after": kind.before, "before": kind.after}
    if power_loss and interval.before and interval.before.crossed_unit:
        shapes[f"after one that can be cut at {interval.before.crossed_unit} bytes"] = kind.before
    return {
        _Aim(place, shape, kind.role)
        for place, shape in shapes.items()
        if shape and selection.includes(shape)
    }

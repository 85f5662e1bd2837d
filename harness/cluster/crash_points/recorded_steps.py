"""The steps that the nodes made during a recording, and the instants between them."""

import math
import re
from bisect import bisect_left
from collections.abc import Iterable, Iterator, Mapping, Sequence
from itertools import groupby, islice
from typing import NamedTuple

from cutheal.harness.cluster.crash_points.phases import Phases
from cutheal.harness.machine.disks.recording.mapped_files import is_rebuilt
from cutheal.harness.machine.disks.recording.steps import Action, Step
from cutheal.output.excerpt import printable

Period = tuple[float, float]
"""Two CLOCK_MONOTONIC times."""

_UNRELATED = re.compile(
    r"(^|[/._-])(metrics|stats|statistics|prometheus|hsperfdata)([/._-]|$)|\.(lock|lck|pid)$|queries\.active$",
    re.IGNORECASE,
)
"""Files of monitoring and locks. Programs often map them, but recover no data from them."""

STEPS_SHOWN = 5
"""A failure lists so many steps on each side of its point. Replacing a file safely takes five."""

_ROUNDING_S = 1e-6
"""An instant this much later than an event is still after it in nanoseconds, on any clock."""


class Instant(NamedTuple):
    """A moment between two steps of a node, or the end of the recording."""

    time: float
    node: str


class AcknowledgedWrite(NamedTuple):
    """The CLOCK_MONOTONIC times of a request and its response, and the node that was asked."""

    began: float
    ended: float
    node: str


class Interval(NamedTuple):
    """Two successive steps of a node, and an instant between them. None is the beginning or the end."""

    instant: Instant
    before: Step | None
    after: Step | None


class RecordedSteps:
    """The steps of all nodes.

    Args:
        steps: The steps of each node, oldest first.
        period: The time during which all disks were being recorded.
        gaps: The periods in which the files of some node are not known.
        phases: What was going on.
        power_loss: Whether syncs matter. A kill just before a sync leaves the same files as one just after.
    """

    def __init__(
        self,
        steps: Mapping[str, Sequence[Step]],
        period: Period,
        gaps: Sequence[Period],
        phases: Phases,
        *,
        power_loss: bool,
    ) -> None:
        self._began, self._ended = period
        self._gaps = gaps
        self.phases = phases
        self.power_loss = power_loss
        self._steps = {node: list(self._relevant(listed)) for node, listed in steps.items()}
        self.count = sum(self._began < step.time < self._ended for node in steps for step in steps[node])
        """The number of steps, including those that make no difference."""

    def all_steps(self) -> list[Step]:
        """Return the steps of all nodes."""
        return [step for steps in self._steps.values() for step in steps]

    def intervals(self) -> Iterator[Interval]:
        """Yield each interval of each node in which all files are known."""
        for node, steps in self._steps.items():
            first, stop = self._index(node, self._began), self._index(node, self._ended)
            for index in range(first, stop + 1) if first < stop else ():
                before, after = steps[index - 1] if index else None, steps[index] if index < stop else None
                time = self._time_between(before, after)
                if self._are_files_known(time):
                    yield Interval(Instant(time, node), before, after)

    def hastiest(self, writes: Iterable[AcknowledgedWrite]) -> Instant | None:
        """Return the instant after the acknowledgment for which the disks of all nodes have done least.

        A store that acknowledges too early is soon done with the write, so a later instant may hide that.
        """

        def effort(write: AcknowledgedWrite) -> tuple[int, float]:
            steps = sum(
                self._index(node, write.ended) - self._index(node, write.began) for node in self._steps
            )
            return steps, write.ended - write.began

        usable = [
            write for write in writes if write.began > self._began and self._are_files_known(write.ended)
        ]
        if not usable:
            return None
        write = min(usable, key=effort)
        return Instant(write.ended + _ROUNDING_S, write.node)

    def position(self, node: str, time: float) -> str:
        """Say where a node is at an instant, such as "between writing `a` and syncing `a`, while ..."."""
        steps = self._steps[node]
        index = self._index(node, time)
        before = steps[index - 1] if index else None
        after = steps[index] if index < len(steps) and steps[index].time < self._ended else None
        if before and after:
            text = f"between {before} and {after}"
        elif after:
            text = f"before {after}"
        else:
            text = f"after {before}" if before else "with its files unchanged"
        clause = self.phases.at(time).clause_for(node)
        return f"{text}, {clause}" if clause else text

    def steps_around(self, node: str, time: float) -> tuple[list[str], list[str]]:
        """Describe a node's last steps before an instant, and its next ones. Repetitions count as one."""
        steps, index = self._steps[node], self._index(node, time)
        earlier, later = reversed(steps[:index]), steps[index : self._index(node, self._ended)]
        return _first_different(earlier)[::-1], _first_different(later)

    def mapped_file(self, time: float) -> str | None:
        """Name a file that may have had changes at an instant which the disk has seen only later.

        A kill keeps what was written to a shared mapping, but a power loss would have lost it anyway.
        """
        for node, steps in () if self.power_loss else self._steps.items():
            index = self._index(node, time)
            exact = set(steps[index - 1].paths) if self._is_in_msync(steps, index) else set()
            for step in steps[index:]:
                if step.action is Action.CREATE:
                    exact.add(step.paths[0])
                elif _is_mapped_data(step) and step.paths[0] not in exact:
                    return _name_file(node, step)
        return None

    def unsynced_mappings(self) -> list[str]:
        """Name the files that were changed through a mapping, with no `msync` or `munmap` in the block."""
        found: list[str] = []
        for node, steps in self._steps.items():
            stop = self._index(node, self._ended)
            seen = {
                step.paths for step in steps[self._index(node, self._began) : stop] if _is_mapped_data(step)
            }
            late = (step for step in steps[stop:] if _is_mapped_data(step) and step.paths not in seen)
            found += dict.fromkeys(_name_file(node, step) for step in late)
        return found

    def _are_files_known(self, time: float) -> bool:
        return time <= self._ended and not any(since < time <= until for since, until in self._gaps)

    def _relevant(self, steps: Sequence[Step]) -> Iterator[Step]:
        """Yield the steps that make a difference. Without a power loss, the only such sync is an `msync`."""
        for previous, step in zip([None, *steps], steps, strict=False):
            if step.action is Action.WRITE_MAPPED and is_rebuilt(step.paths[0]):
                continue
            if self.power_loss or not step.is_sync or (previous and _is_msync(previous, step)):
                yield step

    def _time_between(self, before: Step | None, after: Step | None) -> float:
        """Return the last instant of an interval, at which most has been acknowledged.

        Next to a write through a mapping, return the first instead. The node goes on to change the mapping,
        and a kill would keep that, although the disk sees it only later.
        """
        if after is None:
            return self._ended
        if self.power_loss or not any(step and _is_mapped_data(step) for step in (before, after)):
            return after.time
        return math.nextafter(max(self._began, before.time if before else self._began), math.inf)

    @staticmethod
    def _is_in_msync(steps: Sequence[Step], index: int) -> bool:
        """Return whether an `msync` has written all pages, and has yet to return."""
        return 0 < index < len(steps) and _is_msync(steps[index - 1], steps[index])

    def _index(self, node: str, time: float) -> int:
        """Return how many steps a node has done before an instant."""
        return bisect_left(self._steps[node], time, key=lambda step: step.time)


def _is_mapped_data(step: Step) -> bool:
    if step.action is not Action.WRITE_MAPPED:
        return False
    return not (is_rebuilt(step.paths[0]) or _UNRELATED.search(step.paths[0]))


def _is_msync(write: Step, sync: Step) -> bool:
    return _is_mapped_data(write) and sync.action is Action.SYNC and sync.paths == write.paths


def _name_file(node: str, step: Step) -> str:
    return f"`{printable(step.paths[0])}` of {node}"


def _first_different(steps: Iterable[Step]) -> list[str]:
    return [text for text, _ in islice(groupby(map(str, steps)), STEPS_SHOWN)]

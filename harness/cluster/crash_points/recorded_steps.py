"""The steps that the nodes made during a recording, and the instants between them that are worth trying."""

import re
from bisect import bisect_left
from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from itertools import groupby, islice
from typing import NamedTuple

from cutheal.excerpt import printable
from cutheal.harness.cluster.crash_points.phases import Phases, Role
from cutheal.harness.machine.disks.recording.mapped_files import is_rebuilt
from cutheal.harness.machine.disks.recording.steps import Action, Step

Period = tuple[float, float]
"""Two CLOCK_MONOTONIC times."""

Shape = tuple[Action, tuple[str, ...]] | None
"""A step without the numbers in its paths. None stands for the beginning or the end of the recording."""

_NUMBER = re.compile(
    r"""
      [0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}  # a UUID
    | (?<=tmp)[._-]?\w{6,}                       # the random part of a temporary name
    | [0-9a-f]{6,}
    | \d+
    """,
    re.VERBOSE | re.IGNORECASE,
)
_BYTE = re.compile(r"(?<![^/])[0-9a-f]{2}(?![^/])", re.IGNORECASE)
"""A name that may be one byte of a hash, as in `ae/4f/...`. It may also be a word, such as `db` or `ca`."""

_UNRELATED = re.compile(
    r"(^|[/._-])(metrics|stats|statistics|prometheus|hsperfdata)([/._-]|$)|\.(lock|lck|pid)$|queries\.active$",
    re.IGNORECASE,
)
"""Files of monitoring and locks. Programs often map them, but recover no data from them."""

HASH_NAMES_MIN = 3
"""Such names count as numbers only where a directory has this many of them, because a hash scatters."""

STEPS_SHOWN = 5
"""A failure lists so many steps on each side of its point. Replacing a file safely takes five."""


class Instant(NamedTuple):
    """The last moment before a step of a node, or the end of the recording."""

    time: float
    node: str


class _Kind(NamedTuple):
    """What the instants that look alike have in common. `phase` is the time at which theirs begins."""

    before: Shape
    after: Shape
    phase: float
    role: Role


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
        self._phases = phases
        self._power_loss = power_loss
        self._steps = {node: list(filter(self._matters, listed)) for node, listed in steps.items()}
        self.count = sum(self._began < step.time < self._ended for node in steps for step in steps[node])
        """The number of steps, including those that make no difference."""

    def one_of_each_kind(self) -> list[Instant]:
        """Return an instant of each kind, rare kinds first.

        The threads of a server mix their steps by chance, which makes many rare pairs. So the pairs come
        first that put a point before or after a step which has had none there. Likewise, a pair comes up in
        another phase or role only after every other pair has had its turn.
        """
        paths = _without_numbers(
            {path for steps in self._steps.values() for step in steps for path in step.paths}
        )
        kinds: dict[_Kind, list[Instant]] = defaultdict(list)
        for node in self._steps:
            for instant, before, after in self._instants(node):
                phase, role = self._phases.at(instant.time), self._phases.role(node, instant.time)
                kinds[_Kind(_shape(before, paths), _shape(after, paths), phase.since, role)].append(instant)
        turns: dict[tuple[Shape, Shape], int] = defaultdict(int)
        seen_before: set[Shape] = set()
        seen_after: set[Shape] = set()
        ranked = []
        for kind, instants in sorted(kinds.items(), key=lambda item: (len(item[1]), min(item[1]))):
            has_no_new_step = kind.before in seen_before and kind.after in seen_after
            rank = turns[kind.before, kind.after], has_no_new_step
            ranked.append((rank, sorted(instants)[len(instants) // 2]))
            turns[kind.before, kind.after] += 1
            seen_before.add(kind.before)
            seen_after.add(kind.after)
        by_time: dict[float, Instant] = {}  # The end of the recording is one instant for all nodes.
        for _, instant in sorted(ranked, key=lambda pair: pair[0]):
            by_time.setdefault(instant.time, instant)
        return list(by_time.values())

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
        clause = self._phases.at(time).clause_for(node)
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
        for node, steps in () if self._power_loss else self._steps.items():
            created: set[str] = set()
            for step in steps[self._index(node, time) :]:
                if step.action is Action.CREATE:
                    created.add(step.paths[0])
                elif step.action is Action.WRITE_MAPPED and step.paths[0] not in created:
                    if _UNRELATED.search(step.paths[0]):
                        continue
                    return f"`{printable(step.paths[0])}` of {node}"
        return None

    def _matters(self, step: Step) -> bool:
        if step.action is Action.WRITE_MAPPED:
            return not is_rebuilt(step.paths[0])
        return self._power_loss or not step.is_sync

    def _index(self, node: str, time: float) -> int:
        """Return how many steps a node has done before an instant."""
        return bisect_left(self._steps[node], time, key=lambda step: step.time)

    def _instants(self, node: str) -> Iterator[tuple[Instant, Step | None, Step | None]]:
        """Yield each instant of a node at which all files are known, with the steps before and after it."""
        steps = self._steps[node]
        first, stop = self._index(node, self._began), self._index(node, self._ended)
        for index in range(first, stop + 1) if first < stop else ():
            after = steps[index] if index < stop else None
            time = after.time if after else self._ended
            if not any(since < time <= until for since, until in self._gaps):
                yield Instant(time, node), steps[index - 1] if index else None, after


def _first_different(steps: Iterable[Step]) -> list[str]:
    return [text for text, _ in islice(groupby(map(str, steps)), STEPS_SHOWN)]


def _shape(step: Step | None, paths: Mapping[str, str]) -> Shape:
    return None if step is None else (step.action, tuple(paths[path] for path in step.paths))


def _without_numbers(paths: Collection[str]) -> dict[str, str]:
    """Map each path of a recording to one in which every number is replaced with the same letter."""

    def directory_of(name: re.Match[str]) -> str:
        return _NUMBER.sub("N", _BYTE.sub("N", name.string[: name.start()]))

    names: dict[str, set[str]] = defaultdict(set)
    for path in paths:
        for name in _BYTE.finditer(path):
            names[directory_of(name)].add(name[0])

    def number_or_word(name: re.Match[str]) -> str:
        return "N" if len(names[directory_of(name)]) >= HASH_NAMES_MIN else name[0]

    return {path: _NUMBER.sub("N", _BYTE.sub(number_or_word, path)) for path in paths}

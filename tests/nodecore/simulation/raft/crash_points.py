"""Chooses the points at which members crash, with a bias toward code paths that rarely run.

Uniformly random crashes would nearly all hit heartbeats and ordinary appends. Instead, each step of a member
is classified by its event, the types of its effects and any new configuration. The probability of a fault is
inversely proportional to how often that class has occurred in the run, so no class is singled out by name.
"""

import random
from collections import Counter
from collections.abc import Hashable
from dataclasses import dataclass
from enum import Enum, auto

MAX_FILE_OPERATIONS = 10
"""No effect, and no recovery of a data directory, takes many more file operations than this."""


class FaultKind(Enum):
    KILL = auto()
    POWER_LOSS = auto()
    FAILED_SYNC = auto()


@dataclass(frozen=True, slots=True)
class PlannedFault:
    """A fault that strikes during the next effect, or right after it if it has too few file operations."""

    kind: FaultKind
    after_operations: int
    """The number of file operations that still succeed. With 0, a crash comes before the effect."""


class CrashPlanner:
    """Injects a fault into the n-th step of each class with probability `rate / n`."""

    def __init__(self, rng: random.Random, rate: float) -> None:
        self._rng = rng
        self._rate = rate
        self._occurrences: Counter[Hashable] = Counter()

    def plan(self, step_class: Hashable) -> PlannedFault | None:
        self._occurrences[step_class] += 1
        if self._rng.random() * self._occurrences[step_class] >= self._rate:
            return None
        kind = self._rng.choice(tuple(FaultKind))
        is_between_effects = self._rng.random() < 0.5
        return PlannedFault(kind, 0 if is_between_effects else self._rng.randint(1, MAX_FILE_OPERATIONS))

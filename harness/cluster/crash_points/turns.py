"""The order in which a loop tries instants and their states, and how far it has come."""

from collections import defaultdict, deque
from collections.abc import Sequence
from typing import NamedTuple

from cutheal.execution.clock import monotonic
from cutheal.harness.cluster.crash_points.recorded_steps import Instant
from cutheal.harness.machine.disks.power_states import NAMED_STATES, PowerState
from cutheal.harness.machine.disks.recording.control import Remains

SEEDS = range(1, 5)
"""With time left in a budget, each instant also gets the random states of these seeds."""


class Turn(NamedTuple):
    """An instant, and what the disks keep if they lose power."""

    instant: Instant
    state: PowerState | None


class Turns:
    """The turns that a loop has yet to take.

    Args:
        default: The default set of instants.
        further: The instants that only a budget adds.
        budget_real_s: No turn begins this long after the first.
        power_loss: Whether each instant has several states.
    """

    def __init__(
        self,
        default: Sequence[Instant],
        further: Sequence[Instant],
        budget_real_s: float | None,
        *,
        power_loss: bool,
    ) -> None:
        self._default = list(default)
        self._instants = [*default] if budget_real_s is None else [*default, *further]
        self._budget_real_s = budget_real_s
        self._states = NAMED_STATES if power_loss else (None,)
        self._pending = deque(Turn(instant, state) for instant in self._instants for state in self._states)
        if power_loss and budget_real_s is not None:
            self._pending += (Turn(instant, seed) for seed in SEEDS for instant in self._instants)
        self._taken = 0
        self._began = monotonic()
        self._digests: dict[Instant, set[tuple[str, ...]]] = defaultdict(set)
        """The states that each instant has been tried in. Each has a digest for each node."""
        self._lossless: set[Instant] = set()

    @property
    def total(self) -> int:
        """The number of instants."""
        return len(self._instants)

    @property
    def reached(self) -> int:
        """The number of instants that have had a turn."""
        return len(self._digests)

    @property
    def missed_defaults(self) -> int:
        """The number of instants of the default set that have had no turn."""
        return sum(instant not in self._digests for instant in self._default)

    def put_first(self, instant: Instant) -> None:
        """Before the first turn, move the instant with this time to the front, or add it there."""
        self._default = [instant, *(other for other in self._default if other.time != instant.time)]
        self._instants = [instant, *(other for other in self._instants if other.time != instant.time)]
        others = (turn for turn in self._pending if turn.instant.time != instant.time)
        self._pending = deque([*(Turn(instant, state) for state in self._states), *others])

    def take(self) -> Turn | None:
        """Return the next turn, or None if no turn or no time is left."""
        if not self._taken:
            self._began = monotonic()
        elif self._budget_real_s is not None and monotonic() - self._began > self._budget_real_s:
            return None
        while self._pending:
            self._taken += 1
            if (turn := self._pending.popleft()).instant not in self._lossless:
                return turn
        return None

    def is_new(self, turn: Turn, remains: Sequence[Remains]) -> bool:
        """Note the files of a turn. Return whether they differ from those of its instant's earlier turns."""
        if all(of_node.was_durable for of_node in remains):
            self._lossless.add(turn.instant)  # This saves the restores for its other states.
        digests, earlier = tuple(of_node.digest for of_node in remains), self._digests[turn.instant]
        is_new = digests not in earlier
        earlier.add(digests)
        return is_new

    def describe_progress(self) -> str:
        """Return a phrase such as "crash point 12 of 36, with about 140 s left"."""
        text = f"crash point {self.reached} of {self.total}"
        if self._taken <= len(self._states):
            return text
        spent_real_s = monotonic() - self._began
        left_real_s = spent_real_s / (self._taken - 1) * (len(self._pending) + 1)
        if self._budget_real_s is not None:
            left_real_s = max(0.0, min(left_real_s, self._budget_real_s - spent_real_s))
        return f"{text}, with about {left_real_s:.0f} s left"

"""Searches for a linearization of one object's operations, with the algorithm of Wing and Gong.

The search repeatedly linearizes an operation that no pending one precedes, and backtracks when none is legal.
Five refinements make it fast enough:

1. A configuration (the set of linearized operations plus the model's state) is explored only once, as Lowe
   proposed. The set is stored as a prefix length and a few bits for the operations after the prefix.
2. Legal reads are linearized immediately, because postponing them never helps.
3. Among the candidates, those go first after which the operation that must return soonest is legal. A state
   that is read late is tried late.
4. Indeterminate operations are optional. Configurations that use fewer of them are explored first, and one
   is skipped if the same configuration was reached with a subset of them.
5. Of indeterminate operations that are interchangeable, only the first unused one is tried.

The verdict is no only if every order was tried, and unknown only if the budget ran out first.
"""

from bisect import bisect_left
from collections import defaultdict
from collections.abc import Callable, Hashable, Sequence
from dataclasses import dataclass
from heapq import heappop, heappush
from math import inf
from typing import NamedTuple

from cutheal.harness.checkers.models import Model, State
from cutheal.harness.checkers.operation import Operation, Outcome, end_of
from cutheal.harness.checkers.verdict import Verdict

_STEPS_PER_CLOCK_CHECK = 1024


@dataclass(frozen=True, slots=True)
class OrderStep:
    """An operation in a linearization, and the model's state after it."""

    operation: Operation
    state: State


class _Path(NamedTuple):
    """A linearization as a linked list from the last step to the first, so that paths share prefixes."""

    previous: _Path | None
    operation: Operation
    state: State


class _Configuration(NamedTuple):
    """A node of the search tree."""

    state: State
    prefix: int
    """The index of the first successful operation that is not linearized."""
    bits: int
    """Which successful operations from `prefix` on are linearized. The lowest bit stands for `prefix`."""
    indeterminate_bits: int
    """Which indeterminate operations are linearized."""
    path: _Path | None

    @property
    def linearized(self) -> int:
        """The number of successful operations that are linearized."""
        return self.prefix + self.bits.bit_count()


class LinearizationSearch:
    """The search for one object. Its operations are in invocation order, and none of them failed.

    Indeterminate operations are interchangeable if `effect_of` returns the same for them.
    """

    def __init__(
        self, operations: Sequence[Operation], model: Model, effect_of: Callable[[Operation], Hashable] = id
    ) -> None:
        self._model = model
        self._may_follow = getattr(model, "may_follow", None)
        """An optional method of the model that prunes dead ends. See `TextModel`."""
        self.successful = [operation for operation in operations if operation.outcome is Outcome.OK]
        self._indeterminate = [
            operation
            for operation in operations
            if operation.outcome is Outcome.INFO and not model.is_read(operation)
        ]
        self._interchangeable: dict[Hashable, int] = defaultdict(int)
        """For each effect, the bits of the indeterminate operations that have it."""
        for index, operation in enumerate(self._indeterminate):
            self._interchangeable[effect_of(operation)] |= 1 << index
        self._invoked = [operation.invoked for operation in self.successful]
        self._returned = [end_of(operation) for operation in self.successful]
        self._is_read = [model.is_read(operation) for operation in self.successful]
        self._last_read_of = {read.result: read.invoked for read in self.successful if model.is_read(read)}
        self._visited: dict[tuple[int, int, State], tuple[int, ...]] = {}
        """For each (prefix, bits, state), the sets of indeterminate operations with which it was reached."""
        self._queue: list[tuple[int, int, int, _Configuration]] = []
        self._furthest = _Configuration(model.begin, 0, 0, 0, None)
        self.states = 0
        """The number of configurations reached so far."""

    def run(self, max_states: int, is_out_of_time: Callable[[], bool]) -> Verdict:
        """Search until a linearization is found, all orders are exhausted, or the budget runs out."""
        self._enqueue(self._furthest)
        steps = 0
        while self._queue:
            if self.states > max_states or (steps % _STEPS_PER_CLOCK_CHECK == 0 and is_out_of_time()):
                return Verdict.UNKNOWN
            steps += 1
            current = heappop(self._queue)[-1]
            if current.prefix == len(self.successful):
                return Verdict.YES
            if not self._is_superseded(current):
                self._expand(current)
        return Verdict.NO

    def longest_order(self) -> tuple[OrderStep, ...]:
        """Return the longest partial linearization that was found."""
        steps = []
        path = self._furthest.path
        while path is not None:
            steps.append(OrderStep(path.operation, path.state))
            path = path.previous
        return tuple(reversed(steps))

    def blocked_operations(self) -> list[Operation]:
        """Return the candidates for the next step after `longest_order`, the first to return first."""
        candidates, _ = self._candidates(self._furthest)
        return sorted((self.successful[index] for index in candidates), key=end_of)

    def _expand(self, current: _Configuration) -> None:
        """Enqueue every legal next step. The best goes last, because the newest is explored first."""
        candidates, deadline = self._candidates(current)
        for bits in self._interchangeable.values():
            unused = bits & ~current.indeterminate_bits
            bit = unused & -unused  # The lowest one.
            if unused and (operation := self._indeterminate[bit.bit_length() - 1]).invoked <= deadline:
                is_legal, state = self._model.step(current.state, operation)
                if is_legal and state != current.state:
                    path = _Path(current.path, operation, state)
                    used = current.indeterminate_bits | bit
                    self._enqueue(_Configuration(state, current.prefix, current.bits, used, path))
        for index, state in reversed(self._rank(current.state, candidates)):
            self._enqueue(self._after(current, index, state))

    def _after(self, current: _Configuration, index: int, state: State) -> _Configuration:
        """Return the configuration after one more successful operation."""
        bits = current.bits | 1 << (index - current.prefix)
        trailing_ones = (~bits & (bits + 1)).bit_length() - 1  # These bits move into the prefix.
        path = _Path(current.path, self.successful[index], state)
        return _Configuration(
            state, current.prefix + trailing_ones, bits >> trailing_ones, current.indeterminate_bits, path
        )

    def _enqueue(self, current: _Configuration) -> None:
        """Queue a configuration, ordered by fewest indeterminate operations, progress, and recency."""
        current = self._with_legal_reads(current)
        if self._may_follow and self._is_dead_end(current, self._may_follow):
            return
        key = (current.prefix, current.bits, current.state)
        used = current.indeterminate_bits
        earlier_sets = self._visited.get(key, ())
        if any(earlier & used == earlier for earlier in earlier_sets):
            return
        self._visited[key] = (*earlier_sets, used)
        self.states += 1
        linearized = current.linearized
        if linearized > self._furthest.linearized:
            self._furthest = current
        heappush(self._queue, (used.bit_count(), -linearized, -self.states, current))

    def _with_legal_reads(self, current: _Configuration) -> _Configuration:
        """Linearize reads until none is legal."""
        while True:
            candidates, _ = self._candidates(current)
            reads = [
                index
                for index in candidates
                if self._is_read[index] and self._model.step(current.state, self.successful[index])[0]
            ]
            if not reads:
                return current
            for index in reads:
                current = self._after(current, index, current.state)

    def _is_dead_end(self, current: _Configuration, may_follow: Callable[..., bool]) -> bool:
        """Return whether the read that must return next can no longer become legal."""
        candidates, _ = self._candidates(current)
        reads = [index for index in candidates if self._is_read[index]]
        if not reads:
            return False
        read = min(reads, key=self._returned.__getitem__)
        end = bisect_left(self._invoked, self._returned[read])
        pending_writes = [
            self.successful[index]
            for index in range(current.prefix, end)
            if not current.bits >> (index - current.prefix) & 1 and not self._is_read[index]
        ]
        return not may_follow(current.state, self.successful[read], [*pending_writes, *self._indeterminate])

    def _candidates(self, current: _Configuration) -> tuple[list[int], float]:
        """Return the pending operations that no other pending one precedes, and their earliest return."""
        candidates: list[int] = []
        deadline, bits = inf, current.bits
        for index in range(current.prefix, len(self.successful)):
            if self._invoked[index] > deadline:
                break
            if not bits & 1:
                candidates.append(index)
                deadline = min(deadline, self._returned[index])
            bits >>= 1
        return candidates, deadline

    def _rank(self, state: State, candidates: list[int]) -> list[tuple[int, State]]:
        """Return the legal candidates with the state after each, the most promising first."""
        urgent = min(candidates, key=self._returned.__getitem__)
        ranked = []
        for index in candidates:
            is_legal, next_state = self._model.step(state, self.successful[index])
            if is_legal:
                unblocks_urgent = index == urgent or self._model.step(next_state, self.successful[urgent])[0]
                last_read = self._last_read_of.get(next_state, -1)
                priority = (not unblocks_urgent, last_read, self._returned[index], index)
                ranked.append((priority, index, next_state))
        ranked.sort(key=lambda entry: entry[0])
        return [(index, next_state) for _, index, next_state in ranked]

    def _is_superseded(self, current: _Configuration) -> bool:
        """Return whether it was reached again with a proper subset of its indeterminate operations."""
        used = current.indeterminate_bits
        other_sets = self._visited[current.prefix, current.bits, current.state]
        return any(other != used and other & used == other for other in other_sets)

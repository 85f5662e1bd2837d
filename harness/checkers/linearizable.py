"""Is a history linearizable? Each operation must seem to take effect at one moment between its invocation
and its end, as Herlihy and Wing define it. Objects are judged one by one: a history is linearizable exactly
if the part of each object is.

Invariant: a verdict is on operations whose outcome is known; without any there is nothing to say yes to.
"""

from array import array
from bisect import bisect_left
from collections import defaultdict
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass
from heapq import heappop, heappush
from typing import NamedTuple

from cutheal.harness.checkers.distinct_writes import contradiction
from cutheal.harness.checkers.explain import explained, listed, misfit, on_a_line, told
from cutheal.harness.checkers.models import MapModel, Model, RegisterModel, State
from cutheal.harness.checkers.operation import BadOperation, Operation, Outcome, Value, end_of
from cutheal.harness.checkers.verdict import Verdict
from cutheal.harness.excerpt import counted

# Looks for an order of one object's operations that its model allows.
#
# The search is that of Wing and Gong: take any operation that no other ended before, and go on; where nothing
# fits, go on from another place. What makes it fast enough:
#
# 1. What was reached before (the same operations taken, the same state) is not searched again, as Lowe
#    showed. The set of operations taken is a number and a few bits: all before the number are in it.
# 2. Reads that fit are taken at once: later they could only be in the way.
# 3. Of the operations that may come next, those go first after which the one that has to return soonest
#    fits, and a state that somebody reads late comes late.
# 4. An operation of unknown outcome need not be taken. Places with fewer of them are searched first, and
#    one with more is not if the same was reached with a part of them.
#
# Invariant: the answer is no only if every order was tried, and unknown only if the budget ended before.

_LOOKS = 1024
"""States between two questions whether time is up."""

_NEVER = float("inf")


@dataclass(frozen=True, slots=True)
class OrderStep:
    """One operation in its place in an order that was tried, and the state after it."""

    operation: Operation
    state: State


class _Path(NamedTuple):
    """Steps from the last to the first: places share their beginnings."""

    before: "_Path | None"
    operation: Operation
    state: State


class _Place(NamedTuple):
    """Where the search is: what was taken on the way here."""

    state: State
    low: int
    """All operations of known outcome before this one were taken, it was not."""
    taken: int
    """Bits of those after it that were, the lowest for `low` itself."""
    unknown: int
    """Bits of those of unknown outcome that were."""
    path: _Path | None

    @property
    def done(self) -> int:
        """How many operations of known outcome were taken."""
        return self.low + self.taken.bit_count()


class OrderSearch:
    """Looks for an order of one object's operations, given by their invocation; none of them failed."""

    def __init__(self, operations: Sequence[Operation], model: Model) -> None:
        self._model = model
        self._may_follow = getattr(model, "may_follow", None)
        """Spares the search orders that end nowhere; see `TextModel`."""
        self._known = [one for one in operations if one.outcome is Outcome.OK]
        self._unknown = [one for one in operations if one.outcome is Outcome.INFO and not model.is_read(one)]
        self._invoked = [one.invoked for one in self._known]
        self._returned = [end_of(one) for one in self._known]
        self._is_read = [model.is_read(one) for one in self._known]
        self._read_last = {one.result: one.invoked for one in self._known if model.is_read(one)}
        self._reached: dict[tuple[int, int, State], tuple[int, ...]] = {}
        self._waiting: list[tuple[int, int, int, _Place]] = []
        self._best = _Place(model.begin, 0, 0, 0, None)
        self.states = 0
        """How many were reached."""

    def run(self, states_max: int, is_out_of_time: Callable[[], bool]) -> Verdict:
        """Search until there is an order, all were tried, or the budget is spent."""
        self._add(self._best)
        turns = 0
        while self._waiting:
            turns += 1
            if self.states > states_max or (turns % _LOOKS == 1 and is_out_of_time()):
                return Verdict.UNKNOWN
            place = heappop(self._waiting)[-1]
            if place.low == len(self._known):
                return Verdict.YES
            if not self._has_better(place):
                self._go_on_from(place)
        return Verdict.NO

    def counterexample(self, key: Value) -> "Counterexample":
        """Return the longest part that has an order, and those that cannot come next after it."""
        steps, path = [], self._best.path
        while path is not None:
            steps.append(OrderStep(path.operation, path.state))
            path = path.before
        numbers, _ = self._open(self._best)
        stuck, *tried = sorted((self._known[number] for number in numbers), key=end_of)
        return Counterexample(
            key=key,
            longest=tuple(reversed(steps)),
            begin=self._model.begin,
            stuck=stuck,
            tried=tuple(tried),
            total=len(self._known),
        )

    def _go_on_from(self, place: _Place) -> None:
        """Take each operation that may come next, the most promising to be gone on from first."""
        numbers, bound = self._open(place)
        for number, operation in enumerate(self._unknown):
            if operation.invoked < bound and not place.unknown >> number & 1:
                fits, state = self._model.step(place.state, operation)
                if fits and state != place.state:
                    path = _Path(place.path, operation, state)
                    self._add(_Place(state, place.low, place.taken, place.unknown | 1 << number, path))
        for number, state in reversed(self._by_promise(place.state, numbers)):
            self._add(self._taken(place, number, state))

    def _taken(self, place: _Place, number: int, state: State) -> _Place:
        """Return the place after one more operation of known outcome."""
        low, taken = place.low, place.taken | 1 << (number - place.low)
        gone = (~taken & (taken + 1)).bit_length() - 1  # bits at its end, which are all set
        path = _Path(place.path, self._known[number], state)
        return _Place(state, low + gone, taken >> gone, place.unknown, path)

    def _add(self, place: _Place) -> None:
        """Have it gone on from in its turn: fewest unknown first, then the furthest, then the newest."""
        place = self._with_reads(place)
        if self._may_follow and self._is_dead_end(place, self._may_follow):
            return
        key = (place.low, place.taken, place.state)
        others = self._reached.get(key, ())
        if any(fewer & place.unknown == fewer for fewer in others):
            return
        self._reached[key] = (*others, place.unknown)
        self.states += 1
        done = place.done
        if done > self._best.done:
            self._best = place
        heappush(self._waiting, (place.unknown.bit_count(), -done, -self.states, place))

    def _with_reads(self, place: _Place) -> _Place:
        """Take every read that fits."""
        while True:
            numbers, _ = self._open(place)
            reads = [
                number
                for number in numbers
                if self._is_read[number] and self._model.step(place.state, self._known[number])[0]
            ]
            if not reads:
                return place
            for number in reads:
                place = self._taken(place, number, place.state)

    def _is_dead_end(self, place: _Place, may_follow: Callable[..., bool]) -> bool:
        """Tell whether the read that has to return next cannot fit any more."""
        numbers, _ = self._open(place)
        reads = [number for number in numbers if self._is_read[number]]
        if not reads:
            return False
        read = min(reads, key=self._returned.__getitem__)
        end = bisect_left(self._invoked, self._returned[read])
        between = [
            self._known[number]
            for number in range(place.low, end)
            if not place.taken >> (number - place.low) & 1 and not self._is_read[number]
        ]
        return not may_follow(place.state, self._known[read], [*between, *self._unknown])

    def _open(self, place: _Place) -> tuple[list[int], float]:
        """Return what was not taken and invoked before anything such returned, and when that returned."""
        found: list[int] = []
        bound, taken = _NEVER, place.taken
        for number in range(place.low, len(self._known)):
            if self._invoked[number] > bound:
                break
            if not taken & 1:
                found.append(number)
                bound = min(bound, self._returned[number])
            taken >>= 1
        return found, bound

    def _by_promise(self, state: State, numbers: list[int]) -> list[tuple[int, State]]:
        """Return what fits with the state after it, the most promising first."""
        first = min(numbers, key=self._returned.__getitem__)
        found = []
        for number in numbers:
            fits, after = self._model.step(state, self._known[number])
            if fits:
                helps = number == first or self._model.step(after, self._known[first])[0]
                found.append(
                    (not helps, self._read_last.get(after, -1), self._returned[number], number, after)
                )
        found.sort(key=lambda one: one[:4])
        return [(number, after) for *_, number, after in found]

    def _has_better(self, place: _Place) -> bool:
        """Tell whether the same was reached since with only some of those of unknown outcome."""
        others = self._reached[place.low, place.taken, place.state]
        return any(fewer & place.unknown == fewer != place.unknown for fewer in others)


_REGISTERS = (RegisterModel, MapModel)
"""Whose operations write a value, read it or replace it, whole."""

STATES_MAX = 1_000_000
"""For each key; every one costs some 300 bytes."""

FIRST_LOOK = 20_000
"""States that each key is given at first: one key without an order decides the whole history, and often
another one would take all the time there is. Those left are gone on with only where all others have one."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Counterexample:
    """Why one key's part of a history has no order.

        (found,) = check_linearizable(history.operations, MODELS["map"]).counterexamples
        print(found.key, found.stuck.process)

    Args:
        key: of the object.
        longest: the longest part that has an order, in this order.
        begin: the object's state before them.
        stuck: the operation that cannot come next, though no other may end before it.
        tried: operations open at that moment, which cannot come before it either.
        total: how many operations of known outcome have no order; the key's others have no part in it.

    """

    key: Value
    longest: tuple[OrderStep, ...]
    begin: State
    stuck: Operation
    tried: tuple[Operation, ...]
    total: int

    @property
    def ordered(self) -> int:
        """How many operations of known outcome the longest order has."""
        return sum(step.operation.outcome is Outcome.OK for step in self.longest)

    @property
    def state(self) -> State:
        """The object's state when nothing fits any more."""
        return self.longest[-1].state if self.longest else self.begin


@dataclass(frozen=True, slots=True, kw_only=True)
class Judgement:
    """What was found; as a text it says what has no order.

        require(check_linearizable(history.operations, MODELS["map"]))

    Args:
        verdict: on the whole history; unknown where no outcome is known.
        operations: how many were judged; those that certainly had no effect are not.
        keys: how many objects they were done to.
        states: how many were searched; none where the order follows from the values.
        counterexamples: one for each key without an order.
        undecided: keys for which the budget did not suffice, or that were left when others had decided.

    """

    verdict: Verdict
    operations: int
    keys: int
    states: int
    counterexamples: tuple[Counterexample, ...] = ()
    undecided: tuple[Value, ...] = ()

    def __repr__(self) -> str:
        size = f"{counted(self.operations, 'operation')} on {counted(self.keys, 'key')}"
        said = f"{listed(self.undecided)} not decided; {size}" if self.undecided else size
        return on_a_line(self.verdict, map(misfit, self.counterexamples) if self.counterexamples else [said])

    def __str__(self) -> str:
        return "\n".join(told(self.counterexamples, explained)) or repr(self)


def check_linearizable(
    operations: Iterable[Operation],
    model: Model,
    *,
    states_max: int = STATES_MAX,
    is_out_of_time: Callable[[], bool] = lambda: False,
) -> Judgement:
    """Judge a history against a model, key by key.

    Args:
        operations: in any order; those with the outcome `fail` are left out.
        model: of each object.
        states_max: how many states may be reached for a key before it is undecided.
        is_out_of_time: asked now and then; True ends the search, and what is not decided stays so.

    Raises:
        BadOperation: the model has no such operation; one line says which and what it has.

    """
    history = operations if isinstance(operations, Sequence) else list(operations)
    parts = _by_key(history, model)
    counterexamples: list[Counterexample] = []
    undecided: Sequence[Value] = list(parts)
    states = 0
    for limit in sorted({min(FIRST_LOOK, states_max), states_max}):
        keys, undecided = undecided, []
        for key in keys:
            if is_out_of_time() or (limit > FIRST_LOOK and counterexamples):
                undecided.append(key)
                continue
            part = sorted((history[place] for place in parts[key]), key=lambda one: one.invoked)
            clash = contradiction(part, model.begin) if type(model) in _REGISTERS else None
            if clash == ():
                continue
            # Where some operations are known to have no order, the search only finds what to show of them.
            search = OrderSearch(clash or part, model)
            verdict = search.run(limit, (lambda: False) if clash else is_out_of_time)
            states += search.states
            if clash or verdict is Verdict.NO:
                counterexamples.append(search.counterexample(key))
            elif verdict is Verdict.UNKNOWN:
                undecided.append(key)
    is_judged = not undecided and any(one.outcome is Outcome.OK for one in history)
    return Judgement(
        verdict=Verdict.NO if counterexamples else Verdict.YES if is_judged else Verdict.UNKNOWN,
        operations=sum(map(len, parts.values())),
        keys=len(parts),
        states=states,
        counterexamples=tuple(counterexamples),
        undecided=tuple(undecided),
    )


def _by_key(history: Sequence[Operation], model: Model) -> Mapping[Value, Sequence[int]]:
    """Return where the operations of each key stand: a long history makes them when they are asked for."""
    places: dict[Value, array[int]] = defaultdict(lambda: array("q"))
    for place, operation in enumerate(history):
        objection = model.objection(operation)
        if objection:
            raise BadOperation(f"process {operation.process}: {objection}")
        if operation.outcome is not Outcome.FAIL:
            places[operation.key].append(place)
    return places

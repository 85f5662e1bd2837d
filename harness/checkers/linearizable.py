"""Checks linearizability: each operation must appear to take effect at one point between call and return.

Linearizability is local (Herlihy and Wing, 1990), so each key is checked separately. Registers with unique
values are decided by `distinct_writes`, and everything else by `linearization_search`. A history without any
successful operation gets the verdict unknown.
"""

from array import array
from collections import defaultdict
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass
from operator import attrgetter

from cutheal.harness.checkers.distinct_writes import contradiction
from cutheal.harness.checkers.formatting import (
    abbreviate,
    explain_first,
    format_key,
    format_operation,
    format_values,
    one_line_summary,
)
from cutheal.harness.checkers.grouping import successful
from cutheal.harness.checkers.linearization_search import LinearizationSearch, OrderStep
from cutheal.harness.checkers.models import (
    MODELS,
    MapModel,
    Model,
    RegisterModel,
    State,
    cas_values,
    value_written,
)
from cutheal.harness.checkers.operation import BadOperation, Operation, Outcome, Value
from cutheal.harness.checkers.verdict import Verdict
from cutheal.output.excerpt import pluralize

STATES_MAX = 1_000_000
"""The default limit on search states per key. Each takes about 300 bytes."""

FIRST_PASS_STATES = 20_000
"""The limit for the first pass over all keys. One bad key decides the whole history, while a hard key could
use up all the time. Undecided keys get the full limit only if the first pass found no counterexample."""

EXPLANATION_STATES = 2_000
"""The limit for a search that only adds the context to a known verdict."""

MAX_STEPS_SHOWN = 12

_REGISTER_MODELS = (RegisterModel, MapModel)
"""The models to which `distinct_writes` applies."""

_BUILT_IN_MODELS = frozenset(map(type, MODELS.values()))
"""Unlike a user's model, these look only at the function and the argument of an indeterminate operation."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Counterexample:
    """The evidence that the operations on one key are not linearizable.

    Example:
        (counterexample,) = check_linearizable(history.operations, MODELS["map"]).counterexamples
        print(counterexample.key, counterexample.stuck.process)

    Args:
        key: The affected object.
        longest: The longest partial linearization.
        begin: The initial state.
        stuck: The operation that is illegal after `longest`, although no pending operation returned earlier.
        tried: The operations that are concurrent with it. Linearizing them first does not help.
        total: The number of successful operations involved. The key's other operations are irrelevant.
    """

    key: Value
    longest: tuple[OrderStep, ...]
    begin: State
    stuck: Operation
    tried: tuple[Operation, ...]
    total: int

    @property
    def ordered(self) -> int:
        """The number of successful operations in `longest`."""
        return sum(step.operation.outcome is Outcome.OK for step in self.longest)

    @property
    def state(self) -> State:
        """The state after `longest`, in which `stuck` is illegal."""
        return self.longest[-1].state if self.longest else self.begin


@dataclass(frozen=True, slots=True, kw_only=True)
class LinearizabilityResult:
    """The result of `check_linearizable`. Its `str` explains the counterexamples.

    Example:
        result = check_linearizable(history.operations, MODELS["map"])
        print(result.verdict, result.undecided)

    Args:
        verdict: The verdict on the whole history. It is unknown if no operation succeeded.
        operations: The number of operations checked. Failed operations are not.
        keys: The number of objects.
        states: The number of search states. It is 0 if the values alone determine the order.
        counterexamples: One for each key that is not linearizable.
        undecided: The keys for which the budget ran out, or that were skipped after a counterexample.
    """

    verdict: Verdict
    operations: int
    keys: int
    states: int
    counterexamples: tuple[Counterexample, ...] = ()
    undecided: tuple[Value, ...] = ()

    def __repr__(self) -> str:
        size = f"{pluralize(self.operations, 'operation')} on {pluralize(self.keys, 'key')}"
        if self.counterexamples:
            details = [_summarize(counterexample) for counterexample in self.counterexamples]
        elif self.undecided:
            details = [f"{format_values(self.undecided)} undecided; {size}"]
        else:
            details = [size]
        return one_line_summary(self.verdict, details)

    def __str__(self) -> str:
        return "\n".join(explain_first(self.counterexamples, explain_counterexample)) or repr(self)


def check_linearizable(
    operations: Iterable[Operation],
    model: Model,
    *,
    states_max: int = STATES_MAX,
    is_out_of_time: Callable[[], bool] = lambda: False,
) -> LinearizabilityResult:
    """Check that a history is linearizable with respect to a model.

    Example:
        require(check_linearizable(history.operations, MODELS["register"]))

    Args:
        operations: The history, in any order. Operations with the outcome `fail` are ignored.
        model: The sequential specification of each object.
        states_max: The number of search states after which a key is left undecided.
        is_out_of_time: Called periodically. When it returns True, the remaining keys are left undecided.

    Raises:
        BadOperation: The model does not support one of the operations.
    """
    history = operations if isinstance(operations, Sequence) else list(operations)
    indexes = _indexes_by_key(history, model)
    counterexamples: list[Counterexample] = []
    undecided: Sequence[Value] = list(indexes)
    states = 0
    for limit in sorted({min(FIRST_PASS_STATES, states_max), states_max}):
        keys, undecided = undecided, []
        for key in keys:
            if is_out_of_time() or (limit > FIRST_PASS_STATES and counterexamples):
                undecided.append(key)
                continue
            subhistory = sorted((history[index] for index in indexes[key]), key=attrgetter("invoked"))
            conflict = contradiction(subhistory, model.begin) if type(model) in _REGISTER_MODELS else None
            if conflict == ():
                continue
            if conflict:
                search, key_verdict = _explaining_search(conflict, subhistory, model, limit), Verdict.NO
            else:
                search = _search(subhistory, model)
                key_verdict = search.run(limit, is_out_of_time)
            states += search.states
            if key_verdict is Verdict.NO:
                counterexamples.append(_counterexample(key, model, search))
            elif key_verdict is Verdict.UNKNOWN:
                undecided.append(key)

    if counterexamples:
        verdict = Verdict.NO
    elif not undecided and any(operation.outcome is Outcome.OK for operation in history):
        verdict = Verdict.YES
    else:
        verdict = Verdict.UNKNOWN
    return LinearizabilityResult(
        verdict=verdict,
        operations=sum(map(len, indexes.values())),
        keys=len(indexes),
        states=states,
        counterexamples=tuple(counterexamples),
        undecided=tuple(undecided),
    )


def explain_counterexample(counterexample: Counterexample) -> str:
    """Show the end of the longest linearization, the operation that is illegal there, and its rivals."""
    lines = [
        f"{format_key(counterexample.key)}: no linearization of "
        f"{pluralize(counterexample.total, 'operation')} exists; "
        f"the longest valid order has {counterexample.ordered}:"
    ]
    omitted = len(counterexample.longest) - MAX_STEPS_SHOWN
    if omitted > 0:
        lines.append(f"    ... {omitted} earlier")
    else:
        lines.append(f"    initial state {abbreviate(counterexample.begin)}")
    last_steps = counterexample.longest[-MAX_STEPS_SHOWN:]
    lines += [
        f"    {format_operation(step.operation)}; state {abbreviate(step.state)}" for step in last_steps
    ]
    lines.append(f"  illegal in state {abbreviate(counterexample.state)}:")
    lines.append(f"    {format_operation(counterexample.stuck)}")
    if counterexample.tried:
        lines.append("  placing these concurrent operations before it does not help:")
        lines += [
            f"    {format_operation(operation)}" for operation in counterexample.tried[:MAX_STEPS_SHOWN]
        ]
    return "\n".join(lines)


def _explaining_search(
    conflict: Sequence[Operation], subhistory: Sequence[Operation], model: Model, limit: int
) -> LinearizationSearch:
    """Return a finished search whose counterexample explains why a key is not linearizable.

    A read of null does not show which delete it has seen. So if the search of the whole key is short, its
    order of all operations up to the first anomaly is easier to follow than the conflict alone.
    """
    null_reads = (read for read in successful(subhistory, "read") if read.result is None)
    if any(null_reads) and any(call.f != "read" and value_written(call) is None for call in subhistory):
        search = _search(subhistory, model)
        if search.run(min(limit, EXPLANATION_STATES), lambda: False) is Verdict.NO:
            return search
    search = _search(conflict, model)
    search.run(limit, lambda: False)
    return search


def _search(operations: Sequence[Operation], model: Model) -> LinearizationSearch:
    """Return the search for one key, with the shortcuts that hold for its model."""
    if type(model) not in _BUILT_IN_MODELS:
        return LinearizationSearch(operations, model)
    if type(model) in _REGISTER_MODELS:
        operations = _without_unobserved_writes(operations)
    # The text model appends 1 and 1.0 differently, although they are equal.
    return LinearizationSearch(operations, model, lambda call: (call.f, repr(call.value)))


def _without_unobserved_writes(operations: Sequence[Operation]) -> list[Operation]:
    """Drop the indeterminate writes whose value nothing has read or expected. They need not take effect."""
    observed = {call.result for call in operations if call.f == "read" and call.outcome is Outcome.OK}
    observed |= {cas_values(call)[0] for call in operations if call.f == "cas"}
    return [
        call
        for call in operations
        if call.outcome is Outcome.OK or (call.f != "read" and value_written(call) in observed)
    ]


def _summarize(counterexample: Counterexample) -> str:
    key, stuck = format_key(counterexample.key), format_operation(counterexample.stuck)
    return f"{key}: {stuck} is illegal in state {abbreviate(counterexample.state)}"


def _counterexample(key: Value, model: Model, search: LinearizationSearch) -> Counterexample:
    stuck, *concurrent = search.blocked_operations()
    return Counterexample(
        key=key,
        longest=search.longest_order(),
        begin=model.begin,
        stuck=stuck,
        tried=tuple(concurrent),
        total=len(search.successful),
    )


def _indexes_by_key(history: Sequence[Operation], model: Model) -> Mapping[Value, Sequence[int]]:
    """Validate the history, and return the indexes of each key's operations.

    A long history creates its `Operation` objects on demand, so keeping indexes saves most of the memory.
    """
    indexes: dict[Value, array[int]] = defaultdict(lambda: array("q"))
    for index, operation in enumerate(history):
        if objection := model.objection(operation):
            raise BadOperation(f"process {operation.process}: {objection}")
        if operation.outcome is not Outcome.FAIL:
            indexes[operation.key].append(index)
    return indexes

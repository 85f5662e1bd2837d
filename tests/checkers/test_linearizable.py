"""The linearizability checker, against brute force and on known histories."""

from dataclasses import replace
from itertools import count
from random import Random

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from cutheal.harness.checkers import (
    MODELS,
    BadOperation,
    Operation,
    Outcome,
    Value,
    Verdict,
    check_linearizable,
)
from cutheal.harness.checkers.distinct_writes import contradiction
from cutheal.harness.cli.commands.bench.histories import generate_history
from tests.checkers.histories import cases, is_linearizable_by_brute_force, parse_history

CALLS = {
    "register": "write 0|write 1|cas [0, 1]|cas [1, 0]|cas [null, 1]|read -> null|read -> 0|read -> 1",
    "map": "write 0|write 1|delete|read -> null|read -> 0|read -> 1",
    "queue": "enqueue 0|enqueue 1|dequeue -> null|dequeue -> 0|dequeue -> 1",
    "distinct writes": "write {new}|cas [{seen}, {new}]|read -> {seen}",
    "text": 'put ""|put "a"|append "a"|append "b"|get -> ""|get -> "a"|get -> "ab"|get -> "aa"',
}


@st.composite
def histories(draw: st.DrawFn, model: str) -> list[Operation]:
    """Generate up to six operations with arbitrary values and times. Some are indeterminate."""
    number = draw(st.integers(1, 6))
    positions = draw(st.permutations(range(2 * number)))
    generated = []
    for new, ends in enumerate(zip(positions[::2], positions[1::2], strict=True), start=1):
        call = draw(st.sampled_from(CALLS[model].split("|")))
        call = call.format(new=new, seen=draw(st.sampled_from(["null", 1, 2, 3])))
        is_known = draw(st.integers(0, 4)) > 0
        generated.append(f"p{ends[0]} {call} {min(ends)}-{max(ends) if is_known else ''}")
    return parse_history("; ".join(generated))


@pytest.mark.parametrize("model", sorted(MODELS))
@settings(max_examples=60, deadline=None, derandomize=True, suppress_health_check=[HealthCheck.too_slow])
@given(data=st.data())
def test_verdicts_and_counterexamples_agree_with_brute_force(model: str, data: st.DataObject) -> None:
    generated = data.draw(histories(model))
    result = check_linearizable(generated, MODELS[model])
    if all(operation.outcome is Outcome.INFO for operation in generated):
        assert result.verdict is Verdict.UNKNOWN
        return
    assert (result.verdict is Verdict.YES) == is_linearizable_by_brute_force(generated, MODELS[model])
    assert bool(result.counterexamples) == (result.verdict is Verdict.NO)
    for evidence in result.counterexamples:
        order = [step.operation for step in evidence.longest]
        assert evidence.stuck.outcome is Outcome.OK
        assert evidence.stuck not in order
        assert is_linearizable_by_brute_force(
            [operation for operation in order if operation.returned], MODELS[model]
        ) or any(operation.outcome is Outcome.INFO for operation in order)


@settings(max_examples=150, deadline=None, derandomize=True, suppress_health_check=[HealthCheck.too_slow])
@given(histories("distinct writes"))
def test_unique_writes_are_decided_without_a_search(generated: list[Operation]) -> None:
    """The operations that are returned must be non-linearizable on their own."""
    evidence = contradiction(generated, None)
    assert evidence is not None
    assert (evidence == ()) == is_linearizable_by_brute_force(generated, MODELS["register"])
    assert evidence == () or not is_linearizable_by_brute_force(evidence, MODELS["register"])


def test_an_observed_value_written_twice_needs_the_search() -> None:
    operations = parse_history("A write 1 0-1; B write 1 2-3; C read -> 1 4-5")
    assert contradiction(operations, None) is None
    assert contradiction(operations[:2], None) == ()


H3 = "A enqueue x 0-1; A dequeue -> x 2-5; B dequeue -> x 3-4"


@cases(f"""
register
  yes A write 1 0-3; B read -> 1 1-2                        # a read sees a write that has not returned
  yes A write 1 0-3; B read -> null 1-2                     # a concurrent read sees the old value
  yes A write 1 0-; B read -> null 1-2; B read -> 1 3-4     # an unknown write takes effect long afterwards
  yes A write 1 0-; B read -> null 1-2                      # or it never does
  yes A read 0-; B write 1 1-2                              # a read of unknown outcome says nothing
  yes A cas [null, 1] 0-3; B cas [1, 2] 1-; C read -> 2 4-5 # one of two compare-and-sets is indeterminate
  2   A write 1 0-1; A write 2 2-3; B read -> 1 4-5         # a stale read
  2   A write 1 0-5; B read -> 1 1-2; B read -> null 3-4    # concurrent reads see a write come and go
  1   A write 1 0-1; B read -> null 2-3                     # an acknowledged write is gone
  1   A cas [null, 1] 0-2; B cas [null, 2] 1-3              # two compare-and-sets both won
  0   B read -> 1 0-1; A write 1 2-                         # a write is seen before it was even begun
map
  yes A write 1 0-3; B delete 1-2; A read -> null 4-5       # a concurrent delete may come last
  yes A write 1 0-; B read -> 1 1-2                         # an indeterminate write is seen
  0   A write 1 0-!; B read -> 1 1-2                        # a failed write is seen
  0   A read -> 7 0-1                                       # a value that was never written
  2   A write 1 0-1; A delete 2-3; B read -> 1 4-5          # what was deleted comes back
queue
  yes A enqueue x 0-3; B enqueue y 1-2; B dequeue -> x 4-5; A dequeue -> y 6-7 # H1 of Herlihy and Wing
  2   A enqueue x 0-1; B enqueue y 2-3; A dequeue -> y 4-5  # H2: the second enqueued is dequeued first
  2   {H3}                                                  # H3: one value is dequeued twice
""")
def test_known_histories_get_their_verdict_and_longest_order(
    checker: str, verdict: str, history: str
) -> None:
    """A number in the table means "not linearizable", and is the length of the longest valid order."""
    result = check_linearizable(parse_history(history), MODELS[checker])
    assert result.verdict is (Verdict.YES if verdict == "yes" else Verdict.NO)
    assert [str(len(evidence.longest)) for evidence in result.counterexamples] == [verdict] * (
        verdict != "yes"
    )


def test_the_time_limit_is_checked_even_when_the_queue_is_short() -> None:
    """This search has thousands of states, but only about a hundred are queued at a time."""
    clock_checks = count()
    puts = [f"p{value} enqueue {value} {value}-{100 + value}" for value in range(12)]
    takes = [f"c dequeue -> {index * 5 % 12} {200 + 2 * index}-{201 + 2 * index}" for index in range(11)]
    operations = parse_history("; ".join([*puts, *takes, "c dequeue -> 99 222-223"]))
    check_linearizable(
        operations, MODELS["queue"], states_max=8000, is_out_of_time=lambda: next(clock_checks) < 0
    )
    assert next(clock_checks) >= 7


def hard() -> list[Operation]:
    """Return ten concurrent enqueues and an impossible dequeue, which make the search try every order."""
    puts = [f"p{value} enqueue {value} {value}-{100 + value}" for value in range(10)]
    return parse_history("; ".join([*puts, "r dequeue -> nobodys 50-99"]), key="hard")


def test_an_exhausted_budget_gives_unknown_and_never_no() -> None:
    for budget in ({"states_max": 100}, {"is_out_of_time": lambda: True}):
        result = check_linearizable(hard(), MODELS["queue"], **budget)  # type: ignore[arg-type]
        assert (result.verdict, result.undecided) == (Verdict.UNKNOWN, ("hard",))


def test_a_counterexample_on_one_key_outweighs_an_undecided_key() -> None:
    result = check_linearizable([*hard(), *parse_history(H3, key="bad")], MODELS["queue"], states_max=100)
    assert (result.verdict, result.keys, result.operations) == (Verdict.NO, 2, 14)
    assert ([evidence.key for evidence in result.counterexamples], result.undecided) == (["bad"], ("hard",))


def test_forty_indeterminate_writes_need_few_states() -> None:
    unknown = [f"p{value} write {value} {value}-" for value in range(40)]
    reads = [f"r read -> {value} {200 + 2 * value}-{201 + 2 * value}" for value in range(0, 40, 5)]
    operations = parse_history("; ".join([*unknown, *reads, "r read -> 0 500-501"]))
    assert check_linearizable(operations[:-1], MODELS["register"]).verdict is Verdict.YES
    assert check_linearizable(operations, MODELS["register"], states_max=5_000).verdict is Verdict.NO


def test_one_wrong_read_among_thousands_of_operations_is_found() -> None:
    operations = list(generate_history(Random(5), 2_000, keys=20, clients=20))
    assert check_linearizable(operations, MODELS["register"]).verdict is Verdict.YES
    last = max(
        (operation for operation in operations if operation.f == "read"),
        key=lambda operation: operation.invoked,
    )
    wrong = [replace(operation, result=-1) if operation is last else operation for operation in operations]
    result = check_linearizable(wrong, MODELS["register"])
    assert [evidence.stuck.result for evidence in result.counterexamples] == [-1]


@pytest.mark.parametrize("lie", [None, -1])
def test_ten_thousand_unique_operations_on_one_key_need_no_search(lie: int | None) -> None:
    operations = list(generate_history(Random(5), 10_000, keys=1, clients=50))
    if lie:
        operations += parse_history(f"liar read -> {lie} 1000000-1000001", key="k0")
    result = check_linearizable(operations, MODELS["register"], states_max=100)
    assert result.verdict is (Verdict.NO if lie else Verdict.YES)


@pytest.mark.parametrize(("model", "history"), [("map", "A increment 1 0-1"), ("register", "A cas 5 0-1")])
def test_an_operation_that_the_model_does_not_support_is_rejected(model: str, history: str) -> None:
    with pytest.raises(BadOperation):
        check_linearizable(parse_history(history), MODELS[model])


class Counter:
    """A custom model: a counter whose `add` returns the new total."""

    begin = 0

    def step(self, state: Value, operation: Operation) -> tuple[bool, Value]:
        after = state + operation.value  # type: ignore[operator]
        return operation.outcome is Outcome.INFO or operation.result == after, after

    def is_read(self, operation: Operation) -> bool:
        return operation.value == 0

    def objection(self, operation: Operation) -> str:
        return "" if operation.f == "add" else f"a counter cannot {operation.f}"


def test_a_custom_model_works_without_registration() -> None:
    adds = parse_history("A add 1 -> 1 0-1; A add 1 -> 2 2-3; B add 1 -> 2 4-5", key=None)
    assert check_linearizable(adds[:2], Counter()).verdict is Verdict.YES
    assert check_linearizable(adds, Counter()).verdict is Verdict.NO

"""Each shortcut of the linearizability checker gives the verdict of the plain search."""

import os
from dataclasses import replace
from random import Random

import pytest

from cutheal.harness.checkers import (
    MODELS,
    MapModel,
    Model,
    Operation,
    Outcome,
    RegisterModel,
    Value,
    Verdict,
    check_linearizable,
)
from cutheal.harness.checkers.distinct_writes import contradiction
from cutheal.harness.checkers.linearization_search import LinearizationSearch
from cutheal.harness.cli.commands.bench.histories import generate_history
from tests.checkers.histories import is_linearizable_by_brute_force, parse_history

EXAMPLES = int(os.environ.get("SHORTCUT_EXAMPLES", "1000"))


def plain_search_accepts(operations: list[Operation], model: Model) -> bool:
    search = LinearizationSearch(sorted(operations, key=lambda operation: operation.invoked), model)
    verdict = search.run(10**6, lambda: False)
    assert verdict is not Verdict.UNKNOWN
    return verdict is Verdict.YES


def nearly_valid_history(
    random: Random, functions: list[str], begin: Value, *, values: int = 0, length: int = 18
) -> list[Operation]:
    """Run operations on a register, and falsify some reads. Positions may be equal, which means concurrent.

    Arbitrary results would nearly always be illegal for a simple reason. Without `values`, all are unique.
    """
    state, states, operations = begin, [None, begin], []
    spread, lies, timeouts = random.choice([2, 5, 12]), random.choice([0.1, 0.3]), random.choice([0.1, 0.4])
    for number in range(1, random.randint(2, length)):
        f, new = random.choice(functions), random.randrange(values) if values else number
        value = {"write": new, "cas": (state, new)}.get(f)
        result = random.choice([None, *states[-3:]]) if random.random() < lies else state
        is_known = random.random() > timeouts
        if f != "read" and (is_known or random.random() < 0.5):
            state = None if f == "delete" else new
            states.append(state)
        point = 20 + 3 * number
        operations.append(
            Operation(
                process=str(number),
                f=f,
                key="k",
                value=value,
                result=result if f == "read" and is_known else None,
                outcome=Outcome.OK if is_known else Outcome.INFO,
                invoked=point - random.randrange(spread),
                returned=point + random.randrange(spread) if is_known else None,
            )
        )
    return sorted(operations, key=lambda operation: operation.invoked)


@pytest.mark.parametrize("model", [MapModel(), MapModel(begin=0), RegisterModel(begin=0)], ids=repr)
def test_unique_writes_and_deletes_get_the_verdict_of_the_plain_search(
    model: MapModel | RegisterModel,
) -> None:
    functions = ["read", "read", "read", "write", "write", "delete"] + ["cas"] * (
        type(model) is RegisterModel
    )
    verdicts = set()
    for seed in range(EXAMPLES):
        operations = nearly_valid_history(Random(seed), functions, model.begin)
        evidence = contradiction(operations, model.begin)
        if evidence is None:
            assert any(call.f == "cas" and call.value[0] is None for call in operations), seed  # type: ignore[index]
            continue
        assert (evidence == ()) == plain_search_accepts(operations, model), seed
        verdicts.add(evidence == ())
        if evidence:
            assert not plain_search_accepts(list(evidence), model), seed
            # Evidence that only a missing delete makes illegal would mislead its reader.
            other_deletes = [call for call in operations if call.f == "delete" and call not in evidence]
            assert not plain_search_accepts([*evidence, *other_deletes], model), seed
    assert verdicts == {True, False}


@pytest.mark.parametrize(("name", "function"), [("map", "delete"), ("register", "cas")])
def test_repeated_values_get_the_verdict_of_the_plain_search(name: str, function: str) -> None:
    """The search drops unobserved writes, and tries only one of several equal ones."""
    for seed in range(EXAMPLES):
        operations = nearly_valid_history(Random(seed), ["read", "read", "write", function], None, values=3)
        verdict = check_linearizable(operations, MODELS[name]).verdict
        assert (verdict is not Verdict.NO) == plain_search_accepts(operations, MODELS[name]), seed


def test_an_indeterminate_write_is_concurrent_with_a_read_that_returns_at_its_position() -> None:
    operations = parse_history("A read -> 1 0-1; B write 1 1-")
    assert is_linearizable_by_brute_force(operations, MapModel())
    assert plain_search_accepts(operations, MapModel())


def test_the_evidence_has_the_value_that_keeps_a_concurrent_delete_from_explaining_a_read() -> None:
    operations = parse_history(
        "A write 1 0-1; B read -> null 2-7; A write 2 3-4; C delete 5-; A read -> 2 8-9"
    )
    evidence = contradiction(operations, None)
    assert evidence
    assert [call.invoked for call in evidence] == [0, 2, 3, 8]


def test_a_long_history_with_deletes_and_timeouts_needs_no_search() -> None:
    operations = list(generate_history(Random(5), 5_000, keys=1, clients=8, model="map"))
    result = check_linearizable(operations, MapModel())
    assert (result.verdict, result.states) == (Verdict.YES, 0)


@pytest.mark.parametrize(("deletes", "verdict"), [(40, Verdict.YES), (39, Verdict.NO)])
@pytest.mark.parametrize("values", [2, 40])
def test_each_indeterminate_delete_explains_one_lost_value(
    deletes: int, verdict: Verdict, values: int
) -> None:
    calls = [f"d{number} delete {number}-" for number in range(deletes)]
    calls += [f"u{number} write unread{number} {50 + number}-" for number in range(40)]
    for number, at in enumerate(range(100, 500, 10)):
        value = number % values
        calls += [f"w write {value} {at}-{at + 1}", f"r read -> {value} {at + 2}-{at + 3}"]
        calls.append(f"r read -> null {at + 4}-{at + 5}")
    result = check_linearizable(parse_history("; ".join(calls)), MapModel(), states_max=5_000)
    assert result.verdict is verdict
    assert [evidence.stuck.invoked for evidence in result.counterexamples] == [494] * (verdict is Verdict.NO)


def test_a_violation_at_the_end_of_a_long_history_is_shown_with_only_its_causes() -> None:
    operations = list(generate_history(Random(5), 5_000, keys=1, clients=8, model="map"))
    lie = "A write -1 20000-20001; A delete 20002-20003; A read -> -1 20004-20005"
    result = check_linearizable([*operations, *parse_history(lie, key="k0")], MapModel())
    assert [(evidence.total, evidence.stuck.invoked) for evidence in result.counterexamples] == [(3, 20004)]


class LastWriter(RegisterModel):
    """A user's model, in which equal writes of two processes have different effects."""

    def changed(self, _state: Value, operation: Operation) -> tuple[bool, Value]:
        return True, operation.process


def test_the_indeterminate_operations_of_a_custom_model_are_all_tried() -> None:
    operations = parse_history("A write 1 0-; B write 1 1-; C read -> B 2-3; C read -> A 4-5")
    assert check_linearizable(operations, LastWriter()).verdict is Verdict.YES
    operations[1] = replace(operations[1], process="A")
    assert check_linearizable(operations, LastWriter()).verdict is Verdict.NO

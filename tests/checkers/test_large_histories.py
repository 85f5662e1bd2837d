"""The work and the memory of a checker grow no faster than its history."""

import sys
import tracemalloc
from collections.abc import Iterator
from dataclasses import replace
from itertools import count
from pathlib import Path
from random import Random
from typing import Any

import pytest

from cutheal.harness.checkers import Operation, Outcome, Verdict, check_availability
from cutheal.harness.checkers.history import FaultSpan, History
from cutheal.harness.checkers.history.reader import read_history
from cutheal.harness.checkers.model_registry import check_history
from cutheal.harness.cli.commands.bench.histories import generate_transactions, write_history
from tests.checkers.histories import parse_history


def request(number: int, node: str, outcome: Outcome = Outcome.OK) -> Operation:
    return Operation(process="1", f="read", outcome=outcome, invoked=number, invoked_ns=number, node=node)


class CountedOperations(tuple[Operation, ...]):  # noqa: SLOT001 - it has a counter
    passes = 0

    def __iter__(self) -> Iterator[Operation]:
        self.passes += 1
        return super().__iter__()


def test_availability_does_not_read_the_history_again_for_each_fault() -> None:
    operations = CountedOperations(request(number, "s1") for number in range(100))
    faults = tuple(FaultSpan(description="pause", since_ns=at, until_ns=at + 2) for at in range(0, 100, 2))
    result = check_history("availability", History(operations=operations, faults=faults))
    assert result.verdict is Verdict.YES
    assert operations.passes <= 2


def test_availability_counts_the_requests_that_a_plain_filter_finds() -> None:
    for seed in range(200):
        random = Random(seed)
        operations = [request(at, random.choice("abc"), random.choice(list(Outcome))) for at in range(30)]
        since_ns, until_ns = random.randrange(15), random.choice([None, 10, 20])
        sent = [call for call in operations[since_ns:until_ns] if call.node != "c"]
        failed = [call for call in sent if call.outcome is not Outcome.OK]
        random.shuffle(operations)
        result = check_availability(operations, [{"a", "b"}], since_ns=since_ns, until_ns=until_ns)
        assert result.checked == len(sent)
        assert result.figures == ({"a, b": 1 - len(failed) / len(sent)} if sent else {})
        assert [list(finding.operations) for finding in result.findings] == ([failed[:3]] if failed else [])


def test_transactions_need_at_most_four_times_their_file_in_memory(tmp_path: Path) -> None:
    path = tmp_path / "history.jsonl"
    write_history(path, generate_transactions(Random(1), 2_000, clients=8))
    tracemalloc.start()
    try:
        verdict = check_history("serializable", read_history(path)).verdict
        _, peak = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert verdict is Verdict.YES
    assert peak < 4 * path.stat().st_size


def lines_run(model: str, operations: list[Operation]) -> int:
    """Return how many lines of Python a check executes."""
    lines = count()

    def trace(*_: object) -> Any:
        next(lines)
        return trace

    other_trace = sys.gettrace()
    sys.settrace(trace)
    try:
        check_history(model, History(operations=operations))
    finally:
        sys.settrace(other_trace)
    return next(lines)


@pytest.mark.parametrize("model", ["map", "acknowledged", "deletes", "eventual", "sessions", "staleness"])
def test_ten_times_the_operations_on_one_key_take_about_ten_times_the_work(model: str) -> None:
    def rounds(total: int) -> list[Operation]:
        calls = []
        for number in range(total):
            value = number % 2 if model == "deletes" else number
            calls += [f"A write {value}", f"A read -> {value}", "B delete", "A read"]
        *earlier, last = parse_history(
            "; ".join(f"{call} {2 * at}-{2 * at + 1}" for at, call in enumerate(calls))
        )
        return [*earlier, replace(last, process="last-1")]

    assert lines_run(model, rounds(300)) < 13 * lines_run(model, rounds(30))

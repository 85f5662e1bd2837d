"""The work and the memory of a checker grow no faster than its history."""

import tracemalloc
from collections.abc import Iterator
from pathlib import Path
from random import Random

from cutheal.harness.checkers import Operation, Outcome, Verdict, check_availability
from cutheal.harness.checkers.history import FaultSpan, History
from cutheal.harness.checkers.history.reader import read_history
from cutheal.harness.checkers.model_registry import check_history
from cutheal.harness.cli.commands.bench.histories import generate_transactions, write_history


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

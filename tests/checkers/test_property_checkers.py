"""The checkers for sets, queues, counters, locks and the like, on valid, invalid and inconclusive
histories.
"""

import re
from collections.abc import Callable, Sequence
from dataclasses import replace
from random import Random

import pytest

from cutheal import (
    MODELS,
    Inconclusive,
    Model,
    Operation,
    check_acknowledged,
    check_linearizable,
    check_queue,
    check_set,
    require,
)
from cutheal.harness import checkers
from cutheal.harness.checkers import (
    BadOperation,
    Conclusion,
    Outcome,
    Verdict,
    check_availability,
    check_counter,
    check_deletes,
    check_one_holder,
    check_sessions,
    check_staleness,
)
from cutheal.harness.checkers.acknowledged import explain_lost_write
from cutheal.harness.checkers.operation import Value
from tests.checkers.histories import NS, cases, is_linearizable_by_brute_force, parse_history

YES, NO, UNKNOWN = Verdict.YES, Verdict.NO, Verdict.UNKNOWN
CHECKED_FUNCTIONS = {
    "check_set": "add",
    "check_queue": "dequeue",
    "check_unique_ids": "generate",
    "check_one_holder": "acquire",
    "check_fencing": "acquire use",
}
"""The functions that a verdict rests on, for checkers where that is not "read"."""


@cases("""
check_set
  yes      A add 1 0-1; B add 2 0-; A read -> [1] 2-3                   # has what was added
  yes      A add 1 0-1; B add 2 0-; A read -> [1, 2] 2-3                # has an indeterminate add
  no       A add 1 0-1; A read -> [] 2-3                                # lost an add
  no       A add 1 0-1; A read -> [1, 9] 2-3                            # has an unexpected element
  no       A add 1 0-1; A read -> [1, 1] 2-3                            # has a duplicate
  unknown  A add 1 0-1                                                  # no read
  unknown  A add 1 0-2; B read -> [] 1-3                                # no read after the add
check_queue
  yes      A enqueue 1 0-1; A enqueue 2 2-3; A dequeue -> 2 4-5; A dequeue -> 1 6-7  # in any order
  no       A enqueue 1 0-1; A dequeue -> 1 2-3; B dequeue -> 1 4-5      # duplicate delivery
  no       A enqueue 1 0-1; B dequeue -> null 4-5                       # was empty too early
  no       B dequeue -> 7 4-5                                           # unexpected element
  unknown  A enqueue 1 0-1; C dequeue 2-; B dequeue -> null 4-5         # indeterminate dequeue
  unknown  A enqueue 1 0-1; A enqueue 2 2-3; A dequeue -> 1 4-5         # not drained
check_unique_ids
  yes      A generate -> 1 0-1; B generate -> 2 0-1                     # are unique
  no       A generate -> 1 0-1; B generate -> 1 2-3                     # duplicate
  unknown  A generate 0-                                                # none generated
check_counter
  yes      A add 5 0-1; B add -2 2-9; C add 3 0-; D read -> 3 3-4; D read -> 8 5-6  # concurrent adds
  no       A add 5 0-1; D read -> 4 3-4                                 # lost an add
  yes      D read -> null 0-1; A add 5 2-3                              # null before any add
  no       A add 5 0-1; B add -2 0-1; D read -> 4 3-4                   # counts too much
  unknown  A add 5 0-1                                                  # no read
check_one_holder
  yes      A acquire 0-1; A release 2-5; B acquire 1-3; B release 6-7   # handed over
  yes      A acquire 0-1; A release 3-4; B acquire 2-3; B release 5-6   # during a release
  no       A acquire 0-1; B acquire 2-3; A release 4-5; B release 6-7   # two at once
  no       A acquire 0-1; B acquire 2-3; B release 4-5; C acquire 6-7; A release 8-9  # the first of three
  no       A acquire 0-1; A acquire 2-!; B acquire 3-4; A release 5-6; B release 7-8  # a failed retry
  no       A acquire 0-1; B acquire 3-4; A acquire 2-5                  # a second acquire
  yes      A acquire 0-1; B acquire 2-3                                 # a lease may expire
  unknown  A acquire 0-                                                 # never acquired
check_fencing
  yes      A acquire -> 1 0-1; B acquire -> 3 2-5; C acquire -> 2 3-6   # concurrent acquires
  yes      A use 1 7-9; B use 3 8-10; B use 3 11-12                     # concurrent and repeated
  no       A acquire -> 1 0-1; B acquire -> 1 2-3                       # duplicate token
  no       B use 3 2-3; A use 1 4-5                                     # stale token accepted
  no       B use 3 0-1; A use 1 0-2; A use 2 3-4                        # older than the newest, not the last
  unknown  A acquire 0-                                                 # no token granted
check_bank
  yes      A transfer 5 0-1; B read -> {"a": 100, "b": 0} 2-3           # constant total
  no       B read -> {"a": 60, "b": 40} 0-1; B read -> {"a": 60, "b": 30} 2-3  # money was lost
  no       B read -> {"a": -1, "b": 101} 0-1                            # overdrawn
  unknown  A transfer 5 0-1                                             # no read
check_sessions
  yes      A write 1 0-1; B write 2 2-3; C write 3 2-9; A read -> 3 4-5; A read -> 2 6-7  # in either order
  no       A write 1 0-1; B write 2 2-3; B read -> 1 4-5                # does not see its own write
  no       A write 1 0-9; B write 2 0-9; C read -> 1 0-1; C read -> 2 2-3; C read -> 1 4-5  # not monotonic
  yes      A write 1 0-1; B delete 2-9; C read -> null 0-1; C read -> 1 2-3; C read -> null 4-5  # deleted
  yes      A write 1 0-1; A read -> 1 2-3                               # sees its own write
  unknown  A write 1 0-1; B read -> null 2-3                            # every client read once
check_deletes
  yes      A write 1 0-1; A delete 2-3; B read -> null 4-5; B read -> null 6-7  # stays deleted
  no       A write 1 0-1; A delete 2-3; B read -> null 4-5; B read -> 1 6-7     # resurrected
  yes      A write 1 0-1; A delete 2-3; B read -> null 4-5; C write 1 4-; B read -> 1 6-7  # written again
  unknown  A write 1 0-1; B read -> 1 2-3                               # nothing was deleted
  unknown  A write 1 0-1; A delete 2-3; B read -> 1 4-5; B read -> 1 6-7  # delete never observed
check_staleness
  yes      B read -> null 0-1; A write 1 2-3; A write 2 4-7; B read -> 1 5-6; B read -> 2 8-9  # the newest
  no       A write 1 0-1; A write 2 2-3; B read -> 1 4-5                # an overwritten value
  no       A write 1 0-1; B read -> null 4-5                            # nothing after a write
  no       A write 1 0-1; B read -> 7 2-3                               # a value never written
  unknown  A write 1 0-1                                                # nothing was read
""")
def test_each_checker_gives_the_expected_verdict_in_any_input_order(
    checker: str, verdict: str, history: str
) -> None:
    operations = parse_history(history)
    evidence = [
        operation
        for operation in operations
        if operation.outcome is Outcome.OK and operation.f in CHECKED_FUNCTIONS.get(checker, "read")
    ]
    for order in (operations, operations[::-1]):
        result = getattr(checkers, checker)(order)
        assert str(result.verdict) == verdict, result
        assert result.checked <= len(evidence)
        assert bool(result.findings) == (verdict == "no")
        assert bool(result.open) == (verdict == "unknown")
        assert all(
            {*finding.operations} <= {*operations} and finding.operations for finding in result.findings
        )


@cases("""
acknowledged
  yes      A write 1 0-1; C read -> 1 8-9                        # still there
  no       A write 1 0-1; C read -> null 8-9                     # gone
  no       A write 1 0-1; C read -> 7 8-9                        # a value never written
  yes      A write 1 0-1; A write 2 2-3; C read -> 2 8-9         # the newest
  no       A write 1 0-1; A write 2 2-3; C read -> 1 8-9         # an overwritten value
  yes      A write 1 0-1; B write 2 0-3; C read -> 1 8-9         # the first of two concurrent writes
  yes      A write 1 0-1; B write 2 0-3; C read -> 2 8-9         # the second of them
  yes      A write 1 0-1; B write 2 2-; C read -> 1 8-9          # indeterminate write absent
  yes      A write 1 0-1; B write 2 2-; C read -> 2 8-9          # indeterminate write present
  no       A write 1 0-1; B write 2 2-!; C read -> 2 8-9         # failed write present
  yes      A write 1 0-1; A delete 2-3; C read -> null 8-9       # deleted
  no       A write 1 0-1; A delete 2-3; C read -> 1 8-9          # deleted value present
  yes      A write 1 0-1; B delete 2-; C read -> null 8-9        # perhaps deleted
  yes      A write 1 0-1; B cas [1, 5] 2-3; C read -> 5 8-9      # compared and set
  unknown  A write 1 0-1                                         # no read
  unknown  A write 1 0-1; C read 8-                              # indeterminate read
""")
def test_the_final_read_of_each_key_decides_whether_a_write_is_lost(
    checker: str, verdict: str, history: str
) -> None:
    result = check_acknowledged(parse_history(history))
    assert (result.verdict, bool(result.lost), bool(result.unread)) == (
        verdict,
        verdict == "no",
        verdict == "unknown",
    )


@pytest.mark.parametrize("history", ["", "C read -> null 8-9", "B write 2 2-; C read -> 2 8-9"])
def test_a_history_without_acknowledged_writes_is_inconclusive(history: str) -> None:
    assert check_acknowledged(parse_history(history)).verdict is UNKNOWN


@pytest.mark.parametrize(
    ("check", "history"),
    [
        (check_set, "A enqueue 1 0-1"),
        (check_set, "A read -> 5 0-1"),
        (check_counter, "A add much 0-1"),
        (check_acknowledged, "A enqueue 1 0-1"),
        (check_acknowledged, "A cas 1 0-1"),
    ],
)
def test_an_unsupported_operation_is_rejected_with_its_process(
    check: Callable[[Sequence[Operation]], object], history: str
) -> None:
    with pytest.raises(BadOperation, match="process A: expected "):
        check(parse_history(history))


def test_a_resurrected_value_is_reported_only_for_the_node_that_showed_the_delete() -> None:
    """A node that never showed the delete is merely stale."""
    operations = parse_history(
        "A write 1 0-1; A delete 2-3; B read -> null 4-5; C read -> 1 6-7; C read -> 1 8-9"
    )
    elsewhere = [*operations[:2], replace(operations[2], node="s1"), replace(operations[3], node="s2")]
    assert check_deletes(elsewhere).findings == ()
    (finding,) = check_deletes([replace(operation, node="s1") for operation in operations]).findings
    assert (finding.kind, finding.operations[-1].node) == ("resurrected", "s1")
    assert [operation.f for operation in finding.operations] == ["write", "delete", "read", "read"]


@pytest.mark.parametrize(
    ("client", "expected"),
    [("A", "written 2 read the older value 1"), ("B", "read 2 read the older value 1")],
)
def test_a_session_violation_names_the_value_that_the_client_knew(client: str, expected: str) -> None:
    operations = parse_history(
        f"A write 1 0-1; A write 2 2-3; {client} read -> 2 4-5; {client} read -> 1 6-7"
    )
    (finding,) = check_sessions(
        [operation for operation in operations if client == "B" or operation.result != 2]
    ).findings
    assert expected in finding.what


def test_staleness_is_measured_from_the_newer_write_and_the_bound_is_inclusive() -> None:
    operations = parse_history("A write 1 0-1; A write 2 2-3; B read -> 1 8-9")
    result = check_staleness(operations, at_most_real_s=5)
    assert (result.verdict, result.figures) == (YES, {"worst_real_s": 5.0})
    assert check_staleness(operations, at_most_real_s=4.9).verdict is NO


def test_availability_is_measured_per_side_within_the_period() -> None:
    operations = parse_history("; ".join(f"A read -> 1 {index}-{index + 1}" for index in range(0, 20, 2)))
    operations = [replace(operation, node=f"s{1 + index % 2}") for index, operation in enumerate(operations)]
    operations[5] = replace(operations[5], outcome=Outcome.FAIL)
    during = {"since_ns": 4 * NS, "until_ns": 16 * NS}
    result = check_availability(operations, [{"s1"}, {"s2"}], **during, at_least=0.9)
    assert result.verdict is NO
    assert result.figures == {"s1": 1.0, "s2": pytest.approx(2 / 3)}
    assert [finding.operations for finding in result.findings] == [(operations[5],)]
    assert check_availability(operations, [{"s1"}, {"s2"}], **during, at_least=0.5).verdict is YES
    assert check_availability(operations, [{"s1"}, {"s3"}], **during).verdict is UNKNOWN


# ---- against brute force ------------------------------------------------------------------------------


class CounterModel:
    """A linearizable counter."""

    begin: Value = 0

    def step(self, state: Value, operation: Operation) -> tuple[bool, Value]:
        if operation.f == "add":
            return True, state + operation.value  # type: ignore[operator]
        return operation.result == state, state

    def is_read(self, operation: Operation) -> bool:
        return operation.f == "read"

    def objection(self, _operation: Operation) -> str:
        return ""


class LockModel(CounterModel):
    """A lock whose state is its holder, or "" if it is free."""

    begin = ""

    def step(self, state: Value, operation: Operation) -> tuple[bool, Value]:
        if operation.f == "acquire":
            return state == "", operation.process
        return state == operation.process, ""


def random_history(random: Random, calls: Sequence[str]) -> list[Operation]:
    """Generate five operations of three clients, with arbitrary results."""
    operations = []
    busy_until = dict.fromkeys("ABC", 0)
    for number in range(5):
        process = random.choice("ABC")
        invoked = busy_until[process] + random.randrange(1, 4) * 20 + number
        busy_until[process] = invoked + random.randrange(1, 30) * 20 + 10  # no two events at once
        operations.append(f"{process} {random.choice(calls)} {invoked}-{busy_until[process]}")
    return parse_history("; ".join(operations))


@pytest.mark.parametrize(
    ("check", "model", "calls"),
    [
        (check_counter, CounterModel(), "add 1|add 2|read -> 1|read -> 2|read -> 3"),
        (check_one_holder, LockModel(), "acquire|release"),
        (check_sessions, MODELS["map"], "write 1|write 2|delete|read -> null|read -> 1|read -> 2"),
    ],
)
def test_no_checker_rejects_a_linearizable_history(
    check: Callable[[Sequence[Operation]], Conclusion], model: Model, calls: str
) -> None:
    random = Random(4)
    seen = dict.fromkeys(Verdict, 0)
    for _ in range(500):
        operations = random_history(random, calls.split("|"))
        verdict = check(operations).verdict
        seen[verdict] += 1
        assert verdict is not NO or not is_linearizable_by_brute_force(operations, model)
    assert min(seen[YES], seen[NO]) > 20, seen


# ---- messages ----

LOST = 777
SHOWN_IN_ASSERTIONS = 240
"""How many characters of an object pytest shows."""


def test_a_result_shows_the_lost_element_before_pytest_truncates_it() -> None:
    there = [value for value in range(1000) if value != LOST]
    adds = "; ".join(f"A add {value} {2 * value}-{2 * value + 1}" for value in range(1000))
    result = check_set(parse_history(f"{adds}; B read -> {there} 3000-3001", key="orders"))
    shown = repr(result)
    assert len(shown) <= SHOWN_IN_ASSERTIONS
    assert shown.index("no: ") < shown.index('"orders"') < shown.index(str(LOST))
    with pytest.raises(AssertionError) as failed:
        require(result)
    first, add, read = str(failed.value).splitlines()
    assert '"orders"' in first
    assert str(LOST) in first
    assert add.strip().startswith(f"add {LOST} (process A")
    assert read.strip().startswith("read -> [0, 1, 2")


def test_linearizability_and_lost_write_results_start_with_the_anomaly() -> None:
    operations = parse_history("A write old 0-1; A write new 2-3; B read -> old 4-5")
    assert repr(check_linearizable(operations, MODELS["map"])).startswith(
        'no: key "k": read -> "old" (process B'
    )
    assert repr(check_acknowledged(operations)).startswith('no: key "k": lost: write "new" (process A')
    for result in (check_linearizable(operations, MODELS["map"]), check_acknowledged(operations)):
        assert len(repr(result)) <= SHOWN_IN_ASSERTIONS
        with pytest.raises(AssertionError, match='"new"'):
            require(result)


@pytest.mark.parametrize(
    ("check", "history", "expected"),
    [
        (check_set, "A add 7 0-!; B read -> [7] 2-3", "failed 7"),
        (check_queue, "A enqueue 7 0-1; A enqueue 8 0-1; B dequeue 2-; C dequeue -> null 4-5", "1 lost 7 8"),
    ],
)
def test_a_finding_says_that_an_add_failed_or_how_many_elements_are_lost(
    check: Callable[[Sequence[Operation]], Conclusion], history: str, expected: str
) -> None:
    operations = parse_history(history)
    (finding,) = check(operations).findings
    assert re.search(expected.replace(" ", ".*"), finding.what)
    assert {*finding.operations} == {
        operation for operation in operations if operation.outcome is not Outcome.INFO
    }


def test_a_large_loss_keeps_the_first_writes_and_the_final_read() -> None:
    operations = parse_history(
        "; ".join(f"A add {number} {number}-{number + 1}" for number in range(20)) + "; B read -> [] 30-31"
    )
    (finding,) = check_set(operations).findings
    assert finding.operations == (*operations[:10], operations[-1])


def test_require_raises_inconclusive_for_an_unknown_verdict() -> None:
    with pytest.raises(Inconclusive, match="1 of the acknowledged"):
        require(check_set(parse_history("A add 1 0-1")))


def test_at_least_once_delivery_accepts_duplicates_but_not_losses() -> None:
    again = "A enqueue 1 0-1; A enqueue 2 2-3; B dequeue -> 1 4-5; B dequeue -> 1 6-7"
    require(result := check_queue(parse_history(f"{again}; B dequeue -> 2 8-9"), may_repeat=True))
    assert result.figures == {"repeated": 1}
    with pytest.raises(AssertionError, match="lost: 2"):
        require(check_queue(parse_history(f"{again}; B dequeue -> null 8-9"), may_repeat=True))


@pytest.mark.parametrize(
    ("history", "expected"),
    [
        (
            "A write 1 0-1; A write 2 2-3; C read -> 1 8-9",
            'key "k": lost: write 2 (process A, events 2-3); the final value is 1, from the older '
            "write 1 (process A, events 0-1); observed by read -> 1 (process C, events 8-9)",
        ),
        ("A write 1 0-1; C read -> 7 8-9", "the final value is 7, which was never written"),
        ("A write 1 0-1; C read -> null 8-9", "the final value is null, as if it had never been written"),
    ],
)
def test_a_lost_write_is_explained_with_the_value_found_instead(history: str, expected: str) -> None:
    (lost,) = check_acknowledged(parse_history(history)).lost
    assert expected in explain_lost_write(lost)

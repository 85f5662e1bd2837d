"""The verdict of a drill, for transcripts that no process has produced."""

from collections import Counter
from dataclasses import replace
from decimal import Decimal
from itertools import count

import pytest
from hypothesis import given
from hypothesis import strategies as st

from cutheal.harness.cluster.drills.calling.failures import failure_of
from cutheal.harness.cluster.drills.calling.numbers import parse_numbers
from cutheal.harness.cluster.drills.verdict.account import is_settled
from cutheal.harness.cluster.drills.verdict.doubts import NO_WRITE_HELD
from cutheal.harness.cluster.drills.verdict.evidence import MAY_BE_REPLICATION, NOT_REPLICATED, SEE_QUEUES
from cutheal.harness.cluster.drills.verdict.judgment import Transcript, has_recovered, judge
from cutheal.harness.cluster.drills.verdict.observations import (
    CallerLog,
    EndedCall,
    Failure,
    Hold,
    Period,
    Snapshot,
    Staged,
    Surroundings,
    WorkLog,
)
from cutheal.harness.cluster.drills.verdict.recovery import Attempt
from cutheal.outcomes.verdicts import Case

# Call n runs from second n to second n + 0.5. The system is down from second 10 to 20, and the limit is 10 s.
KILL = Staged(event="kill", description="a kill", began=10, ended=20, down=Period(10, 20))
ATTEMPT = Attempt("a kill", since=20, steady_since=20, within_real_s=10)
ERROR = Failure("OSError", "raised OSError")
CALLS = range(1, 60)

early_calls = st.sets(st.integers(1, 28))


def caller(failed=(), calls=CALLS, busy_since=None):
    return CallerLog([EndedCall(n, n + 0.5, ERROR if n in failed else None, n) for n in calls], busy_since)


def work(missing=(), twice=(), read_at=60):
    counts = {n: 2 if n in twice else 1 for n in CALLS if n not in missing}
    return WorkLog({n: n + 0.5 for n in counts}, counts, read_at)


def judgment_of(seen, staged=KILL, allowed=()):
    return judge(Transcript(staged, ATTEMPT, seen, seen, Surroundings()), allowed)


@given(st.lists(st.sets(st.integers(10, 59), max_size=4), min_size=1, max_size=3))
def test_it_has_recovered_exactly_if_no_caller_fails_at_or_after_the_limit(failures):
    seen = Snapshot(60, [caller(failed) for failed in failures])
    assert has_recovered(seen, ATTEMPT) is all(n < 29 for failed in failures for n in failed)


@given(st.integers(20, 29), st.integers(0, 9))
def test_fewer_than_ten_successes_leave_the_verdict_open(first, successes):
    seen = Snapshot(first + successes, [caller(range(10, first), range(1, first + successes))])
    assert has_recovered(seen, ATTEMPT) is None


@given(st.integers(10, 45))
def test_a_call_that_hangs_is_no_recovery_whatever_came_before(last):
    assert has_recovered(Snapshot(60, [caller(calls=range(1, last), busy_since=last)]), ATTEMPT) is False


@given(st.integers(30, 45), st.integers(0, 20))
def test_a_stall_extends_the_limit_by_its_own_length(first_success, stall_s):
    seen = Snapshot(60, [caller(range(10, first_success))], stalls=[Period(0, 15), Period(21, 21 + stall_s)])
    assert has_recovered(seen, ATTEMPT) is (first_success < 30 + stall_s)


@given(st.integers(21, 45))
def test_the_time_in_which_cutheal_makes_no_call_is_not_blamed(resumed):
    assert has_recovered(Snapshot(60, [caller(calls=[1, *range(resumed, 60)])]), ATTEMPT)


@given(st.integers(10, 29))
def test_accepted_calls_without_work_are_no_recovery_but_only_a_reading_shows_that(stopped):
    seen = Snapshot(60, [caller()], work(missing=range(stopped, 60)))
    assert has_recovered(seen, ATTEMPT) is False
    assert has_recovered(seen._replace(work=seen.work._replace(read_at=29)), ATTEMPT) is None


def test_a_call_after_the_last_reading_is_not_counted_as_lost():
    seen = Snapshot(60, [caller(range(10, 60))], work(missing=[3, *range(9, 60)], read_at=9))
    assert judgment_of(seen).result.lost == 1


@given(st.integers(2, 10))
def test_work_that_keeps_being_dropped_is_no_recovery_even_if_loss_is_allowed(every):
    seen = Snapshot(60, [caller()], work(missing=range(10, 60, every)))
    assert judgment_of(seen, allowed=["lost"]).verdict == "not recovered"


@given(early_calls, early_calls, early_calls, st.sets(st.sampled_from(["lost", "duplicate"])))
def test_wrong_work_is_always_counted_and_fails_unless_it_is_allowed(failed, missing, twice, allowed):
    verdict, result, *_ = judgment_of(Snapshot(60, [caller(failed)], work(missing, twice)), allowed=allowed)
    wrong = {"lost": missing - failed, "duplicate": twice - missing}
    assert result.accepted == len(CALLS) - len(failed)
    assert (result.lost, result.duplicated) == (len(wrong["lost"]), len(wrong["duplicate"]))
    assert (verdict == "recovered") is all(kind in allowed for kind in wrong if wrong[kind])


@given(st.integers(1, 28), st.booleans())
def test_only_a_write_that_the_replicas_may_lack_is_not_blamed_on_the_application(lost, is_buffered):
    staged = replace(KILL, hold=Hold(None, is_buffered, replicated_at=12, removed_at=14))
    seen = Snapshot(60, [caller()], work([lost]))
    verdict, result, message, _ = judgment_of(seen, staged)
    is_of_server = lost in (12, 13) and not is_buffered
    assert (verdict, result.lost) == ("work not done", 1)
    assert (NOT_REPLICATED in message, SEE_QUEUES in message) == (is_of_server, not is_of_server)
    assert judgment_of(seen, staged, allowed=["lost"]).verdict == "recovered"


@pytest.mark.parametrize("hold", [None, Hold(10, has_held_work=False, replicated_at=12, removed_at=14)])
def test_replication_is_named_as_a_cause_of_loss_unless_it_was_ruled_out(hold):
    seen = Snapshot(60, [caller(range(10, 20))], work([9]))
    assert (MAY_BE_REPLICATION in judgment_of(seen, replace(KILL, hold=hold)).message) is (hold is None)


@given(st.sets(st.integers(10, 19)))
def test_a_success_during_the_hold_shows_that_the_moment_was_missed(succeeded):
    staged = replace(KILL, hold=Hold(11, has_held_work=False, replicated_at=12, removed_at=14))
    result = judgment_of(Snapshot(60, [caller(set(range(10, 20)) - succeeded)]), staged).result
    assert result.warnings == ((NO_WRITE_HELD,) if succeeded & {11, 12, 13} else ())


@pytest.mark.parametrize(
    ("hold", "calls", "case"),
    [
        pytest.param(None, caller(), Case.DETAIL, id="the server cannot hold writes"),
        pytest.param(Hold(None, False, 10, 14, since=10), caller(), Case.DETAIL, id="the calls only read"),
        pytest.param(Hold(11, False, 12, 14, since=10), caller([10]), Case.DETAIL, id="a call timed out"),
        pytest.param(Hold(11, False, 12, 14, since=10), caller(), Case.MISSED_ROUND, id="it let go"),
        pytest.param(
            Hold(None, False, 10, 14, since=10),
            caller(calls=[1, *range(20, 60)]),
            Case.MISSED_ROUND,
            id="no call came",
        ),
    ],
)
def test_a_missed_write_is_a_gap_only_if_it_could_have_been_held(hold, calls, case):
    judgment = judgment_of(Snapshot(60, [calls]), replace(KILL, event="silence", hold=hold))
    assert [doubt.case for doubt in judgment.doubts] == [case]
    assert judgment.has_only_missed_its_moment is (case is Case.MISSED_ROUND)


@given(st.integers(10, 13), st.integers(16, 28))
def test_the_system_is_never_down_for_longer_than_the_application(first_failure, first_success):
    seen = Snapshot(60, [caller(range(first_failure, first_success))])
    result = judgment_of(seen, replace(KILL, away=Period(13, 16))).result
    assert 3 <= result.system_downtime_real_s <= min(10, result.downtime_real_s)


@given(st.integers(60, 80), st.booleans())
def test_missing_work_gets_the_whole_limit_before_the_account_is_closed(read_at, is_missing):
    seen = Snapshot(100, [caller()], work([9] if is_missing else [], read_at=read_at))
    assert is_settled(seen, 60, within_real_s=10, quiet_real_s=1) is (read_at > (70 if is_missing else 61))


def test_a_job_is_accepted_even_if_its_handle_cannot_fetch_a_status():
    class Handle:
        @property
        def status(self):
            raise ConnectionError

    assert failure_of(Handle()) is None


@pytest.mark.parametrize("wrapper", ["database error", "it is read-only"])
def test_the_cause_of_a_failure_is_shown_once(wrapper):
    error = RuntimeError(wrapper)
    error.__cause__ = OSError("read-only")
    assert failure_of(error).text.count("read-only") == 1


FORMS = [
    int,
    str,
    float,
    Decimal,
    b"%d".__mod__,
    "\ufeff{}\r\n".format,
    lambda n: (n,),
    lambda n: {"id": str(n)},
]


@given(st.lists(st.integers(0, 10**9)), st.sampled_from(FORMS))
def test_numbers_mean_the_same_as_text_lines_and_rows(numbers, form):
    assert parse_numbers([*map(form, numbers), "\n"]) == parse_numbers(Counter(numbers)) == Counter(numbers)


@pytest.mark.parametrize(
    "result", [None, 3, "12", b"12", {1: 2}, [True], [1.5], ["job 1"], [(1, 2)], count()]
)
def test_any_other_result_of_done_is_refused(result):
    with pytest.raises(TypeError):
        parse_numbers(result)

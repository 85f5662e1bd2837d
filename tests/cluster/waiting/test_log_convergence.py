"""Which differences between consensus logs fail a wait, on constructed views that processes cannot stage."""

from collections.abc import Collection
from dataclasses import replace

import pytest

from cutheal import Cut
from cutheal.harness.cluster.waiting import log_convergence
from cutheal.harness.cluster.waiting.convergence_poll import ConvergencePoll
from cutheal.harness.faults.active import ActiveCut
from cutheal.harness.programs.protocol import LogView, View
from tests.machine.waits.virtual_clock import VirtualClock
from tests.observations import take_unchecked

NAMES = ("s1", "s2", "s3")
FOLLOWER = LogView(members=NAMES, term=2, last_index=5, applied_index=5, data={"stock": ["a"]})
LEADER = replace(FOLLOWER, is_leader=True)
LAGGING = replace(FOLLOWER, applied_index=4)
DIVERGED = replace(FOLLOWER, data={"stock": ["b"]})


def outcome(poll: ConvergencePoll, *logs: LogView, cuts: Collection[ActiveCut] = ()) -> str:
    """Return what the wait does if the nodes stay as they are."""
    views = {
        name: View(ready=True, log=replace(log, member=name)) for name, log in zip(NAMES, logs, strict=False)
    }
    if not poll.differences(views, {}, cuts):
        return "notes at once" if poll.unchecked() else "returns"
    if not poll.is_excused:
        return "fails"
    return "notes at the deadline" if poll.unchecked() else "returns at the deadline"


CASES = {
    "equal": ([LEADER, FOLLOWER, FOLLOWER], "returns"),
    "diverged": ([LEADER, FOLLOWER, DIVERGED], "fails"),
    "diverged majority": ([LEADER, DIVERGED], "fails"),
    "diverged without a leader": ([FOLLOWER, FOLLOWER, DIVERGED], "fails"),
    "lagging": ([LEADER, LAGGING], "fails"),
    "uncommitted entry": ([replace(LEADER, last_index=6), FOLLOWER, FOLLOWER], "fails"),
    "election": ([FOLLOWER, LAGGING], "notes at the deadline"),
    "deposed leader": ([replace(LEADER, term=1), FOLLOWER], "notes at the deadline"),
    "full disk": ([LEADER, FOLLOWER, replace(LAGGING, problem="full")], "notes at the deadline"),
    "election of all": ([FOLLOWER] * 3, "notes at the deadline"),
    "election with other data": ([FOLLOWER, DIVERGED], "notes at the deadline"),
    "two of five": ([replace(LEADER, members=(*NAMES, "s4", "s5")), LAGGING], "notes at once"),
    "one of four": ([replace(LEADER, members=(*NAMES, "s4"))], "notes at once"),
    "minority": ([LEADER], "notes at once"),
    "half": ([replace(LEADER, members=(*NAMES, "s4")), LAGGING], "notes at once"),
}


@pytest.mark.parametrize(("logs", "expected"), CASES.values(), ids=CASES)
def test_only_a_difference_without_an_excuse_fails(logs: list[LogView], expected: str) -> None:
    assert outcome(ConvergencePoll(), *logs) == expected


def test_further_writes_excuse_only_a_follower_that_advances() -> None:
    poll = ConvergencePoll()
    outcome(poll, LEADER, LAGGING)
    leader = replace(LEADER, last_index=9, applied_index=9)
    assert outcome(poll, leader, LAGGING) == "fails"
    assert outcome(poll, leader, replace(FOLLOWER, applied_index=8)) == "notes at the deadline"
    assert outcome(poll, leader, replace(DIVERGED, applied_index=9)) == "fails"


@pytest.mark.parametrize(("applied", "expected"), [(5, "fails"), (9, "notes at the deadline")])
def test_a_follower_must_pass_the_first_end_of_a_growing_log(applied: int, expected: str) -> None:
    poll = ConvergencePoll()
    outcome(poll, LEADER, LAGGING)
    leader = replace(LEADER, last_index=9, applied_index=9)
    assert outcome(poll, leader, replace(DIVERGED, applied_index=applied)) == expected


@pytest.mark.parametrize(
    ("polls", "expected"),
    [
        pytest.param([(9, 8), (12, 11)], "notes at once", id="steady writes"),
        pytest.param([(9, 4), (12, 4)], "fails", id="a follower lacks an earlier write"),
        pytest.param([(9, 8), (9, 8)], "notes at the deadline", id="the writes have stopped"),
        pytest.param([(9, 8), (9, 9), (12, 11)], "notes at the deadline", id="the writes have paused"),
    ],
)
def test_only_steady_writes_end_the_wait_before_its_deadline(monkeypatch, polls, expected) -> None:
    clock, poll = VirtualClock(monkeypatch, log_convergence), ConvergencePoll()
    result = outcome(poll, LEADER, LAGGING)
    for end, applied in polls:
        clock.pause(2 * log_convergence.STEADY_WRITES_REAL_S)
        leader = replace(LEADER, last_index=end, applied_index=end)
        result = outcome(poll, leader, replace(DIVERGED, applied_index=applied))
    assert result == expected


def test_further_writes_are_told_apart_from_other_excuses() -> None:
    poll = ConvergencePoll()
    outcome(poll, LEADER, FOLLOWER, FOLLOWER)
    assert not poll.has_met_only_writes()
    outcome(poll, FOLLOWER, LAGGING)
    assert not poll.has_met_only_writes()
    outcome(poll, replace(LEADER, last_index=9, applied_index=9), replace(FOLLOWER, applied_index=8))
    assert poll.has_met_only_writes()


@pytest.mark.cluster(cp=True)
def test_further_writes_are_a_gap_of_wait_converged_but_not_of_wait_ready(cluster, monkeypatch) -> None:
    def meet_writes(_comparison, logs, _cuts):
        return log_convergence.LogResult(left_out=dict.fromkeys(logs, log_convergence.WRITES_KEEP_ARRIVING))

    cluster["s1"].restart()
    monkeypatch.setattr(log_convergence.LogComparison, "compare", meet_writes)
    cluster.wait_ready(within_s=600)
    assert not take_unchecked(cluster)
    cluster.wait_converged(within_s=600)
    cluster.wait_ready(within_s=600)
    assert len(take_unchecked(cluster)) == 1


def cut_between(source: str, target: str, cut: Cut = Cut.BLACKHOLE) -> ActiveCut:
    return ActiveCut(cut, [(source, target)], frozenset(), lambda _: None)


S3_LAGS = [LEADER, FOLLOWER, LAGGING]
CUTS = {
    "from the leader": (cut_between("s1", "s3"), S3_LAGS, "notes at once"),
    "to the leader": (cut_between("s3", "s1"), S3_LAGS, "notes at once"),
    "between followers": (cut_between("s2", "s3"), S3_LAGS, "notes at the deadline"),
    "slow": (cut_between("s1", "s3", Cut.slow(10)), S3_LAGS, "notes at the deadline"),
    "one port": (cut_between("s1", "s3", replace(Cut.BLACKHOLE, port=80)), S3_LAGS, "notes at the deadline"),
    "of a client": (cut_between("C1", "s3"), S3_LAGS, "fails"),
    "nothing missed": (cut_between("s1", "s3"), [LEADER, FOLLOWER, FOLLOWER], "returns"),
    "no leader": (cut_between("s1", "s3"), [FOLLOWER] * 3, "notes at once"),
}


@pytest.mark.parametrize(("cut", "logs", "expected"), CUTS.values(), ids=CUTS)
def test_only_a_total_cut_from_the_leader_ends_the_wait_for_a_log(cut, logs, expected) -> None:
    assert outcome(ConvergencePoll(), *logs, cuts=[cut]) == expected


def test_a_node_is_left_out_once_its_problem_has_lasted(monkeypatch: pytest.MonkeyPatch) -> None:
    clock, poll = VirtualClock(monkeypatch, log_convergence), ConvergencePoll()
    logs = [LEADER, FOLLOWER, replace(LAGGING, problem="full")]
    assert outcome(poll, *logs) == "notes at the deadline"
    clock.pause(2 * log_convergence.RECOVERY_REAL_S)
    assert outcome(poll, *logs) == "notes at once"
    assert outcome(poll, *S3_LAGS) == "fails"


def test_a_cut_excuses_only_responding_nodes_that_have_agreed_before() -> None:
    poll, cuts = ConvergencePoll(), [cut_between("s1", "s2")]
    behind = {"s1": View(ready=True, pending=1)}
    assert poll.differences(behind, {}, cuts)
    assert not poll.differences({"s1": View(ready=True)}, {}, cuts)
    assert not poll.differences(behind, {}, cuts)
    assert poll.differences(behind, {}, ())
    assert poll.differences({"s1": "refused"}, {}, cuts)
    assert poll.differences({}, {}, cuts)
    assert not poll.is_excused

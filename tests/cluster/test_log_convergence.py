"""Which differences between consensus logs fail a wait, on constructed views that processes cannot stage."""

from dataclasses import replace

import pytest

from cutheal.harness.cluster.waiting.convergence_poll import ConvergencePoll
from cutheal.harness.programs.protocol import LogView, View

NAMES = ("s1", "s2", "s3")
FOLLOWER = LogView(members=NAMES, term=2, last_index=5, applied_index=5, data={"stock": ["a"]})
LEADER = replace(FOLLOWER, is_leader=True)
LAGGING = replace(FOLLOWER, applied_index=4)
DIVERGED = replace(FOLLOWER, data={"stock": ["b"]})


def outcome(poll: ConvergencePoll, *logs: LogView) -> str:
    """Return what the wait does if the nodes stay as they are."""
    views = {
        name: View(ready=True, log=replace(log, member=name)) for name, log in zip(NAMES, logs, strict=False)
    }
    if not poll.differences(views, {}, ()):
        return "notes at once" if poll.unchecked() else "returns"
    return "notes at the deadline" if poll.is_excused and poll.unchecked() else "fails"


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
    "minority": ([LEADER], "notes at once"),
    "half": ([replace(LEADER, members=(*NAMES, "s4")), LAGGING], "notes at once"),
    "old version": ([LEADER, FOLLOWER, LogView(is_reported=False)], "notes at once"),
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

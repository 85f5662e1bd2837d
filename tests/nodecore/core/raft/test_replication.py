"""Log matching, the repair of diverged logs, and commitment."""

import pytest

from cutheal.nodecore.core.raft.effects import (
    Apply,
    SaveEntries,
    SaveHardState,
    Send,
)
from cutheal.nodecore.core.raft.events import (
    DiskSpaceChanged,
)
from cutheal.nodecore.core.raft.messages import (
    AppendEntries,
    AppendEntriesResponse,
    CommitNotice,
    StaleTerm,
)
from cutheal.nodecore.core.raft.persistent_state import HardState
from tests.nodecore.core.raft.member import (
    MAJORITIES,
    TIMINGS,
    Member,
    append,
    entries,
    established_leader,
    follower_of_b,
    new_leader,
    stored_log,
)

pytestmark = pytest.mark.requirement("R3")


@pytest.mark.parametrize(
    ("after", "retry_index"), [pytest.param((6, 3), 4, id="gap"), pytest.param((4, 3), 1, id="other-term")]
)
def test_follower_rejects_entries_whose_predecessor_it_lacks(
    after: tuple[int, int], retry_index: int
) -> None:
    follower = Member(stored_log(1, 2, 2, 2))
    follower.receive("b", append(3, term=3, after=after, commit=4))
    assert follower.sent("b", AppendEntriesResponse) == [AppendEntriesResponse(3, retry_index, False, 0)]
    assert (follower.log_terms(), follower.applied) == ([1, 2, 2, 2], [])


def test_follower_replaces_a_diverged_suffix_on_disk_before_it_acknowledges() -> None:
    follower = Member(stored_log(1, 1, 2, 2, 2))
    follower.receive("b", append(1, 3, term=3, after=(1, 1)))
    assert follower.log_terms() == [1, 1, 3]
    assert follower.effects == [
        SaveHardState(HardState(3)),
        SaveEntries(2, entries(3, first=3)),
        Send("b", AppendEntriesResponse(3, 3, True, 0)),
    ]


def test_delayed_request_truncates_nothing() -> None:
    follower = Member(stored_log(1, 1, 1))
    follower.receive("b", append(1, term=1))
    assert follower.log_terms() == [1, 1, 1]
    assert follower.effects == [Send("b", AppendEntriesResponse(1, 1, True, 0))]


def test_request_of_a_deposed_leader_changes_nothing() -> None:
    follower = Member(stored_log(1, 2))
    follower.receive("b", append(1, term=1, after=(1, 1), commit=2))
    assert follower.effects == [Send("b", StaleTerm(2))]


def test_follower_commits_only_entries_that_match_the_current_leader() -> None:
    follower = Member()
    follower.receive("b", append(1, 1, term=1))
    follower.receive("c", CommitNotice(term=2, leader_commit=2))
    assert follower.applied == []
    follower.receive("c", append(term=2, after=(1, 1), commit=2))
    assert follower.applied == ["1@1"]


def test_delayed_commit_index_applies_nothing_twice() -> None:
    follower = Member()
    for commit in (2, 1, 3):
        follower.receive("b", append(1, 1, 1, 1, term=1, commit=commit))
    assert follower.applied == ["1@1", "2@1", "3@1"]


def test_follower_with_a_full_disk_acknowledges_no_command() -> None:
    follower = follower_of_b()
    follower.handle(DiskSpaceChanged(is_full=True))
    follower.receive("b", append(1, term=1, commit=1))
    assert follower.effects == [Send("b", AppendEntriesResponse(1, 0, True, 0))]


@pytest.mark.parametrize(("group", "followers"), MAJORITIES)
def test_commit_needs_more_than_half_of_the_members(group: str, followers: str) -> None:
    leader = established_leader(group)
    leader.write("x")
    for follower in followers:
        assert leader.applied == []
        leader.acknowledge(follower)
    assert leader.applied == ["x"]
    assert leader.sent("b", CommitNotice) == [CommitNotice(term=1, leader_commit=2)]


def test_entry_of_an_earlier_term_commits_only_with_one_of_the_current_term() -> None:
    """Until then, a member with a newer last term can win and overwrite the entry (figure 3.7)."""
    leader = new_leader(stored_log(1, 2))
    leader.acknowledge("b", 2)
    assert leader.applied == []
    leader.acknowledge("b", 3)
    assert leader.applied == ["1@1", "2@2"]


def test_acknowledgment_from_an_earlier_term_commits_nothing() -> None:
    leader = new_leader(stored_log(1))
    leader.receive("b", AppendEntriesResponse(term=1, index=2, success=True, read_round=0))
    assert leader.applied == []


def test_follower_that_has_lost_its_log_no_longer_counts() -> None:
    leader = established_leader("abcde")
    leader.write("x")
    leader.acknowledge("b")
    leader.receive("b", AppendEntriesResponse(term=1, index=0, success=False, read_round=0))
    leader.acknowledge("c")
    assert leader.applied == []


def test_only_member_stores_a_command_before_it_applies_the_command() -> None:
    leader = Member(group="a")
    leader.write("x")
    assert [type(effect) for effect in leader.effects] == [SaveEntries, Apply]


@pytest.mark.parametrize(
    "terms", [(), (1, 1, 4), (1, 1, 4, 4, 6, 6, 6), (1, 1, 4, 4, 4, 4), (1, 2, 2, 3, 3, 3, 3)], ids=str
)
def test_leader_repairs_a_log_with_missing_or_extra_entries(terms: tuple[int, ...]) -> None:
    leader, follower = new_leader(stored_log(1, 1, 4, 4, 6)), Member(stored_log(*terms))
    leader.run(TIMINGS.raft_append_s)
    for _round_trip in range(5):
        for request in leader.sent("b", AppendEntries):
            follower.receive("b", request)
            leader.receive("b", *follower.sent("b", AppendEntriesResponse))
    assert follower.log_terms() == leader.log_terms() == [1, 1, 4, 4, 6, 7]


def test_delayed_acknowledgment_does_not_take_back_a_later_one() -> None:
    leader = established_leader("abcde")
    leader.write("x")
    leader.acknowledge("b", 2)
    leader.acknowledge("b", 1)
    leader.acknowledge("c", 2)
    assert leader.applied == ["x"]

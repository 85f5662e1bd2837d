"""Membership changes (chapter 4) and the transfer of leadership (section 3.10)."""

import pytest
from msgspec.structs import replace

from cutheal.nodecore.core.raft.effects import (
    TransferResult,
)
from cutheal.nodecore.core.raft.events import (
    SetMembers,
    TransferLeadership,
)
from cutheal.nodecore.core.raft.membership import MAX_LEARNER_LAG_ENTRIES
from cutheal.nodecore.core.raft.messages import (
    AppendEntries,
    CommitNotice,
    RequestVote,
    TimeoutNow,
    VoteGranted,
)
from cutheal.nodecore.core.raft.persistent_state import LogEntry, PersistentState
from cutheal.nodecore.core.raft.status import RaftRole
from tests.nodecore.core.raft.member import (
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


def members(member: Member) -> str:
    return "".join(member.state.members)


def test_second_change_waits_until_a_majority_of_the_new_group_has_the_first() -> None:
    leader = established_leader()
    leader.handle(SetMembers(tuple("abcde")))
    leader.acknowledge("de")
    leader.acknowledge("be")  # `a` and `b` are a majority only of the old group, and `e` has no vote yet.
    assert members(leader) == "abcd"
    leader.acknowledge("d")
    assert members(leader) == "abcde"


def test_new_leader_changes_no_member_before_its_first_commit() -> None:
    leader = new_leader(stored_log(1))
    leader.handle(SetMembers(tuple("ab")))
    leader.acknowledge("b", 1)
    assert members(leader) == "abc"
    leader.acknowledge("b", 2)
    assert members(leader) == "ab"


def test_replacement_catches_up_and_joins_before_the_old_member_leaves() -> None:
    leader = new_leader(stored_log(*[1] * (MAX_LEARNER_LAG_ENTRIES + 1)))
    leader.acknowledge("bc")
    leader.handle(SetMembers(tuple("abd")))
    leader.acknowledge("d", 1)
    assert members(leader) == "abc"
    leader.acknowledge("d", 2)
    assert members(leader) == "abcd"
    leader.acknowledge("bd")
    assert members(leader) == "abd"


def test_member_stays_if_the_remaining_group_has_no_responsive_majority() -> None:
    leader = established_leader()
    leader.run(TIMINGS.raft_election_min_s)
    leader.acknowledge("c")
    leader.handle(SetMembers(tuple("ab")))
    assert members(leader) == "abc"
    leader.acknowledge("b")
    assert members(leader) == "ab"


def test_removed_member_does_not_count_and_is_told_of_the_commit() -> None:
    leader = established_leader()
    leader.handle(SetMembers(tuple("ab")))
    leader.acknowledge("c")
    assert leader.state.commit_index == 1
    leader.acknowledge("b")
    assert leader.sent("c", CommitNotice) == [CommitNotice(term=1, leader_commit=2)]
    leader.run(TIMINGS.raft_append_s)
    assert leader.sent("c", AppendEntries) == []


def test_configuration_applies_at_once_and_ends_when_its_entry_is_overwritten() -> None:
    follower = Member()
    follower.receive("b", replace(append(term=1), entries=(LogEntry(1, 1, members=tuple("abcd")),)))
    assert members(follower) == "abcd"
    follower.receive("c", append(2, term=2))
    assert members(follower) == "abc"


@pytest.mark.parametrize(("commit_index", "role"), [(0, RaftRole.CANDIDATE), (1, RaftRole.FOLLOWER)])
def test_removed_member_campaigns_only_until_its_removal_is_committed(
    commit_index: int, role: RaftRole
) -> None:
    member = Member(
        PersistentState(entries=(LogEntry(1, 1, members=tuple("bc")),), commit_index=commit_index)
    )
    member.run(TIMINGS.raft_election_max_s)
    assert member.state.role is role


def test_leader_hands_over_instead_of_removing_itself() -> None:
    leader = established_leader()
    leader.handle(SetMembers(tuple("bc")))
    leader.run(TIMINGS.raft_append_s)
    assert (members(leader), leader.sent("b", TimeoutNow)) == ("abc", [TimeoutNow(1)])


def test_transfer_holds_back_writes_and_waits_until_the_target_has_caught_up() -> None:
    leader = established_leader()
    leader.write("before", 1)
    leader.handle(TransferLeadership(7, "c"))
    assert leader.effects == []
    leader.write("during", 2)
    assert leader.effects == []
    leader.acknowledge("c")
    assert leader.sent("c", TimeoutNow) == [TimeoutNow(1)]
    assert leader.effects_of(TransferResult) == [TransferResult(7, error=None)]


def test_leader_accepts_writes_again_after_a_transfer_has_timed_out() -> None:
    leader = new_leader()
    leader.handle(TransferLeadership(7, "c"))
    leader.run(TIMINGS.raft_election_min_s)
    (result,) = leader.effects_of(TransferResult)
    assert result.error is not None
    leader.write("x")
    leader.acknowledge("b")
    assert leader.applied == ["x"]


def test_target_of_a_transfer_gets_votes_although_the_leader_is_alive() -> None:
    target, voter = follower_of_b(), follower_of_b()
    target.receive("b", TimeoutNow(1))
    voter.receive("c", *target.sent("c", RequestVote))
    assert voter.sent("c", VoteGranted) == [VoteGranted(2, pre_vote=False)]


def test_restarted_member_takes_the_configuration_from_its_log() -> None:
    log = (LogEntry(1, 1, members=tuple("abcd")), *entries(1, first=2))
    assert members(Member(PersistentState(entries=log), "abc")) == "abcd"


@pytest.mark.parametrize("target", ["a", "x"], ids=["itself", "non-member"])
def test_transfer_to_an_impossible_target_is_refused(target: str) -> None:
    leader = established_leader()
    leader.handle(TransferLeadership(7, target))
    (result,) = leader.effects_of(TransferResult)
    assert result.error is not None


def test_leaving_leader_accepts_writes_before_and_between_its_attempts_to_hand_over() -> None:
    leader = established_leader()
    leader.handle(SetMembers(tuple("bc")))
    leader.write("before", 1)
    leader.acknowledge("bc")
    leader.run(TIMINGS.raft_election_min_s + 2 * TIMINGS.raft_append_s)
    assert leader.sent("b", TimeoutNow) != []
    leader.acknowledge("bc")
    leader.write("between", 2)
    leader.acknowledge("bc")
    assert leader.applied == ["before", "between"]


def test_leader_does_not_hand_over_to_a_server_that_is_not_a_member_yet() -> None:
    leader = new_leader()
    leader.handle(SetMembers(tuple("ad")))
    leader.handle(TransferLeadership(7, target=None))
    (result,) = leader.effects_of(TransferResult)
    assert result.error is not None

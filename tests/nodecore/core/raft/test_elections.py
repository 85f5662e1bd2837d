"""Which candidate gets a vote, and when a member gains or loses the leadership."""

import pytest

from cutheal.nodecore.core.raft.effects import (
    SaveHardState,
    Send,
)
from cutheal.nodecore.core.raft.messages import (
    RequestVote,
    StaleTerm,
    VoteGranted,
)
from cutheal.nodecore.core.raft.persistent_state import HardState, PersistentState, Snapshot
from cutheal.nodecore.core.raft.status import RaftRole
from tests.nodecore.core.raft.member import (
    MAJORITIES,
    TIMINGS,
    Member,
    append,
    candidate,
    established_leader,
    follower_of_b,
    stored_log,
)

pytestmark = pytest.mark.requirement("R3")


def vote_request(
    term: int, last_index: int = 0, last_term: int = 0, *, pre_vote: bool = False
) -> RequestVote:
    return RequestVote(term, last_index, last_term, pre_vote, leadership_transfer=False)


@pytest.mark.parametrize("pre_vote", [True, False], ids=["pre-vote", "vote"])
@pytest.mark.parametrize(
    "stored", [stored_log(1, 2, 2), PersistentState(snapshot=Snapshot(3, 2))], ids=["log", "snapshot"]
)
@pytest.mark.parametrize(
    ("last_index", "last_term", "is_granted"),
    [
        pytest.param(9, 1, False, id="longer-but-older"),
        pytest.param(2, 2, False, id="shorter"),
        pytest.param(3, 2, True, id="equal"),
        pytest.param(4, 2, True, id="longer"),
        pytest.param(2, 3, True, id="shorter-but-newer"),
    ],
)
def test_voter_compares_the_last_term_before_the_length(
    stored: PersistentState, last_index: int, last_term: int, is_granted: bool, pre_vote: bool
) -> None:
    voter = Member(stored)
    voter.receive("b", vote_request(4, last_index, last_term, pre_vote=pre_vote))
    assert voter.sent("b", VoteGranted) == ([VoteGranted(4, pre_vote)] if is_granted else [])


def test_member_votes_for_one_candidate_per_term() -> None:
    voter = Member()
    for source, term, is_granted in [("b", 1, True), ("c", 1, False), ("b", 1, True), ("c", 2, True)]:
        voter.receive(source, vote_request(term))
        assert bool(voter.sent(source, VoteGranted)) is is_granted, (source, term)


@pytest.mark.parametrize("term", [1, 2], ids=["known-term", "new-term"])
def test_vote_is_stored_before_it_is_sent_and_binds_after_a_restart(term: int) -> None:
    voter = Member(PersistentState(hard_state=HardState(1)))
    voter.receive("b", vote_request(term))
    vote = HardState(term, voted_for="b")
    assert voter.effects == [SaveHardState(vote), Send("b", VoteGranted(term, pre_vote=False))]
    restarted = Member(PersistentState(hard_state=vote))
    restarted.receive("c", vote_request(term))
    assert restarted.effects == []


def test_candidate_keeps_its_own_vote_after_it_has_followed_the_winner() -> None:
    member = candidate()
    member.receive("b", append(term=1))
    assert (member.state.role, member.state.hard_state) == (RaftRole.FOLLOWER, HardState(1, "a"))


def test_granting_a_pre_vote_leaves_the_vote_free() -> None:
    voter = Member()
    voter.receive("b", vote_request(1, pre_vote=True))
    assert voter.state.hard_state == HardState(1, voted_for=None)


def test_term_rises_only_after_a_majority_of_pre_votes() -> None:
    member = Member(stored_log(1, 1))
    member.run(2 * TIMINGS.raft_election_max_s)
    assert member.sent("b", RequestVote) == [vote_request(1, 2, 1, pre_vote=True)] * 2
    member.receive("b", VoteGranted(1, pre_vote=True))
    request = vote_request(2, 2, 1)
    assert member.effects == [SaveHardState(HardState(2, "a")), Send("b", request), Send("c", request)]


@pytest.mark.parametrize(("group", "voters"), MAJORITIES)
def test_election_needs_more_than_half_of_the_votes(group: str, voters: str) -> None:
    member = candidate(group=group)
    for voter in voters:
        assert member.state.role is RaftRole.CANDIDATE
        member.receive(voter, VoteGranted(1, pre_vote=False))
    assert member.state.role is RaftRole.LEADER


@pytest.mark.parametrize(
    ("voter", "vote"),
    [
        pytest.param("b", VoteGranted(2, pre_vote=False), id="duplicate"),
        pytest.param("c", VoteGranted(1, pre_vote=False), id="earlier-term"),
        pytest.param("c", VoteGranted(2, pre_vote=True), id="pre-vote"),
        pytest.param("x", VoteGranted(2, pre_vote=False), id="non-member"),
    ],
)
def test_invalid_vote_does_not_complete_a_majority(voter: str, vote: VoteGranted) -> None:
    member = candidate(stored_log(1), "abcde")
    member.receive("b", VoteGranted(2, pre_vote=False))
    member.receive(voter, vote)
    assert member.state.role is RaftRole.CANDIDATE


def test_vote_request_is_ignored_while_the_leader_is_alive() -> None:
    follower = follower_of_b()
    for member in (follower, established_leader()):
        member.receive("c", vote_request(2, 9, 1))
        assert member.effects == []
    follower.run(TIMINGS.raft_election_min_s)
    follower.receive("c", vote_request(2, 9, 1))
    assert follower.sent("c", VoteGranted) == [VoteGranted(2, pre_vote=False)]


def test_leader_steps_down_and_stores_a_later_term() -> None:
    leader = established_leader()
    leader.receive("b", StaleTerm(5))
    assert leader.effects == [SaveHardState(HardState(5))]
    assert (leader.state.role, leader.state.leader) == (RaftRole.FOLLOWER, None)


@pytest.mark.parametrize(("responding", "role"), [("b", RaftRole.FOLLOWER), ("bc", RaftRole.LEADER)])
def test_leader_stays_only_while_a_majority_responds(responding: str, role: RaftRole) -> None:
    leader = established_leader("abcd")
    leader.run(TIMINGS.raft_fallback_s - 1)
    leader.acknowledge(responding)
    leader.run(2.0)
    assert leader.state.role is role
    leader.run(TIMINGS.raft_fallback_s)
    assert leader.state.role is not RaftRole.LEADER


@pytest.mark.parametrize(
    ("stored", "timeout_s"),
    [
        pytest.param(stored_log(), TIMINGS.raft_election_min_s, id="new"),
        pytest.param(stored_log(1), TIMINGS.raft_election_max_s, id="restarted"),
    ],
)
def test_restarted_member_waits_longer_for_a_leader_than_a_new_member(
    stored: PersistentState, timeout_s: float
) -> None:
    member = Member(stored)
    member.run(timeout_s - 0.5)
    assert member.state.role is RaftRole.FOLLOWER
    member.run(0.5)
    assert member.state.role is RaftRole.CANDIDATE

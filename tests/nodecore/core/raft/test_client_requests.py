"""A write takes effect at most once, and fails definitely only if it never will."""

import pytest
from msgspec.structs import replace

from cutheal.nodecore.core.raft.effects import (
    Apply,
    FailRequest,
    Send,
)
from cutheal.nodecore.core.raft.events import (
    DiskSpaceChanged,
)
from cutheal.nodecore.core.raft.messages import (
    CommitNotice,
    InstallSnapshot,
    ProposalRejected,
    Propose,
    StaleTerm,
)
from cutheal.nodecore.core.raft.persistent_state import LogEntry, Snapshot
from cutheal.nodecore.errors import DiskFull, NoLeader, OutcomeUnknown
from tests.nodecore.core.raft.member import (
    ORIGIN,
    TIMINGS,
    Member,
    append,
    established_leader,
    follower_of_b,
    stored_log,
)

pytestmark = pytest.mark.requirement("R3")


PROPOSAL = Propose(term=1, origin="b", sequence=1, commands=((1, "x"),))


def errors(member: Member) -> list[type[Exception]]:
    return [type(failure.error) for failure in member.effects_of(FailRequest)]


def test_duplicated_proposal_is_applied_once() -> None:
    leader = established_leader()
    leader.receive("b", PROPOSAL)
    leader.receive("b", PROPOSAL)
    leader.acknowledge("b")
    assert leader.applied == ["x"]


def test_former_leader_rejects_a_proposal_only_if_it_knows_that_the_proposal_is_new() -> None:
    deposed, restarted = established_leader(), Member(stored_log(1))
    deposed.receive("c", StaleTerm(2))
    deposed.receive("b", PROPOSAL)
    restarted.receive("b", PROPOSAL)
    assert deposed.effects == [Send("b", ProposalRejected("b", 1, disk_full=False))]
    assert restarted.effects == []


def test_timeout_is_definite_only_if_no_leader_was_sent_the_write() -> None:
    for member, error in [(Member(), NoLeader), (follower_of_b(), OutcomeUnknown)]:
        member.write("x")
        member.run(TIMINGS.raft_request_timeout_s)
        assert errors(member) == [error]
        member.receive("c", append(2, term=2, commit=1))
        assert member.sent("c", Propose) == []


def test_write_is_proposed_again_only_after_a_later_term_has_committed_without_it() -> None:
    follower = follower_of_b()
    follower.write("x")
    follower.receive("c", append(1, 2, term=2, commit=1))
    assert follower.sent("c", Propose) == []
    follower.receive("c", CommitNotice(term=2, leader_commit=2))
    assert [proposal.commands for proposal in follower.sent("c", Propose)] == [((1, "x"),)]


def test_write_that_a_snapshot_may_contain_is_not_proposed_again() -> None:
    follower = follower_of_b()
    follower.write("x")
    follower.receive("c", InstallSnapshot(2, Snapshot(5, 1, tuple("abc")), offset=0, total_bytes=0))
    follower.receive("c", append(2, term=2, after=(5, 1), commit=6))
    assert (follower.applied, follower.sent("c", Propose)) == (["6@2"], [])


def test_only_the_rejected_proposal_is_repeated_after_a_pause() -> None:
    follower = follower_of_b()
    follower.write("x", 1)
    follower.write("y", 2)
    follower.receive("b", ProposalRejected("before the restart", sequence=1, disk_full=False))
    follower.receive("b", ProposalRejected(ORIGIN, sequence=2, disk_full=False))
    assert follower.effects == []
    follower.run(TIMINGS.raft_append_s)
    assert [proposal.commands for proposal in follower.sent("b", Propose)] == [((2, "y"),)]


def test_entry_of_another_process_does_not_acknowledge_a_write_with_the_same_id() -> None:
    follower = follower_of_b()
    follower.write("x", request_id=1)
    committed = (LogEntry(1, 1, "y", "before the restart", 1), LogEntry(2, 1, "x", ORIGIN, 1))
    follower.receive("b", replace(append(term=1, commit=2), entries=committed))
    assert [effect.respond for effect in follower.effects_of(Apply)] == [False, True]


def test_write_fails_definitely_if_the_disk_of_the_leader_is_full() -> None:
    leader, follower = established_leader(), follower_of_b()
    leader.handle(DiskSpaceChanged(is_full=True))
    follower.write("x")
    leader.receive("b", *follower.sent("b", Propose))
    follower.receive("b", *leader.sent("b", ProposalRejected))
    assert (errors(follower), leader.log_terms()) == ([DiskFull], [1])


def test_write_fails_definitely_if_the_own_disk_is_full() -> None:
    follower = follower_of_b()
    follower.handle(DiskSpaceChanged(is_full=True))
    follower.write("x")
    assert (errors(follower), follower.sent("b", Propose)) == ([DiskFull], [])


def test_timeout_under_a_live_leader_leaves_a_write_unknown_and_fails_a_read() -> None:
    follower = follower_of_b()
    follower.write("x", 1)
    follower.read(2)
    for _half in range(2):
        follower.receive("b", append(term=1))
        follower.run(TIMINGS.raft_request_timeout_s / 2)
    assert errors(follower) == [OutcomeUnknown, NoLeader]

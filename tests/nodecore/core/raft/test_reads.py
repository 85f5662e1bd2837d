"""Linearizable reads with ReadIndex (section 6.4)."""

import pytest

from cutheal.nodecore.core.raft.effects import (
    Apply,
    Send,
    ServeRead,
)
from cutheal.nodecore.core.raft.events import (
    ClientRequests,
)
from cutheal.nodecore.core.raft.messages import (
    AppendEntries,
    CommitNotice,
    ReadIndex,
    ReadIndexResponse,
)
from tests.nodecore.core.raft.member import (
    MAJORITIES,
    ORIGIN,
    TIMINGS,
    append,
    established_leader,
    follower_of_b,
    new_leader,
    stored_log,
)

pytestmark = pytest.mark.requirement("R3")


@pytest.mark.parametrize(("group", "followers"), MAJORITIES)
def test_read_waits_until_a_majority_confirms_the_leader(group: str, followers: str) -> None:
    leader = established_leader(group)
    leader.read()
    assert [request.read_round for request in leader.sent("b", AppendEntries)] == [1]
    for follower in followers:
        assert leader.effects_of(ServeRead) == []
        leader.acknowledge(follower, read_round=1)
    assert leader.effects == [ServeRead(1)]


def test_round_that_began_before_a_read_does_not_confirm_the_read() -> None:
    """The follower may have responded, and then elected another leader, before the second read arrived."""
    leader = established_leader()
    leader.read(1)
    leader.read(2)
    assert leader.effects == []
    leader.acknowledge("b", read_round=1)
    assert leader.effects_of(ServeRead) == [ServeRead(1)]
    leader.acknowledge("c", read_round=1)
    assert leader.effects == []
    leader.acknowledge("b", read_round=2)
    assert leader.effects == [ServeRead(2)]


def test_new_leader_serves_no_read_before_its_first_commit() -> None:
    leader = new_leader(stored_log(1))
    leader.read()
    leader.acknowledge("b", 1, read_round=1)
    assert leader.effects_of(ServeRead) == []
    leader.acknowledge("b", 2, read_round=1)
    assert (leader.applied, leader.effects_of(ServeRead)) == (["1@1"], [ServeRead(1)])


def test_read_index_covers_every_committed_write() -> None:
    leader = established_leader()
    leader.write("x")
    leader.acknowledge("b")
    leader.receive("c", ReadIndex(term=1, origin="c", request_id=7))
    leader.acknowledge("b", read_round=1)
    assert leader.effects == [Send("c", ReadIndexResponse("c", request_id=7, read_index=2))]


def test_follower_applies_up_to_the_read_index_before_it_serves_the_read() -> None:
    follower = follower_of_b()
    follower.read()
    follower.receive("b", ReadIndexResponse(ORIGIN, request_id=1, read_index=2))
    follower.receive("b", append(1, 1, term=1, commit=1))
    assert follower.effects_of(ServeRead) == []
    follower.receive("b", CommitNotice(term=1, leader_commit=2))
    assert [type(effect) for effect in follower.effects] == [Apply, ServeRead]


def test_read_index_for_an_earlier_process_is_ignored() -> None:
    follower = follower_of_b()
    follower.read()
    follower.receive("b", ReadIndexResponse("before the restart", request_id=1, read_index=0))
    assert follower.effects == []


def test_lost_request_for_a_read_index_is_repeated_once_for_all_reads() -> None:
    follower = follower_of_b()
    follower.handle(ClientRequests(reads=(1, 2, 3)))
    follower.run(TIMINGS.raft_append_s)
    assert follower.effects == [Send("b", ReadIndex(1, ORIGIN, request_id=3))]

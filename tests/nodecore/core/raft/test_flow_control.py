"""How much a member sends at once, and which responses make the member send more."""

import pytest

from cutheal.nodecore.core.raft.client_requests import MAX_BATCH_CHARS
from cutheal.nodecore.core.raft.effects import (
    SaveEntries,
    Send,
)
from cutheal.nodecore.core.raft.events import (
    ClientRequests,
    SetMembers,
)
from cutheal.nodecore.core.raft.messages import (
    AppendEntries,
    AppendEntriesResponse,
    InstallSnapshot,
    InstallSnapshotResponse,
    Propose,
)
from cutheal.nodecore.core.raft.persistent_state import HardState, PersistentState, Snapshot
from tests.nodecore.core.raft.member import (
    Member,
    established_leader,
    follower_of_b,
    new_leader,
    stored_log,
)

pytestmark = pytest.mark.requirement("R3")

WRITES = ((1, "x" * (MAX_BATCH_CHARS - 1)), (2, "x"), (3, "x"), (4, "x" * (MAX_BATCH_CHARS + 1)), (5, "x"))
BATCHES = [[1, 2], [3], [4], [5]]
"""A batch may reach the limit exactly, a larger command travels alone, and no command overtakes another."""


def indexes_sent_to_b(leader: Member) -> list[list[int]]:
    return [[entry.index for entry in request.entries] for request in leader.sent("b", AppendEntries)]


def test_follower_proposes_writes_in_bounded_batches() -> None:
    follower = follower_of_b()
    follower.handle(ClientRequests(writes=WRITES))
    assert [list(dict(proposal.commands)) for proposal in follower.sent("b", Propose)] == BATCHES


def test_leader_replicates_writes_in_bounded_batches() -> None:
    leader = established_leader()
    leader.handle(ClientRequests(writes=WRITES))
    for batch in BATCHES:
        (request,) = leader.sent("b", AppendEntries)
        assert [entry.request_id for entry in request.entries] == batch
        leader.acknowledge("b", request.entries[-1].index)


def test_leader_sends_one_entry_until_the_logs_match_and_then_pipelines() -> None:
    leader = new_leader(stored_log(1, 1))
    leader.write("x", 1)
    assert indexes_sent_to_b(leader) == [[3]]
    leader.acknowledge("b", 3)
    assert indexes_sent_to_b(leader) == [[4]]
    leader.write("y", 2)
    assert indexes_sent_to_b(leader) == [[5]]


def test_repeated_rejection_causes_only_one_probe() -> None:
    leader = established_leader()
    leader.write("x", 1)
    leader.write("y", 2)
    for expected in ([[2]], []):
        leader.receive("b", AppendEntriesResponse(term=1, index=1, success=False, read_round=0))
        assert indexes_sent_to_b(leader) == expected


def test_repeated_response_to_a_chunk_causes_only_one_further_chunk() -> None:
    leader = new_leader(PersistentState(hard_state=HardState(1), snapshot=Snapshot(3, 1, data=b"01234567")))
    for expected in ([b"0123"], []):
        leader.receive("b", InstallSnapshotResponse(2, 3, chunk_end=0, received_bytes=0, total_bytes=8))
        assert [request.chunk.data for request in leader.sent("b", InstallSnapshot)] == expected


def test_leader_sends_a_command_before_storing_it_but_stores_a_configuration_first() -> None:
    leader = established_leader()
    leader.write("x")
    assert [type(effect) for effect in leader.effects] == [Send, Send, SaveEntries]
    leader.handle(SetMembers(tuple("ab")))
    assert [type(effect) for effect in leader.effects] == [SaveEntries, Send, Send]

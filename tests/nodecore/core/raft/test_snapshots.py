"""Taking, sending and installing snapshots (chapter 5)."""

import pytest
from msgspec.structs import replace

from cutheal.nodecore.core.raft.effects import (
    CompactLog,
    RestoreSnapshot,
    SaveEntries,
    SaveHardState,
    SaveSnapshot,
    Send,
    TakeSnapshot,
)
from cutheal.nodecore.core.raft.events import (
    SetMembers,
    SnapshotRequested,
    SnapshotSaved,
)
from cutheal.nodecore.core.raft.messages import (
    AppendEntries,
    AppendEntriesResponse,
    InstallSnapshot,
    InstallSnapshotResponse,
)
from cutheal.nodecore.core.raft.persistent_state import HardState, PersistentState, Snapshot
from tests.nodecore.core.raft.member import (
    SNAPSHOT_INTERVAL,
    Member,
    append,
    entries,
    established_leader,
    new_leader,
    stored_log,
)

pytestmark = pytest.mark.requirement("R3")


SNAPSHOT = Snapshot(last_index=3, last_term=2, members=("a", "b", "c"), data=b"0123456789")
INSTALLED = Send("b", AppendEntriesResponse(term=2, index=3, success=True, read_round=0))


def chunk(start: int = 0, end: int | None = None, term: int = 2) -> InstallSnapshot:
    return InstallSnapshot(term, replace(SNAPSHOT, data=SNAPSHOT.data[start:end]), start, len(SNAPSHOT.data))


@pytest.mark.parametrize(
    ("length", "truncation"), [(2, []), (3, [SaveEntries(2, ())]), (4, [SaveEntries(2, ())])]
)
def test_snapshot_replaces_the_log_the_members_and_the_state(
    length: int, truncation: list[SaveEntries]
) -> None:
    """Only conflicting entries may be deleted before the snapshot is durable."""
    follower = Member(stored_log(*[1] * length), "abd")
    follower.receive("b", chunk())
    assert follower.effects == [
        SaveHardState(HardState(2)),
        *truncation,
        SaveSnapshot(SNAPSHOT),
        SaveEntries(0, ()),
        RestoreSnapshot(SNAPSHOT),
        INSTALLED,
    ]
    assert (follower.log_terms(), follower.state.members) == ([], SNAPSHOT.members)
    follower.receive("b", append(1, 2, 2, 2, term=2, commit=4))
    assert follower.applied == ["4@2"]


def test_delayed_snapshot_does_not_replace_a_log_that_contains_it() -> None:
    follower = Member(stored_log(1, 2, 2, 2))
    follower.receive("b", chunk())
    assert (follower.effects, follower.log_terms()) == ([INSTALLED], [1, 2, 2, 2])


def test_duplicated_and_reordered_chunks_do_not_corrupt_a_snapshot() -> None:
    follower = Member()
    for start in (0, 0, 8, 4, 8):
        follower.receive("b", chunk(start, start + 4))
    assert follower.effects_of(RestoreSnapshot) == [RestoreSnapshot(SNAPSHOT)]


def test_partial_snapshot_is_discarded_when_the_leader_changes() -> None:
    follower = Member()
    follower.receive("b", chunk(0, 4))
    follower.receive("c", chunk(4, term=3))
    assert [response.received_bytes for response in follower.sent("c", InstallSnapshotResponse)] == [0]


def test_leader_sends_its_snapshot_in_chunks_to_a_follower_that_needs_compacted_entries() -> None:
    leader, follower = new_leader(PersistentState(hard_state=HardState(2), snapshot=SNAPSHOT)), Member()
    leader.receive("b", AppendEntriesResponse(term=3, index=0, success=False, read_round=0))
    for expected in (b"", b"0123", b"4567", b"89"):
        (request,) = leader.sent("b", InstallSnapshot)
        assert request.chunk.data == expected
        follower.receive("b", request)
        leader.receive("b", *follower.sent("b", object))
    assert follower.effects_of(RestoreSnapshot) == [RestoreSnapshot(SNAPSHOT)]
    assert [request.prev_log_index for request in leader.sent("b", AppendEntries)] == [3]


def test_restart_restores_the_snapshot_and_applies_only_later_committed_entries() -> None:
    member = Member(PersistentState(snapshot=SNAPSHOT, entries=entries(2, 2, 2, first=3), commit_index=4))
    assert (member.effects[0], member.applied) == (RestoreSnapshot(SNAPSHOT), ["4@2"])


def test_snapshot_omits_an_uncommitted_configuration() -> None:
    leader = established_leader()
    leader.handle(SetMembers(("a", "b")))
    leader.handle(SnapshotRequested())
    assert leader.effects == [TakeSnapshot(Snapshot(1, 1, ("a", "b", "c")))]


def test_log_is_compacted_only_after_its_snapshot_is_durable() -> None:
    follower = Member()
    follower.receive("b", append(*[1] * SNAPSHOT_INTERVAL, term=1, commit=SNAPSHOT_INTERVAL))
    (request,) = follower.effects_of(TakeSnapshot)
    assert len(follower.log_terms()) == SNAPSHOT_INTERVAL
    follower.handle(SnapshotSaved(request.metadata))
    assert (follower.effects, follower.log_terms()) == ([CompactLog(SNAPSHOT_INTERVAL - 2)], [1, 1])


def test_own_snapshot_that_finishes_late_does_not_replace_a_newer_one() -> None:
    follower = Member()
    follower.receive("b", chunk())
    follower.handle(SnapshotSaved(Snapshot(1, 1)))
    assert (follower.effects, follower.state.log.snapshot) == ([], SNAPSHOT)


def test_partial_snapshot_is_discarded_when_the_leader_sends_a_newer_one() -> None:
    follower, newer = Member(), replace(SNAPSHOT, last_index=4, data=b"abcdefgh")
    follower.receive("b", chunk(0, 4))
    follower.receive("b", InstallSnapshot(2, newer, offset=0, total_bytes=8))
    assert follower.effects_of(RestoreSnapshot) == [RestoreSnapshot(newer)]


def test_failed_snapshot_is_retried_only_after_another_interval() -> None:
    follower = Member()
    for index in range(1, 2 * SNAPSHOT_INTERVAL + 1):
        follower.receive("b", append(*[1] * index, term=1, commit=index))
        assert bool(follower.effects_of(TakeSnapshot)) is (index % SNAPSHOT_INTERVAL == 0), index

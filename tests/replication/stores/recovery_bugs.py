"""Stores with one mistake in crash recovery each, written without knowledge of the tool that is to find them.

None shows without a crash. NEED_KILL and NEED_POWER_LOSS tell which kind of crash each one needs.
"""

import os

from tests.replication.stores.durable import (
    SEGMENT_HEADER,
    DurableElections,
    DurablePrimary,
    DurableQuorum,
    Storage,
    encode,
    write_and_sync,
)

# DurableElections


class LogIsResetBeforeSnapshotIsSaved(DurableElections):
    """A follower logs that it continues after the leader's snapshot, and only then saves that snapshot.

    It is killed between the two steps, and restarts with its old data under the snapshot's index. The leader
    sends only later entries, so the node lacks the changes in between for good.
    """

    def apply_reset(self, index, last_term):
        self.apply_snapshot(self.data, index, last_term)

    def install(self, record):
        if record["index"] > self.applied:
            self.commit({"kind": "reset", "index": record["index"], "last_term": record["last_term"]})
        super().install(record)


class NameOfSegmentIsNotSynced(DurableElections):
    """The contents of a new segment are synced, but the directory that has its name is not.

    The power fails after a segment has filled up, and before a snapshot or a new term syncs the directory.
    The newest segments vanish on all nodes, and the acknowledged changes in them are lost.
    """

    class Files(Storage):
        def create_segment(self, path):
            self.write_temporary(path, SEGMENT_HEADER).replace(path)


class StateIsRenamedWithoutSync(DurableElections):
    """The state file is replaced by a rename and a sync of the directory, but its contents are not synced.

    The power fails after a change of the term or the vote. The file is then empty or incomplete, and the node
    does not start.
    """

    class Files(Storage):
        def write_state(self, path, content):
            temporary = path.with_name(f"{path.name}.tmp")
            temporary.write_bytes(content)
            temporary.replace(path)
            self.sync_directory()


# DurablePrimary


class CoveredSegmentsAreReplayed(DurablePrimary):
    """Recovery replays every segment that it finds, trusting compaction to have removed the covered ones.

    A replica is killed after it has renamed a snapshot and before it has removed the old segments. It counts
    their changes twice, so its position is too high, and it skips that many of the primary's next changes.
    If the snapshot came from the primary, overwritten and deleted values also return.
    """

    class Files(Storage):
        def segments_to_replay(self, first):
            return super().segments_to_replay(min([first, *self.numbers("wal")]))


class RecoveryRemovesLogBeforeSavingIt(DurablePrimary):
    """A starting node folds its log into a snapshot, but removes the segments as soon as it has read them.

    The primary is killed during a restart, after the removal and before it renames the snapshot. It loses the
    acknowledged changes since its previous snapshot, and the replicas, which are ahead, differ from it.
    """

    class Files(Storage):
        def fold_log(self, image):
            number = self.segment_number + 1
            for replayed in reversed(self.numbers("wal")):
                self.path(replayed, "wal").unlink()
            self.write_snapshot(self.path(number, "snapshot"), encode(image))
            self.begin_segment(number)
            self.logged_records = 0
            self.remove_before(number)

    def recover(self):
        super().recover()
        if self.storage.logged_records:
            self.storage.fold_log(self.image())


# DurableQuorum


class SegmentIsNamedBeforeItHasHeader(DurableQuorum):
    """A segment is created under its final name, although recovery takes a missing header for corruption.

    A node is killed after it has created a segment and before it has written the header. It does not start.
    """

    class Files(Storage):
        def create_segment(self, path):
            with path.open("wb") as file:
                write_and_sync(file, SEGMENT_HEADER)
            self.sync_directory()


class UnfinishedSnapshotBlocksTheNext(DurableQuorum):
    """A snapshot's temporary file is created exclusively, under a name that recovery does not clean up.

    A node is killed while it writes a snapshot. It starts, but its next change needs a snapshot first, and
    the leftover file is in the way. All writes on that node fail from then on, and it falls behind for good.
    """

    class Files(Storage):
        def write_snapshot(self, path, content):
            temporary = self.directory / "snapshot.partial"
            with temporary.open("xb") as file:
                write_and_sync(file, content)
            temporary.replace(path)
            self.sync_directory()


class RecordIsSyncedBeforeItIsFlushed(DurableQuorum):
    """The log is synced while the new record is still in the process's buffer, so each sync is one behind.

    The power fails, and each node loses its last record. If that is the same change everywhere, an
    acknowledged write is lost, or a deleted value returns.
    """

    class Files(Storage):
        def write_record(self, content):
            self.segment.write(content)
            os.fsync(self.segment.fileno())
            self.segment.flush()

        def begin_segment(self, number):
            if self.segment:
                os.fsync(self.segment.fileno())
            super().begin_segment(number)


NEED_KILL = (
    LogIsResetBeforeSnapshotIsSaved,
    CoveredSegmentsAreReplayed,
    RecoveryRemovesLogBeforeSavingIt,
    SegmentIsNamedBeforeItHasHeader,
    UnfinishedSnapshotBlocksTheNext,
)
"""A kill between two particular steps is enough for these."""

NEED_POWER_LOSS = (NameOfSegmentIsNotSynced, StateIsRenamedWithoutSync, RecordIsSyncedBeforeItIsFlushed)
"""These survive any kill, and show only if what was not synced is lost."""

BUGS = NEED_KILL + NEED_POWER_LOSS


def make_app(node):
    """Start the store whose class the variable BUG names."""
    return globals()[os.environ["BUG"]](node).start()

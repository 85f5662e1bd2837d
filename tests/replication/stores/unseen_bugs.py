"""Replicated stores with one planted bug each: six in the store with elections, and six in the others."""

import os
import threading
import time
import uuid
from collections import Counter

from tests.replication.stores.add_wins import AddWins
from tests.replication.stores.elections import COMMIT_TIMEOUT_S, LEADER, Elections
from tests.replication.stores.last_writer_wins import LastWriterWins
from tests.replication.stores.primary import PRIMARY, PrimaryAndReplicas
from tests.replication.stores.quorum import Quorum
from tests.replication.stores.remove_wins import RemoveWins
from tests.replication.stores.replica import NoSuchKey, Unavailable

SNAPSHOT_WRITE_S = 0.05
CHECKPOINT_FLUSH_S = 0.03
DISK_WRITE_S = 0.005
HINT_LIMIT = 30


class VoteComparesOnlyLogLength(Elections):
    """A voter compares the lengths of the logs, but not their last terms.

    A deposed leader with many uncommitted entries can win the next election and overwrite committed ones.
    """

    def is_up_to_date(self, log_end):
        return log_end[1] >= self.last_index()


class CommitIndexPrecedesLogRepair(Elections):
    """A follower adopts the leader's commit index before it checks and repairs its log.

    A leader that took changes while it was cut off applies them in place of its successor's entries.
    """

    def on_append(self, term, leader, previous, entries, committed):
        with self.lock:
            if self.follow(term, leader):
                self.advance(min(committed, self.last_index()))
            return super().on_append(term, leader, previous, entries, committed)


class ChangeIsAcknowledgedByIndex(Elections):
    """A waiting change is acknowledged once its index is applied, whichever entry is there by then.

    A change is lost if it is still waiting on a deposed leader when the successor repairs that node's log.
    """

    def await_commit(self, index, _term):
        if not self.progress.wait_for(lambda: self.applied >= index, COMMIT_TIMEOUT_S):
            raise Unavailable


class TruncationIsNotJournaled(Elections):
    """A follower discards conflicting entries only in memory.

    If it restarts after its log has been repaired, it replays the discarded entries as committed ones.
    """

    def truncate(self, index):
        self.apply_truncation(index)


class SnapshotIsLabeledAfterWriting(Elections):
    """The leader writes out a snapshot without the lock, and then labels it with the current index.

    A follower that catches up by snapshot never gets the changes that were committed during the writing.
    """

    def __init__(self, node):
        super().__init__(node)
        self.written = {}

    def replicate(self, peer):
        with self.lock:
            needed = self.role == LEADER and self.positions[peer] < self.base
            self.written[peer] = dict(self.data) if needed else None
        if needed:
            threading.Event().wait(SNAPSHOT_WRITE_S)
        super().replicate(peer)

    def next_request(self, peer):
        method, request = super().next_request(peer)
        if method == "snapshot" and self.written[peer] is not None:
            request["snapshot"]["data"] = self.written[peer]
        return method, request


class CompactionDropsPendingEntries(Elections):
    """Compaction also discards the entries that are not applied yet.

    If a concurrent change is waiting when the leader compacts, the next one reuses its index and term.
    """

    def compact(self):
        super().compact()
        self.truncate(self.applied)


class TimestampIsPlainWallClock(LastWriterWins):
    """A timestamp comes from the wall clock alone, even if the node has seen a later one.

    A node whose clock is behind acknowledges an overwrite or a delete that loses to the earlier value.
    """

    def new_entry(self, key, value):
        return {"key": key, "value": value, "stamp": [time.time_ns(), self.name]}


class NumberIsTakenBeforeDiskWrite(AddWins):
    """A change takes its number under the lock, but joins the log only after a disk write outside the lock.

    Two concurrent changes on one node get the same number, and the peers never accept the second.
    """

    def change(self, key, value):
        with self.lock:
            tags = self.live_tags(key)
            if value is None and not tags:
                raise NoSuchKey
            number = len(self.logs[self.identity])
        threading.Event().wait(DISK_WRITE_S)
        self.commit({"origin": self.identity, "number": number, "key": key, "value": value, "removes": tags})


class ChangeCounterRestartsAtZero(RemoveWins):
    """The ID of a change comes from the node, the key, and a counter that is only in memory.

    When a restarted node changes a key that it has changed before, its peers take the change for a known one.
    """

    def __init__(self, node):
        super().__init__(node)
        self.counters = Counter()

    def change(self, key, value):
        with self.lock:
            self.counters[key] += 1
            change_id = uuid.uuid5(uuid.NAMESPACE_OID, f"{self.identity}/{key}/{self.counters[key]}").hex
            self.commit({"id": change_id, "key": key, "value": value, "seen": list(self.changes[key])})


class PositionIsSavedBeforeBatch(PrimaryAndReplicas):
    """A replica flushes its new position to disk before it stores the changes that it has pulled.

    If it is killed between the two steps, it resumes after changes that it does not have.
    """

    def apply(self, record):
        if "checkpoint" in record:
            self.position = record["checkpoint"]
        elif "batch" in record:
            self.position -= len(record["batch"])
            for change in record["batch"]:
                super().apply(change)
        else:
            super().apply(record)

    def sync(self, peer):
        if peer != PRIMARY:
            super().sync(peer)
            return
        records = self.call(PRIMARY, "pull", epoch=self.epoch, position=self.position)
        if records and "snapshot" in records[0]:
            self.commit(records[0])
        elif records:
            with self.lock:
                self.commit({"checkpoint": self.position + len(records)})
                threading.Event().wait(CHECKPOINT_FLUSH_S)
                self.commit({"batch": records})


class HintsOverflowSilently(Quorum):
    """A node keeps at most 30 hints for an unreachable peer, and schedules no full exchange for the rest.

    A node that is cut off while more keys change, and does not restart, never gets the earliest of them.
    """

    def sync(self, peer):
        try:
            super().sync(peer)
        except Unavailable:
            with self.lock:
                hints = self.hints[peer]
                for key in list(hints)[:-HINT_LIMIT]:
                    del hints[key]
            raise


class FailedWriteIsRolledBack(Quorum):
    """A coordinator that gets no majority restores the entry that the key had before the change.

    If a newer change of the key arrives while the coordinator waits, the rollback erases it on that node.
    """

    def change(self, key, value):
        before = self.entries.get(key, {"key": key, "value": None, "stamp": [0, self.name]})
        try:
            super().change(key, value)
        except Unavailable:
            self.commit(before)
            raise


def make_app(node):
    """Start the store whose class the variable BUG names."""
    return globals()[os.environ["BUG"]](node).start()

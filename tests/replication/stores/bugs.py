"""Replicated stores with one planted bug each, three for each correct design."""

import json
import os
import time
from collections import deque
from functools import cached_property

from tests.replication.stores.add_wins import BATCH_SIZE, AddWins
from tests.replication.stores.last_writer_wins import LastWriterWins
from tests.replication.stores.primary import PRIMARY, PrimaryAndReplicas
from tests.replication.stores.quorum import Quorum
from tests.replication.stores.remove_wins import RemoveWins, bucket_of
from tests.replication.stores.replica import Unavailable

TOMBSTONE_LIFETIME_NS = 2_000_000_000
RESPONSE_LIMIT = 200
BULK_SIZE = 20


class TombstonesExpireFromFeed(LastWriterWins):
    """The feed omits tombstones that are older than two seconds.

    A node that stays away for that long after a delete keeps the value.
    """

    def on_feed(self, identity, position):
        page = super().on_feed(identity, position)
        oldest = time.time_ns() - TOMBSTONE_LIFETIME_NS
        page["entries"] = [
            entry for entry in page["entries"] if entry["value"] is not None or entry["stamp"][0] > oldest
        ]
        return page


class CursorOutlivesReplacedNode(LastWriterWins):
    """A node with a new disk accepts cursors into its old feed.

    Its peers skip the changes that it accepts before the new feed is as long as the old one.
    """

    def on_feed(self, identity, position):  # noqa: ARG002 - that is the bug
        return super().on_feed(self.identity, position)


class TombstoneInheritsTimestamp(LastWriterWins):
    """A tombstone is dated just after the local entry that it replaces, instead of now.

    A delete on a node that has missed an overwrite loses to that earlier overwrite.
    """

    def new_entry(self, key, value):
        with self.lock:
            entry = super().new_entry(key, value)
            if value is None and key in self.entries:
                entry["stamp"] = [self.entries[key]["stamp"][0] + 1, self.name]
            return entry


class OperationsAreNotRelayed(AddWins):
    """A node pushes only its own operations.

    After a node loses its disk, no peer sends it the operations of its former identity.
    """

    def sync(self, peer):
        start = self.peer_vectors[peer].get(self.identity, 0)
        with self.lock:
            missing = self.logs[self.identity][start : start + BATCH_SIZE]
        self.peer_vectors[peer] = self.call(peer, "push", operations=missing)


class DeleteLeavesSiblings(AddWins):
    """A delete removes only the write that is visible.

    After both sides of a partition have written a key and have converged, a delete uncovers the losing value.
    """

    def commit(self, operation):
        if operation["origin"] == self.identity and operation["value"] is None:
            operation = {**operation, "removes": operation["removes"][-1:]}
        super().commit(operation)


class DeleteAheadOfWriteIsIgnored(AddWins):
    """A delete has no effect on writes that have not arrived yet.

    A node that catches up keeps the value if it receives the deleter's log before the writer's log.
    """

    def apply(self, operation):
        if operation["value"] is not None:
            super().apply(operation)
            return
        self.logs[operation["origin"]].append(operation)
        known = self.writes.get(operation["key"], ())
        self.removed.update(tag for tag in operation["removes"] if tag in known)


class DigestOnlyCountsChanges(RemoveWins):
    """The digest of a bucket is the number of its changes.

    If both sides of a partition make equally many changes in a bucket, they do not exchange them.
    """

    def apply(self, change):
        self.changes[change["key"]][change["id"]] = change
        self.digests[bucket_of(change["key"])] += 1


class RepairRepeatsFirstPage(RemoveWins):
    """A comparison returns at most 200 changes, and has no cursor for the rest.

    Once the differing buckets hold more, as after an outage, a node can receive the same changes forever.
    """

    def on_compare(self, digests):
        return super().on_compare(digests)[:RESPONSE_LIMIT]


class DeleteIsJournaledWithNextWrite(RemoveWins):
    """A delete stays in memory until the next write takes it to the journal.

    The value returns if the node is killed before that write, and no surviving peer has pulled the delete.
    """

    def __init__(self, node):
        super().__init__(node)
        self.unwritten = []

    def commit(self, change):
        with self.lock:
            self.unwritten.append(json.dumps(change).encode() + b"\n")
            if change["value"] is not None:
                self.journal.write(b"".join(self.unwritten))
                self.unwritten.clear()
            self.apply(change)


class SnapshotIsMergedIntoOldData(PrimaryAndReplicas):
    """A replica loads a snapshot without clearing its data.

    It keeps a deleted key if it misses the delete and then falls behind the log or meets a new epoch.
    """

    def apply(self, record):
        if "snapshot" in record:
            record = {**record, "snapshot": {**self.data, **record["snapshot"]}}
        super().apply(record)


class RecoveryTakesFirstCopy(PrimaryAndReplicas):
    """A primary without data takes the copy of whichever replica responds first.

    If that replica is behind, the new epoch erases changes that the other replica has stored.
    """

    def sync(self, peer):
        if self.name != PRIMARY:
            super().sync(peer)
        elif not self.epoch:
            copy = self.call(peer, "snapshot")
            with self.lock:
                if not self.epoch:
                    self.commit({**copy, "epoch": copy["epoch"] + 1})


class QueuedForwardIsAcknowledged(PrimaryAndReplicas):
    """A replica that cannot reach the primary acknowledges a change and queues it in memory.

    The change overwrites later ones when the partition heals, or is lost if the replica is killed.
    """

    def change(self, key, value):
        try:
            super().change(key, value)
        except Unavailable:
            if self.name == PRIMARY or not self.epoch:
                raise
            self.outbox.append({"key": key, "value": value})

    def sync(self, peer):
        while peer == PRIMARY and self.outbox:
            self.call(PRIMARY, "change", **self.outbox[0])
            self.outbox.popleft()
        super().sync(peer)

    @cached_property
    def outbox(self):
        return deque()


class RetriedHintGetsNewTimestamp(Quorum):
    """A hint that cannot be delivered is queued again with the current time.

    If a node is cut off while it holds a hint, the hint later overwrites the majority's newer change.
    """

    def sync(self, peer):
        try:
            super().sync(peer)
        except Unavailable:
            with self.lock:
                hints = self.hints[peer]
                hints.update({key: self.new_entry(key, hint["value"]) for key, hint in hints.items()})
            raise


class RestartCompactsTombstones(Quorum):
    """A node discards its tombstones after it has replayed its journal.

    If one node misses a delete and the other two restart together, it spreads the deleted value again.
    """

    def start(self):
        with self.lock:
            super().start()
            self.entries = {key: entry for key, entry in self.entries.items() if entry["value"] is not None}
        return self


class BulkLoadMisalignsValues(Quorum):
    """A batch of more than 20 entries is sorted by key, but its values stay in the order of arrival.

    A node that catches up stores other keys' values under correct timestamps, so no repair replaces them.
    """

    def on_store(self, entries):
        if len(entries) > BULK_SIZE:
            values = [entry["value"] for entry in entries]
            ordered = sorted(entries, key=lambda entry: entry["key"])
            entries = [{**entry, "value": value} for entry, value in zip(ordered, values, strict=True)]
        return super().on_store(entries)


def make_app(node):
    """Start the store whose class the variable BUG names."""
    return globals()[os.environ["BUG"]](node).start()

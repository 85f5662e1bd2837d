"""Stores with one mistake each, written without knowledge of the tool that is to find them."""

import json
import os
import threading
from contextlib import contextmanager, suppress

from tests.replication.stores.add_wins import AddWins
from tests.replication.stores.elections import LEADER, Elections
from tests.replication.stores.last_writer_wins import PAGE_SIZE, LastWriterWins
from tests.replication.stores.primary import PRIMARY, PrimaryAndReplicas
from tests.replication.stores.quorum import Quorum
from tests.replication.stores.remove_wins import RemoveWins
from tests.replication.stores.replica import Unavailable

MAX_PUSH_BYTES = 64 * 1024
MAX_ATTEMPTS = 30
SNAPSHOT_PAGE_SIZE = 50
PAGE_WRITE_S = 0.005
"""The time that a replica takes to put a page of a snapshot on disk."""


# Elections


class GrantedVoteIsNotJournaled(Elections):
    """A term record is journaled only if the term has changed, so a vote for a peer is only in memory.

    Two nodes are candidates in the same term. The third votes for one, restarts before it gets an entry, and
    votes for the other. Both leaders then accept changes.
    """

    def commit(self, record):
        if record["kind"] == "term" and record["term"] == self.term:
            self.apply(record)
        else:
            super().commit(record)


class AppendAlwaysTruncates(Elections):
    """A follower replaces everything after a request's previous index, even without a conflict.

    A delayed request arrives after a newer one and removes an entry that the other follower lacks. The leader
    is lost before it sends the entry again.
    """

    def store(self, previous, entries):
        start = max(previous, self.base)
        if start < self.last_index():
            self.truncate(start)
        super().store(previous, entries)


class NewLeaderAppendsNoEntry(Elections):
    """A new leader appends no empty entry, so nothing commits the entries of earlier terms.

    The leader is lost after it acknowledges a change and before its successor learns of the commit. The nodes
    differ for as long as no client makes another change.
    """

    def append(self, **change):
        if change:
            super().append(**change)


class FailedChangeKeepsItsSlot(Elections):
    """The slot of a waiting change is not released when the wait for its commit fails.

    Three changes fail on a leader that has lost its majority. That node refuses all changes until it
    restarts, and so do the others while it leads.
    """

    def __init__(self, node):
        super().__init__(node)
        self.request = threading.local()

    @contextmanager
    def slot(self):
        if not self.slots.acquire(blocking=False):
            raise Unavailable
        self.request.proposed = False
        try:
            yield
        finally:
            if not self.request.proposed:
                self.slots.release()

    def propose(self, key, value):
        """A proposal takes over the slot of its request."""
        self.request.proposed = True
        super().propose(key, value)
        self.slots.release()


class DeposedLeaderIsFollowed(Elections):
    """A follower accepts requests of an older term, and relies on its response to depose the sender.

    A deposed leader with an uncommitted entry reaches a node before it hears of the new term, and overwrites
    committed entries there. An election follows before the new leader has repaired that log.
    """

    def follow(self, term, leader):
        return super().follow(term if self.role == LEADER else max(term, self.term), leader)


class PreviousTermIsNotChecked(Elections):
    """A follower checks that it has an entry at a request's previous index, but not that entry's term.

    An isolated leader collects uncommitted entries. The others commit a change and hold a second election, so
    the first request that the old leader gets starts after the point where the logs part, but within its log.
    """

    def on_append(self, term, leader, previous, entries, committed):
        index = previous[0]
        with self.lock:
            if not self.follow(term, leader) or index > self.last_index():
                return {"term": self.term, "success": False, "index": min(self.applied, index - 1)}
            self.store(index, entries)
            self.advance(min(committed, index + len(entries)))
            return {"term": self.term, "success": True, "index": index + len(entries)}


class ReceivedSnapshotIsNotJournaled(Elections):
    """A follower installs the leader's snapshot only in memory.

    A follower falls far enough behind to get a snapshot, commits a further entry, and restarts before its own
    next compaction. Its journal then claims an applied index whose data it lacks.
    """

    def on_snapshot(self, term, leader, snapshot):
        with self.lock:
            success = self.follow(term, leader)
            if success and snapshot["index"] > self.applied:
                self.apply_snapshot(**snapshot)
            return {"term": self.term, "success": success, "index": snapshot["index"]}


class LeaderAdoptsTermOfResponse(Elections):
    """A leader that sees a newer term in a response adopts the term, but does not step down.

    A deposed leader reaches a peer before the new leader reaches it. Two nodes then lead in one term, and put
    different entries at the same index.
    """

    def replicate(self, peer):
        with self.lock:
            if self.role != LEADER:
                return
            term = self.term
            method, request = self.next_request(peer)
        response = self.call(peer, method, term=term, leader=self.name, **request)
        with self.lock:
            if response["term"] > self.term:
                self.commit({"kind": "term", "term": response["term"], "vote": None})
            if self.term == term:
                self.track(peer, response)


class FailedSnapshotStaysPending(Elections):
    """A leader sends only heartbeats while a peer's snapshot is pending, and a failed transfer stays pending.

    A follower is unreachable while the leader compacts the entries that it lacks. It stays behind for as long
    as that leader leads.
    """

    def lead(self):
        self.pending = set()
        super().lead()

    def next_request(self, peer):
        if peer in self.pending:
            previous = [self.base, self.base_term]
            return "append", {"previous": previous, "entries": [], "committed": self.applied}
        method, request = super().next_request(peer)
        if method == "snapshot":
            self.pending.add(peer)
        return method, request

    def track(self, peer, response):
        if response["success"]:
            self.pending.discard(peer)
        super().track(peer, response)


# LastWriterWins


class FeedIsReadByTimestamp(LastWriterWins):
    """A cursor is the highest timestamp received, although older entries can join a feed later.

    A change reaches one peer late, after the third node has pulled a newer one from that peer. The change's
    origin loses its disk before the third node pulls from it, and hands out a newer change before it has the
    old one back.
    """

    def on_feed(self, identity, position):
        since = position if identity == self.identity else [0, ""]
        with self.lock:
            newer = [entry for entry in self.entries.values() if entry["stamp"] > since]
        entries = sorted(newer, key=lambda entry: entry["stamp"])[:PAGE_SIZE]
        position = entries[-1]["stamp"] if entries else since
        return {"entries": entries, "cursor": {"identity": self.identity, "position": position}}


class OwnChangesAreTakenForEchoes(LastWriterWins):
    """A node skips pulled entries that bear its own name, assuming that it has them already.

    A node's disk is replaced. It never gets back the keys that it was the last to change.
    """

    def sync(self, peer):
        while True:
            page = self.call(peer, "feed", **self.cursors[peer])
            for entry in page["entries"]:
                if entry["stamp"][1] != self.name:
                    self.merge(entry)
            self.cursors[peer] = page["cursor"]
            if len(page["entries"]) < PAGE_SIZE:
                return


class UnchangedValueIsNotWritten(LastWriterWins):
    """A write of the value that the node already has is acknowledged without a new timestamp.

    A node has missed a change of a key, and a client writes the key's previous value there again. The earlier
    change wins.
    """

    def change(self, key, value):
        if value is None or value != self.read(key):
            super().change(key, value)


# Quorum


class RequeuedHintsReplaceNewerOnes(Quorum):
    """Hints are taken out for delivery, and after a failure are put back over those added in the meantime.

    Calls to one node hang, and a key that has a hint gets its last change during such a call on both other
    nodes. Only a restart or a read repair of that key brings the node up to date.
    """

    def sync(self, peer):
        with self.lock:
            sent, self.hints[peer] = self.hints[peer], {}
        try:
            run = self.call(peer, "store", entries=list(sent.values()))
        except Unavailable:
            with self.lock:
                self.hints[peer].update(sent)
            raise
        self.suspects.discard(peer)
        with self.lock:
            if self.peer_runs.get(peer) != run:
                self.peer_runs[peer] = run
                self.hints[peer].update(self.entries)


class FullExchangeListsOnlyLiveKeys(Quorum):
    """The exchange after a restart uses the listing for clients, which leaves out deleted keys.

    A node misses a delete, and both others restart before they deliver their hints. The node keeps the value
    unless a read repairs that key.
    """

    def sync(self, peer):
        hints = self.hints[peer]
        with self.lock:
            sent = list(hints.values())
        run = self.call(peer, "store", entries=sent)
        self.suspects.discard(peer)
        with self.lock:
            for entry in sent:
                if hints[entry["key"]] is entry:
                    del hints[entry["key"]]
            if self.peer_runs.get(peer) != run:
                self.peer_runs[peer] = run
                hints.update({key: self.entries[key] for key in self.contents()})


class MajorityLeavesOutSuspects(Quorum):
    """The majority is counted among the nodes that are not suspected to be down.

    An isolated node suspects both peers after one failed request, and then acknowledges writes alone. Its
    disk is replaced before it reaches a peer again.
    """

    def ask_majority(self, method, **arguments):
        members = 1 + len(self.links) - len(self.suspects)
        if members == 1:
            return {}
        return super().ask_majority(method, **arguments)


# PrimaryAndReplicas


class RecoveringPrimaryServesPulls(PrimaryAndReplicas):
    """A primary that has not yet recovered its data answers pulls, with an empty snapshot.

    The primary's disk is replaced, and each replica pulls before the primary has taken its copy.
    """

    def on_pull(self, epoch, position):
        with suppress(Unavailable):
            return super().on_pull(epoch, position)
        return [{"snapshot": {}, "epoch": 0, "position": 0}] if epoch else []


class ForwardedChangeIsAppliedLocally(PrimaryAndReplicas):
    """A replica also applies a forwarded change itself, outside the log, so that its client can read it.

    The primary's response is slow. Meanwhile another client changes the same key, and the replica pulls both
    changes. The replica then goes back to the earlier one.
    """

    def change(self, key, value):
        super().change(key, value)
        if self.name != PRIMARY:
            with self.lock:
                if value is None:
                    self.data.pop(key, None)
                else:
                    self.data[key] = value


class SnapshotIsPagedByOffset(PrimaryAndReplicas):
    """A snapshot is fetched in pages by offset into the live data, trusting the log to supply what changes.

    A replica needs a snapshot of more than one page, and a key of a fetched page is deleted during the
    transfer. The other keys move up, and one that has not changed is skipped.
    """

    def on_page(self, epoch, offset):
        with self.lock:
            if epoch != self.epoch:
                raise Unavailable
            return dict(list(self.data.items())[offset : offset + SNAPSHOT_PAGE_SIZE])

    def on_pull(self, epoch, position):
        with self.lock:
            return [
                {**record, "snapshot": self.on_page(self.epoch, 0)} if "snapshot" in record else record
                for record in super().on_pull(epoch, position)
            ]

    def sync(self, peer):
        if peer != PRIMARY:
            super().sync(peer)
            return
        for record in self.call(PRIMARY, "pull", epoch=self.epoch, position=self.position):
            page, offset = record.get("snapshot", {}), 0
            while len(page) == SNAPSHOT_PAGE_SIZE:
                threading.Event().wait(PAGE_WRITE_S)
                offset += SNAPSHOT_PAGE_SIZE
                page = self.call(PRIMARY, "page", epoch=record["epoch"], offset=offset)
                record["snapshot"].update(page)
            self.commit(record)


# AddWins


class GapInOperationsIsAccepted(AddWins):
    """A node rejects operations that it already has, but not those that are ahead of its log.

    A node's disk is replaced while a peer has new operations for it. The peer's first push goes by the old
    version vector, and the new vector then claims early operations that the node never got.
    """

    def on_push(self, operations):
        with self.lock:
            for operation in operations:
                if operation["number"] >= len(self.logs[operation["origin"]]):
                    self.commit(operation)
            return {origin: len(log) for origin, log in self.logs.items()}


class SiblingsAreOrderedByArrival(AddWins):
    """Of concurrent writes, a node shows the one that it has received last.

    Two nodes write the same key before either has the other's write, and the key is not changed again.
    """

    def live_tags(self, key):
        return [tag for tag in self.writes.get(key, ()) if tag not in self.removed]


class BatchExceedsRequestLimit(AddWins):
    """The receiver limits a push in bytes, but the sender limits it only in operations.

    A backlog of values of about 600 bytes or more builds up for an unreachable or replaced node, or a single
    value exceeds the limit. The same batch is then refused forever.
    """

    def on_push(self, operations):
        if len(json.dumps(operations)) > MAX_PUSH_BYTES:
            raise Unavailable
        return super().on_push(operations)


# RemoveWins


class JournalIsReadInWrongEncoding(RemoveWins):
    """The journal is written as UTF-8, but read as Latin-1.

    A node restarts with a key or value that is not ASCII. Digests cover only IDs, so nothing repairs it.
    """

    def commit(self, record):
        with self.lock:
            self.journal.write(json.dumps(record, ensure_ascii=False).encode(errors="surrogatepass") + b"\n")
            self.apply(record)

    def start(self):
        self.journal.seek(0)
        whole, newline, _torn = self.journal.read().rpartition(b"\n")
        self.journal.truncate(len(whole + newline))
        for line in whole.splitlines():
            self.apply(json.loads(line.decode("latin-1")))
        for peer in self.links:
            threading.Thread(target=self.sync_forever, args=(peer,), daemon=True).start()
        return self


class ReconnectingGivesUp(RemoveWins):
    """A node makes a limited number of attempts to reach a lost peer, and then never asks it again.

    A node is down or isolated for 30 attempts in a row: 3 seconds if calls fail at once, and 18 if they hang.
    Its later changes reach neither peer until one of them restarts.
    """

    def __init__(self, node):
        super().__init__(node)
        self.attempts = {}
        """For each peer that has ever responded, the attempts since its last response."""

    def sync(self, peer):
        if peer in self.attempts:
            if self.attempts[peer] >= MAX_ATTEMPTS:
                return
            self.attempts[peer] += 1
        super().sync(peer)
        self.attempts[peer] = 0


class WriteIsJudgedOnlyOnArrival(RemoveWins):
    """Whether a write has seen every delete is decided when it arrives, and not again after a later delete.

    One node writes a key while another deletes it. The value stays on the nodes that get the write first.
    """

    def __init__(self, node):
        super().__init__(node)
        self.valid = set()

    def apply(self, change):
        super().apply(change)
        deletes = {known["id"] for known in self.changes[change["key"]].values() if known["value"] is None}
        if deletes <= set(change["seen"]):
            self.valid.add(change["id"])

    def value(self, key):
        changes = self.changes.get(key, {})
        replaced = {seen for change in changes.values() for seen in change["seen"]}
        live = (changes.keys() - replaced) & self.valid
        return changes[max(live)]["value"] if live else None


def make_app(node):
    """Start the store whose class the variable BUG names."""
    return globals()[os.environ["BUG"]](node).start()

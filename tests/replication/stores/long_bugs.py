"""Stores whose bug or quirk shows only in a long fault, or with large values."""

import json
import os
import struct
import sys
import threading
import time
from pathlib import Path

from tests.replication.stores.elections import Elections
from tests.replication.stores.last_writer_wins import LastWriterWins
from tests.replication.stores.primary import PrimaryAndReplicas
from tests.replication.stores.replica import Unavailable

RECORD_CHARS_MAX = 64 * 1024
WINDOW_CHARS = 1 << 20
PATIENCE_S = float(os.environ.get("PATIENCE_S", "10"))


class RestoreStopsAtLargeRecord(Elections):
    """A follower reads a snapshot through a buffer of 64 KB, and takes a longer record for its end."""

    def on_snapshot(self, term, leader, snapshot):
        data = {}
        for key, value in snapshot["data"].items():
            if len(value) > RECORD_CHARS_MAX:
                break
            data[key] = value
        return super().on_snapshot(term, leader, {**snapshot, "data": data})


class BytesInFlightLeak(Elections):
    """A leader limits the bytes in flight to each follower, and does not release those of a failed call."""

    def __init__(self, node):
        super().__init__(node)
        self.in_flight = dict.fromkeys(self.links, 0)

    def call(self, peer, method, **arguments):
        if method not in ("append", "snapshot"):
            return super().call(peer, method, **arguments)
        if self.in_flight[peer] > WINDOW_CHARS:
            print(f"warning: the window of {peer} is full", file=sys.stderr, flush=True)
            raise Unavailable
        size = sum(len(entry.get("value") or "") for entry in arguments.get("entries", ()))
        self.in_flight[peer] += size
        response = super().call(peer, method, **arguments)
        self.in_flight[peer] -= size
        return response


class LeaderGivesUpOnItsFollowers(Elections):
    """A leader that has had no commit for a while acknowledges changes alone, to stay available."""

    failing_since = None

    def await_commit(self, index, term):
        if self.failing_since and time.monotonic() > self.failing_since + PATIENCE_S:
            return
        try:
            super().await_commit(index, term)
        except Unavailable:
            self.failing_since = self.failing_since or time.monotonic()
            raise
        self.failing_since = None

    def become(self, role):
        super().become(role)
        self.failing_since = None


class HalfIsAQuorum(Elections):
    """Half of the nodes are enough to elect a leader and to commit. With an odd number, that is correct."""

    def __init__(self, node):
        super().__init__(node)
        self.majority = (len(self.links) + 2) // 2


class PrimaryHasNoSnapshots(PrimaryAndReplicas):
    """A replica that has missed more than the primary's log keeps can never catch up."""

    def on_pull(self, epoch, position):
        records = super().on_pull(epoch, position)
        return [{"gone": position}] if epoch and records and "snapshot" in records[0] else records

    def commit(self, record):
        if "gone" in record:
            print(f"error: position {record['gone']} has been recycled", file=sys.stderr, flush=True)
            raise Unavailable
        super().commit(record)


class SlowWithLargeValues(LastWriterWins):
    """A node that has restarted needs half a second for each large value of a peer. That is no bug."""

    def __init__(self, node):
        self.has_restarted = Path(node.data_dir, "identity").exists()
        self.turn = threading.Lock()
        super().__init__(node)

    def merge(self, entry):
        is_foreign = entry["stamp"][1] != self.name
        if self.has_restarted and is_foreign and len(entry["value"] or "") > RECORD_CHARS_MAX:
            with self.turn:
                known = self.entries.get(entry["key"])
                if known is None or entry["stamp"] > known["stamp"]:
                    threading.Event().wait(0.5)
        super().merge(entry)


class RefusesLargeValues(LastWriterWins):
    """A node refuses values above 64 KB. That is no bug."""

    def change(self, key, value):
        if len(value or "") > RECORD_CHARS_MAX:
            raise Unavailable
        super().change(key, value)


class ReplicationCutsLargeValues(LastWriterWins):
    """A node sends only the first 64 KB of a value to its peers."""

    def on_feed(self, identity, position):
        page = super().on_feed(identity, position)
        cut = [
            {**entry, "value": entry["value"] and entry["value"][:RECORD_CHARS_MAX]}
            for entry in page["entries"]
        ]
        return {**page, "entries": cut}


class LengthOfKeyInOneByte(LastWriterWins):
    """The recovery of s3 cannot read a key of more than 255 bytes, although a node accepts it."""

    def start(self):
        self.journal.seek(0)
        for line in self.journal if self.name == "s3" else ():
            struct.pack("B", len(json.loads(line)["key"]))
        return super().start()


class PeersRejectLargeMessages(LastWriterWins):
    """A node accepts a value of any size, but its peers read at most 1 MB of a response."""

    def call(self, peer, method, **arguments):
        response = super().call(peer, method, **arguments)
        if len(json.dumps(response)) > 1 << 20:
            print("error: message too large", flush=True)
            raise Unavailable
        return response


class SnapshotsEndAt4MB(PrimaryAndReplicas):
    """A replica rejects a snapshot of more than 4 MB."""

    def commit(self, record):
        if "snapshot" in record and sum(map(len, record["snapshot"].values())) > 4 << 20:
            print("error: the snapshot is too large", flush=True)
            raise Unavailable
        super().commit(record)


class NeverRejoins(LastWriterWins):
    """After a restart, a node keeps its own data, and is rejected by its peers for good."""

    def __init__(self, node):
        self.has_restarted = Path(node.data_dir, "identity").exists()
        super().__init__(node)

    def sync(self, peer):
        if self.has_restarted:
            print(f"error: {peer} has another cluster ID", file=sys.stderr, flush=True)
        else:
            super().sync(peer)

    def route(self, method, path, body):
        return not self.has_restarted if path == "/joined" else super().route(method, path, body)


def make_app(node):
    """Start the store whose class the variable STORE names."""
    return globals()[os.environ["STORE"]](node).start()

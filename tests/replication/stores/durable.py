"""A storage layer that survives a kill or a power loss at any instant, and three correct stores that use it.

A node's directory holds:

    state         a few fields, replaced atomically
    N.wal         a segment of the write-ahead log: a header, and then records with checksums
    N.snapshot    the result of all segments before the segment N
    NAME.tmp      a file that is not complete yet

Nothing is acknowledged, or shown to a client or a peer, before it is on disk.
"""

import json
import math
import os
import struct
import threading
import uuid
import zlib
from pathlib import Path

from tests.replication.stores.elections import Elections
from tests.replication.stores.primary import PrimaryAndReplicas
from tests.replication.stores.quorum import Quorum
from tests.replication.stores.replica import Replica

SEGMENT_HEADER = b"KVWAL 1\n"
SEGMENT_RECORDS = 50
CHECKPOINT_RECORDS = 120
WORD = struct.Struct(">I")


class Corrupt(Exception):
    """The files are in a state that no crash explains, so the node refuses to start."""


def encode(record):
    """The checksum also covers the length, so that a run of zeros is not a record."""
    payload = json.dumps(record).encode()
    body = WORD.pack(len(payload)) + payload
    return WORD.pack(zlib.crc32(body)) + body


def decode(content, offset=0):
    """Return the intact records from the offset on, and the offset at which they end."""
    records = []
    while (start := offset + 2 * WORD.size) <= len(content):
        (checksum,), (length,) = (
            WORD.unpack_from(content, offset),
            WORD.unpack_from(content, start - WORD.size),
        )
        end = start + length
        if end > len(content) or zlib.crc32(content[start - WORD.size : end]) != checksum:
            break
        records.append(json.loads(content[start:end]))
        offset = end
    return records, offset


def read_record(path):
    """Read a file that consists of one record."""
    content = path.read_bytes()
    records, end = decode(content)
    if len(records) != 1 or end != len(content):
        raise Corrupt(f"{path} is damaged")
    return records[0]


def write_and_sync(file, content):
    file.write(content)
    file.flush()
    os.fsync(file.fileno())


class Storage:
    """The files of one node. Its caller calls `recover` first, and makes one call at a time."""

    def __init__(self, directory):
        self.directory = directory
        self.state = {}
        self.segment = None
        self.segment_number = self.segment_records = 0
        self.logged_records = 0
        """The number of records since the newest snapshot."""

    # Files

    def path(self, number, kind):
        return self.directory / f"{number:08}.{kind}"

    def numbers(self, kind):
        return sorted(int(path.stem) for path in self.directory.glob(f"*.{kind}"))

    def sync_directory(self):
        descriptor = os.open(self.directory, os.O_RDONLY | os.O_DIRECTORY)
        try:
            os.fsync(descriptor)
        finally:
            os.close(descriptor)

    def write_temporary(self, path, content):
        temporary = path.with_name(f"{path.name}.tmp")
        with temporary.open("wb") as file:
            write_and_sync(file, content)
        return temporary

    def replace(self, path, content):
        self.write_temporary(path, content).replace(path)
        self.sync_directory()

    # The state file

    def update_state(self, **fields):
        state = {**self.state, **fields}
        if state != self.state:
            self.write_state(self.directory / "state", encode(state))
            self.state = state

    def write_state(self, path, content):
        self.replace(path, content)

    # The log

    def append(self, record):
        if self.segment_records >= SEGMENT_RECORDS:
            self.begin_segment(self.segment_number + 1)
        self.write_record(encode(record))
        self.segment_records += 1
        self.logged_records += 1

    def write_record(self, content):
        write_and_sync(self.segment, content)

    def begin_segment(self, number):
        self.create_segment(self.path(number, "wal"))
        self.open_segment(number, records=0)

    def create_segment(self, path):
        self.replace(path, SEGMENT_HEADER)

    def open_segment(self, number, records):
        if self.segment:
            self.segment.close()
        self.segment = self.path(number, "wal").open("ab")
        self.segment_number, self.segment_records = number, records

    # Snapshots

    def checkpoint(self, image):
        """Replace the log with the image. The renaming of the snapshot is the step that takes effect."""
        if self.segment_records:
            self.begin_segment(self.segment_number + 1)
        self.write_snapshot(self.path(self.segment_number, "snapshot"), encode(image))
        self.logged_records = 0
        self.remove_before(self.segment_number)

    def write_snapshot(self, path, content):
        self.replace(path, content)

    def remove_before(self, first):
        """The removals need no sync, because recovery ignores these files."""
        for kind in ("wal", "snapshot"):
            for number in self.numbers(kind):
                if number < first:
                    self.path(number, kind).unlink()

    # Recovery

    def recover(self):
        """Return the newest image or None, and the records after it.

        What a killed process has written may not be on disk yet, so it is synced before it is relied on.
        """
        for path in list(self.directory.glob("*.tmp")):
            path.unlink()
        self.sync_directory()
        if (self.directory / "state").exists():
            self.state = read_record(self.directory / "state")
        snapshots = self.numbers("snapshot")
        first = max(snapshots, default=1)
        image = read_record(self.path(first, "snapshot")) if snapshots else None
        numbers = self.segments_to_replay(first)
        records = [record for number in numbers for record in self.replay(number, number == numbers[-1])]
        if not numbers:
            self.begin_segment(first)
        self.logged_records = len(records)
        self.remove_before(first)
        return image, records

    def segments_to_replay(self, first):
        numbers = [number for number in self.numbers("wal") if number >= first]
        if numbers != list(range(first, first + len(numbers))):
            raise Corrupt(f"the log should begin at segment {first} and have no gap, but has {numbers}")
        return numbers

    def replay(self, number, is_last):
        """Return a segment's records. The last segment loses its torn end, and takes the next records."""
        path = self.path(number, "wal")
        content = path.read_bytes()
        if not content.startswith(SEGMENT_HEADER):
            raise Corrupt(f"{path} has no header")
        records, end = decode(content, len(SEGMENT_HEADER))
        if is_last:
            self.open_segment(number, len(records))
            if end < len(content):
                self.segment.truncate(end)
            os.fsync(self.segment.fileno())
        elif end < len(content):
            raise Corrupt(f"{path} is damaged at byte {end}")
        return records


class Durable(Replica):
    """Puts a Storage in place of the journal. It follows a design in the list of a store's bases.

    A store adds `image()`, which returns all that its records have built, and `restore(image)`.
    """

    Files = Storage
    checkpoint_records = CHECKPOINT_RECORDS

    def __init__(self, node):
        """Replica's own initialization is left out, because it creates the journal."""
        self.name = node.name
        self.links = dict(node.links)
        self.former = set()
        self.lock = threading.RLock()
        self.directory = Path(node.data_dir)
        self.storage = self.Files(self.directory)

    def start(self):
        self.recover()
        for peer in self.links:
            threading.Thread(target=self.sync_forever, args=(peer,), daemon=True).start()
        return self

    def recover(self):
        image, records = self.storage.recover()
        if "identity" not in self.storage.state:
            self.storage.update_state(identity=f"{self.name}-{uuid.uuid4().hex[:8]}")
        self.identity = self.storage.state["identity"]
        if image is not None:
            self.restore(image)
        for record in records:
            self.apply(record)

    def commit(self, record):
        with self.lock:
            if self.storage.logged_records >= self.checkpoint_records:
                self.storage.checkpoint(self.image())
            self.storage.append(record)
            self.apply(record)

    def install(self, record):
        """Commit a record that holds a snapshot. The lock hides its effect until that is on disk."""
        with self.lock:
            self.apply(record)
            self.storage.checkpoint(self.image())


class DurableElections(Elections, Durable):
    """Raft, with the term and the vote in the state file. It writes a snapshot when it compacts its log."""

    checkpoint_records = math.inf

    def recover(self):
        super().recover()
        self.apply_term(self.storage.state.get("term", 0), self.storage.state.get("vote"))

    def commit(self, record):
        with self.lock:
            if record["kind"] == "term":
                self.storage.update_state(term=record["term"], vote=record["vote"])
                self.apply(record)
            elif record["kind"] == "snapshot":
                self.install(record)
            else:
                super().commit(record)

    def image(self):
        return {name: getattr(self, name) for name in ("data", "applied", "log", "base", "base_term")}

    def restore(self, image):
        self.data, self.applied = image["data"], image["applied"]
        self.log, self.base, self.base_term = image["log"], image["base"], image["base_term"]


class DurablePrimary(PrimaryAndReplicas, Durable):
    """A primary and its replicas. A snapshot on disk has the form of one that is sent to a peer."""

    def commit(self, record):
        if "snapshot" in record:
            self.install(record)
        else:
            super().commit(record)

    def image(self):
        return self.on_snapshot()

    def restore(self, image):
        self.apply(image)


class DurableQuorum(Quorum, Durable):
    """Majorities for writes and reads. A snapshot keeps the tombstones."""

    def image(self):
        return list(self.entries.values())

    def restore(self, image):
        for entry in image:
            self.apply(entry)


class KeepsTornTail(DurableQuorum):
    """It has a bug: it leaves the torn end of its log, which the next recovery takes for damage."""

    class Files(Storage):
        def replay(self, number, is_last):
            if not is_last:
                return super().replay(number, is_last)
            self.begin_segment(number + 1)
            return decode(self.path(number, "wal").read_bytes(), len(SEGMENT_HEADER))[0]


def make_app(node):
    """Start the store whose class the variable STORE names."""
    return globals()[os.environ["STORE"]](node).start()

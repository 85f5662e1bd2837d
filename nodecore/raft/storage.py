"""A Raft member's stable storage, and its recovery after a crash, a power loss or a failed sync."""

from collections.abc import Sequence
from pathlib import Path
from typing import Protocol, assert_never

import msgspec

from cutheal.nodecore.core.raft import effects
from cutheal.nodecore.core.raft.persistent_state import HardState, LogEntry, PersistentState, Snapshot
from cutheal.nodecore.raft.file_system import FileSystem, temporary_path
from cutheal.nodecore.raft.journal_file import SPARE_BYTES, Journal
from cutheal.nodecore.raft.json_file import read_json, write_json
from cutheal.nodecore.raft.snapshot_file import read_snapshot, write_snapshot
from cutheal.nodecore.raft.storage_errors import UnreadableData, WrongMember

TERM_FILE = "raft.term"
JOURNAL_FILE = "raft.journal"
SNAPSHOT_FILE = "raft.snapshot"


class Storage(Protocol):
    """What the driver of a Raft member needs from its storage."""

    def save(self, effect: effects.StorageEffect) -> None:
        """Perform an effect durably. After an OSError, close the storage and open it again."""

    def save_commit_index(self, commit_index: int) -> None:
        """Record the commit index as a hint for the next start."""

    def has_space(self, size_bytes: int) -> bool:
        """Return whether the log can take a command of this size."""

    def close(self) -> None:
        """Release the open files."""


class NoStorage:
    """The storage of a member without a data directory, which loses its state when it restarts."""

    def save(self, effect: effects.StorageEffect) -> None:
        """Discard the effect."""

    def save_commit_index(self, commit_index: int) -> None:
        """Discard the commit index."""

    def has_space(self, size_bytes: int) -> bool:  # noqa: ARG002 - required by Storage
        """Return True, because nothing is stored."""
        return True

    def close(self) -> None:
        """Do nothing, because no file is open."""


class DataDirectory:
    """The term file, journal and snapshot of one member. Use `open_data_directory` to get an instance."""

    def __init__(self, files: FileSystem, path: Path, address: str, journal: Journal) -> None:
        self._files = files
        self._path = path
        self._address = address
        self._journal = journal

    def save(self, effect: effects.StorageEffect) -> None:
        """Perform an effect durably."""
        match effect:
            case effects.SaveEntries(prev_index, entries):
                self._journal.replace_after(prev_index, entries)
            case effects.SaveHardState(hard_state):
                fields = msgspec.to_builtins(hard_state) | {"member": self._address}
                write_json(self._files, self._path / TERM_FILE, fields)
            case effects.SaveSnapshot(snapshot):
                write_snapshot(self._files, self._path / SNAPSHOT_FILE, snapshot)
            case effects.CompactLog(last_index):
                self._journal.compact(last_index)
            case _:
                assert_never(effect)

    def save_commit_index(self, commit_index: int) -> None:
        """Record the commit index as a hint for the next start."""
        self._journal.save_commit_index(commit_index)

    def has_space(self, size_bytes: int) -> bool:
        """Return whether the journal can take a command of this size."""
        return self._journal.has_space(size_bytes)

    def close(self) -> None:
        """Close the journal."""
        self._journal.close()


def open_data_directory(
    files: FileSystem, path: Path, address: str, spare_bytes: int = SPARE_BYTES
) -> tuple[DataDirectory, PersistentState]:
    """Open or create a data directory, finish interrupted operations, and return the state that it holds.

    The previous process may have ended before or during a sync, so what can be read is not necessarily on the
    disk. This function makes all of it durable before the member can act on it.

    Raises:
        UnreadableData: A file is corrupt.
        WrongMember: The directory belongs to another member.
        OSError: The disk failed or is full.
    """
    files.make_directory(path)
    hard_state = _read_hard_state(files, path / TERM_FILE, address)
    snapshot = read_snapshot(files, path / SNAPSHOT_FILE)
    for name in (TERM_FILE, JOURNAL_FILE, SNAPSHOT_FILE):
        files.remove(temporary_path(path / name))
    files.sync_directory(path)

    journal = Journal(files, path / JOURNAL_FILE, spare_bytes)
    directory = DataDirectory(files, path, address, journal)
    try:
        if hard_state != HardState():
            directory.save(effects.SaveHardState(hard_state))
        entries = _recover_entries(journal, snapshot)
    except OSError, UnreadableData:
        directory.close()
        raise
    stored = PersistentState(
        hard_state=hard_state, snapshot=snapshot, entries=tuple(entries), commit_index=journal.commit_index
    )
    return directory, stored


def _read_hard_state(files: FileSystem, path: Path, address: str) -> HardState:
    fields = read_json(files, path) or {}
    try:
        hard_state = msgspec.convert(fields, HardState)
    except msgspec.ValidationError as error:
        raise UnreadableData(f"cannot read {path}: {error}") from error
    owner = fields.get("member", address)
    if owner != address:
        raise WrongMember(owner, address)
    return hard_state


def _recover_entries(journal: Journal, snapshot: Snapshot) -> list[LogEntry]:
    """Return the entries that belong to the snapshot's log, and delete all others from the journal.

    A member that installs a leader's snapshot saves it first and clears the journal afterward, so a crash can
    leave obsolete entries behind. Release 0.7 went on to append after them, which left a gap in the
    journal with acknowledged entries behind it.
    """
    stored = journal.read_entries()
    if stored and stored[0].index > snapshot.last_index + 1:
        raise UnreadableData(
            f"{SNAPSHOT_FILE} is missing or outdated: it ends at entry {snapshot.last_index}, "
            f"but {JOURNAL_FILE} starts at entry {stored[0].index}"
        )
    entries = _entries_in_snapshot(stored, snapshot) + _entries_after_snapshot(stored, snapshot)
    last_index = entries[-1].index if entries else 0
    if stored and stored[-1].index > last_index:
        journal.replace_after(last_index, ())
    if entries:
        journal.compact(entries[0].index - 1)
    return entries


def _entries_in_snapshot(stored: Sequence[LogEntry], snapshot: Snapshot) -> list[LogEntry]:
    """Return the consecutive entries that end with the snapshot's last entry."""
    entries: list[LogEntry] = []
    for entry in reversed(stored):
        if entry.index == snapshot.last_index - len(entries):
            entries.append(entry)
    if not entries or entries[0].term != snapshot.last_term:
        return []
    return entries[::-1]


def _entries_after_snapshot(stored: Sequence[LogEntry], snapshot: Snapshot) -> list[LogEntry]:
    """Return the consecutive entries that continue the snapshot. Terms never decrease along a log."""
    entries: list[LogEntry] = []
    for entry in stored:
        is_next = entry.index == snapshot.last_index + len(entries) + 1
        if is_next and entry.term >= snapshot.last_term:
            entries.append(entry)
    return entries

"""A data directory keeps everything that was acknowledged, after kills, torn writes and failed syncs."""

import errno
import os
import random
from collections.abc import Callable
from contextlib import closing
from pathlib import Path

import pytest

from cutheal.nodecore.core.raft.effects import (
    CompactLog,
    SaveEntries,
    SaveHardState,
    SaveSnapshot,
    StorageEffect,
)
from cutheal.nodecore.core.raft.persistent_state import HardState, LogEntry, PersistentState, Snapshot
from cutheal.nodecore.raft.file_system import FileSystem, OsFileSystem
from cutheal.nodecore.raft.journal_file import encode_journal
from cutheal.nodecore.raft.json_file import read_json, write_json
from cutheal.nodecore.raft.storage import open_data_directory
from cutheal.nodecore.raft.storage_errors import UnreadableData, WrongMember
from tests.nodecore.runtime.raft_kills import killed_at_each_line
from tests.nodecore.simulation.raft.disk import SimulatedDisk

pytestmark = pytest.mark.requirement("R3")

ADDRESS = "127.0.0.1:1"
ENTRIES = tuple(LogEntry(index, 1, f"command {index}") for index in range(1, 6))
HARD_STATE = HardState(7, "127.0.0.1:2")
SNAPSHOT = Snapshot(4, 1, (ADDRESS,), b"state")
UNSYNCED = OsFileSystem(sync=False)
SPARE_BYTES = 8192
"""Small, because the tests copy a directory for every line that they kill."""


def load(path: Path, files: FileSystem = UNSYNCED) -> PersistentState:
    directory, stored = open_data_directory(files, path, ADDRESS, SPARE_BYTES)
    directory.close()
    return stored


def saving(*effects: StorageEffect, files: FileSystem = UNSYNCED) -> Callable[[Path], None]:
    def save(path: Path) -> None:
        directory, _ = open_data_directory(files, path, ADDRESS, SPARE_BYTES)
        with closing(directory):
            for effect in effects:
                directory.save(effect)

    return save


@pytest.fixture
def data_dir(tmp_path: Path) -> Path:
    """A data directory with a vote and five entries."""
    saving(SaveHardState(HARD_STATE), SaveEntries(0, ENTRIES))(tmp_path / "data")
    return tmp_path / "data"


def test_kill_during_compaction_loses_nothing(data_dir: Path) -> None:
    allowed = [(Snapshot(), ENTRIES), (SNAPSHOT, ENTRIES), (SNAPSHOT, ENTRIES[3:])]
    for path in killed_at_each_line(data_dir, saving(SaveSnapshot(SNAPSHOT), CompactLog(3))):
        stored = load(path)
        assert stored.hard_state == HARD_STATE
        assert (stored.snapshot, stored.entries) in allowed


def test_append_is_atomic_when_the_file_grows(data_dir: Path) -> None:
    long_entry = LogEntry(6, 2, "x" * 20_000)
    for path in killed_at_each_line(data_dir, saving(SaveEntries(5, (long_entry,)))):
        assert load(path).entries in (ENTRIES, (*ENTRIES, long_entry))


def test_deleted_entries_do_not_reappear_after_a_replacement_of_equal_length(data_dir: Path) -> None:
    replacement = LogEntry(4, 2, ENTRIES[3].command)
    for path in killed_at_each_line(data_dir, saving(SaveEntries(3, (replacement,)))):
        assert load(path).entries in (ENTRIES, ENTRIES[:3], (*ENTRIES[:3], replacement))


def test_vote_is_saved_atomically(data_dir: Path) -> None:
    later = HardState(8, "127.0.0.1:3")
    for path in killed_at_each_line(data_dir, saving(SaveHardState(later))):
        assert load(path).hard_state in (HARD_STATE, later)


def test_directory_opens_after_a_kill_during_its_creation(tmp_path: Path) -> None:
    (tmp_path / "empty").mkdir()
    for path in killed_at_each_line(tmp_path / "empty", saving()):
        assert load(path) == PersistentState()


def test_entries_survive_that_are_appended_after_an_interrupted_snapshot_installation(data_dir: Path) -> None:
    snapshot = Snapshot(30, 2, (ADDRESS,), b"state")
    successor = LogEntry(31, 2, "acknowledged")
    for path in killed_at_each_line(data_dir, saving(SaveSnapshot(snapshot), SaveEntries(0, ()))):
        if load(path).snapshot == snapshot:
            saving(SaveEntries(30, (successor,)))(path)
            assert load(path).entries == (successor,)


def entries(first: int, last: int, term: int) -> tuple[LogEntry, ...]:
    return tuple(LogEntry(index, term, f"command {index}") for index in range(first, last + 1))


@pytest.mark.parametrize(
    ("journal", "expected"),
    [
        pytest.param(entries(1, 5, 1) + entries(31, 33, 2), entries(31, 33, 2), id="gap"),
        pytest.param(
            entries(1, 5, 1) + entries(11, 15, 1) + entries(31, 33, 2), entries(31, 33, 2), id="gaps"
        ),
        pytest.param(entries(1, 5, 1) + entries(21, 33, 2), entries(21, 33, 2), id="gap before compaction"),
        pytest.param(entries(1, 30, 1) + entries(31, 33, 2), entries(31, 33, 2), id="conflicting prefix"),
        pytest.param(entries(1, 35, 1), (), id="conflicting suffix"),
    ],
)
def test_recovery_keeps_exactly_the_entries_that_fit_the_snapshot(
    data_dir: Path, journal: tuple[LogEntry, ...], expected: tuple[LogEntry, ...]
) -> None:
    saving(SaveSnapshot(Snapshot(30, 2, (ADDRESS,), b"state")))(data_dir)
    (data_dir / "raft.journal").write_bytes(encode_journal(journal))
    for path in killed_at_each_line(data_dir, load):
        assert load(path).entries == expected
    assert load(data_dir).entries == expected
    assert (data_dir / "raft.journal").read_bytes().startswith(encode_journal(expected))


def test_missing_snapshot_is_reported_and_the_journal_is_kept(data_dir: Path) -> None:
    saving(SaveSnapshot(SNAPSHOT), CompactLog(3))(data_dir)
    snapshot = (data_dir / "raft.snapshot").rename(data_dir / "elsewhere")
    with pytest.raises(UnreadableData, match=r"raft\.snapshot"):
        load(data_dir)
    snapshot.rename(data_dir / "raft.snapshot")
    assert load(data_dir).entries == ENTRIES[3:]


@pytest.mark.parametrize("position", range(len(ENTRIES)))
def test_corrupt_entry_is_not_mistaken_for_the_end_of_the_log(data_dir: Path, position: int) -> None:
    path = data_dir / "raft.journal"
    data = bytearray(path.read_bytes())
    data[data.index(ENTRIES[position].command.encode())] ^= 1
    path.write_bytes(data)
    with pytest.raises(UnreadableData, match="journal"):
        load(data_dir)


def test_torn_write_is_discarded(data_dir: Path) -> None:
    path = data_dir / "raft.journal"
    before = path.read_bytes()
    saving(SaveEntries(5, (LogEntry(6, 1, "torn"),)))(data_dir)
    after = path.read_bytes()
    tear = after.index(b"torn") + 2
    path.write_bytes(before[: tear - 20] + after[tear - 20 : tear] + before[tear:])
    assert load(data_dir).entries == ENTRIES


@pytest.mark.parametrize(
    "effect", [SaveEntries(5, (LogEntry(6, 1, "x" * 20_000),)), SaveHardState(HardState(8, ADDRESS))]
)
def test_state_that_is_loaded_after_a_failed_sync_survives_a_power_loss(effect: StorageEffect) -> None:
    """Linux keeps the data of a failed sync in the page cache, but never writes it again."""
    path, disk = Path("/data"), SimulatedDisk(random.Random(0))
    saving(SaveHardState(HARD_STATE), SaveEntries(0, ENTRIES), files=disk)(path)
    directory, before = open_data_directory(disk, path, ADDRESS, SPARE_BYTES)
    disk.failing_syncs = 1
    with pytest.raises(OSError, match="Input/output"):
        directory.save(effect)
    loaded = load(path, disk)
    assert loaded != before
    later = LogEntry(len(loaded.entries) + 1, 1, "acknowledged")
    saving(SaveEntries(len(loaded.entries), (later,)), files=disk)(path)
    disk.lose_power()
    assert load(path, disk) == PersistentState(hard_state=loaded.hard_state, entries=(*loaded.entries, later))


def test_each_operation_makes_the_syncs_that_it_needs(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A new name needs a sync of its directory. The commit index is only a hint and needs no sync."""
    syncs: list[str] = []
    monkeypatch.setattr(os, "fdatasync", lambda _: syncs.append("file"), raising=False)
    monkeypatch.setattr(os, "fsync", lambda _: syncs.append("directory"))
    files, json_path = OsFileSystem(sync=True), tmp_path / "value"
    directory, _ = open_data_directory(files, tmp_path / "data", ADDRESS)
    for operation, expected in (
        (lambda: write_json(files, json_path, "first"), ["file", "directory"]),
        (lambda: write_json(files, json_path, "second"), ["file"]),
        (lambda: write_json(files, json_path, "long" * 200), ["file", "directory"]),
        (lambda: directory.save(SaveEntries(0, ENTRIES)), ["file"]),
        (lambda: directory.save(SaveEntries(3, ENTRIES[3:])), ["file", "file"]),
        (lambda: directory.save(SaveHardState(HARD_STATE)), ["file", "directory"]),
        (lambda: directory.save(SaveHardState(HARD_STATE)), ["file"]),
        (lambda: directory.save(SaveSnapshot(SNAPSHOT)), ["file", "directory"]),
        (lambda: directory.save_commit_index(3), []),
    ):
        syncs.clear()
        operation()
        assert syncs == expected
    assert read_json(files, json_path) == "long" * 200
    directory.close()
    assert load(tmp_path / "data") == PersistentState(
        hard_state=HARD_STATE, snapshot=SNAPSHOT, entries=ENTRIES, commit_index=3
    )


def test_directory_of_another_member_is_refused(data_dir: Path) -> None:
    with pytest.raises(WrongMember, match=ADDRESS):
        open_data_directory(UNSYNCED, data_dir, "127.0.0.1:9")


def test_journal_stays_usable_when_compaction_leaves_it_empty(data_dir: Path) -> None:
    later = entries(6, 7, 1)
    snapshot = Snapshot(5, 1, (ADDRESS,), b"state")
    saving(SaveSnapshot(snapshot), CompactLog(5), CompactLog(5), SaveEntries(5, later))(data_dir)
    assert load(data_dir).entries == later


@pytest.mark.parametrize(("code", "has_space"), [(errno.ENOSPC, False), (errno.EOPNOTSUPP, True)])
@pytest.mark.needs_linux
def test_failed_reservation_refuses_commands_only_on_a_full_disk(
    data_dir: Path, monkeypatch: pytest.MonkeyPatch, code: int, has_space: bool
) -> None:
    def fail(*_: int) -> None:
        raise OSError(code, os.strerror(code))

    monkeypatch.setattr(os, "posix_fallocate", fail)
    directory, _ = open_data_directory(UNSYNCED, data_dir, ADDRESS, SPARE_BYTES)
    with closing(directory):
        assert directory.has_space(100) is has_space

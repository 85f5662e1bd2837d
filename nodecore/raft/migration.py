"""Converts the data directories of the releases that used PySyncObj (0.5 and 0.6).

Each file is replaced atomically, and `raft.members` is deleted last, so an interrupted conversion continues
at the next start.
"""

import gzip
import io
import pickle
import struct
import zlib
from collections.abc import Callable, Iterable
from pathlib import Path
from typing import Any, NamedTuple

from cutheal.nodecore.core.raft.persistent_state import LogEntry, Snapshot
from cutheal.nodecore.raft.file_system import FileSystem, replace_file
from cutheal.nodecore.raft.journal_file import encode_journal
from cutheal.nodecore.raft.json_file import read_json
from cutheal.nodecore.raft.machine import encode_snapshot_data
from cutheal.nodecore.raft.snapshot_file import write_snapshot
from cutheal.nodecore.raft.storage import JOURNAL_FILE, SNAPSHOT_FILE
from cutheal.nodecore.raft.storage_errors import UnreadableData, WrongMember

_MEMBERS_FILE = "raft.members"
_GZIP_MAGIC = b"\x1f\x8b"
_JOURNAL_MAGIC = b"PYSYNCOBJ"
_JOURNAL_HEADER = struct.Struct("<24s8sII")
"""The magic string, the library version, the format version, and the synced offset."""
_V1_LENGTH = struct.Struct("<I")
_V2_RECORD_HEADER = struct.Struct("<IIQQ")
"""The command's length, a checksum, the index and the term."""
_INDEX_AND_TERM = struct.Struct("<QQ")
_CLIENT_COMMAND = b"\0"
_MEMBERSHIP_COMMAND = b"\2"


class _OldEntry(NamedTuple):
    log_index: int
    term: int
    command: bytes
    """One byte for the kind of the command, followed by a pickle."""


class _TcpNode:
    """A placeholder for `pysyncobj.node.TCPNode`, which occurs in snapshots and membership commands."""


_ALLOWED_GLOBALS: dict[tuple[str, str], Callable[..., object]] = {
    ("pysyncobj.node", "TCPNode"): _TcpNode,
    # Pickle protocol 2 uses these two to encode bytes and sets.
    ("_codecs", "encode"): lambda text, _encoding: text.encode("latin-1"),
    ("__builtin__", "set"): set,
}


class _RestrictedUnpickler(pickle.Unpickler):
    def find_class(self, module: str, name: str) -> Any:
        try:
            return _ALLOWED_GLOBALS[module, name]
        except KeyError:
            raise pickle.UnpicklingError(f"{module}.{name} is not allowed in a data directory") from None


def unpickle(data: bytes) -> Any:
    """Load a pickle that PySyncObj wrote, without letting it run code.

    Raises:
        UnpicklingError: The pickle refers to anything that PySyncObj's pickles do not.
    """
    return _RestrictedUnpickler(io.BytesIO(data)).load()


def migrate(files: FileSystem, directory: Path, address: str, configured_members: Iterable[str]) -> None:
    """Convert a data directory to the current format, unless it is in that format already.

    Args:
        files: The file system that holds the directory.
        directory: The member's data directory, which need not exist.
        address: The member's advertised address.
        configured_members: The members to assume if the directory does not list them.

    Raises:
        UnreadableData: A file is corrupt.
        WrongMember: The directory belongs to another member.
    """
    journal_path, snapshot_path = directory / JOURNAL_FILE, directory / SNAPSHOT_FILE
    stored_members = read_json(files, directory / _MEMBERS_FILE)
    if stored_members is not None and address not in stored_members:
        raise WrongMember(", ".join(sorted(stored_members)), address)

    journal_data = files.read(journal_path) or b""
    if journal_data.startswith(_JOURNAL_MAGIC):
        old_entries = _decode_journal(journal_data, journal_path)
        members = _apply_membership_commands(stored_members or configured_members, old_entries)
        snapshot_data = files.read(snapshot_path)
        if snapshot_data is None:
            write_snapshot(files, snapshot_path, Snapshot(members=members))
        elif snapshot_data.startswith(_GZIP_MAGIC):
            write_snapshot(files, snapshot_path, _convert_snapshot(snapshot_data, snapshot_path, members))
        entries = [LogEntry(old.log_index, old.term, _convert_command(old.command)) for old in old_entries]
        replace_file(files, journal_path, encode_journal(entries))
    files.remove(directory / _MEMBERS_FILE)


def _convert_snapshot(data: bytes, path: Path, members: tuple[str, ...]) -> Snapshot:
    try:
        state, (_, index, term), *_ = unpickle(gzip.decompress(data))
        groups = {name: saved.decode() for part in state[1:] for name, saved in part.items() if name}
    except Exception as error:
        raise UnreadableData(f"cannot read the snapshot {path}: {type(error).__name__}: {error}") from error
    return Snapshot(index, term, members, encode_snapshot_data(groups))


def _convert_command(command: bytes) -> str:
    """Return the client requests in an entry, one per line."""
    if not command.startswith(_CLIENT_COMMAND):
        return ""
    _function_id, requests, *_ = unpickle(command[1:])
    # Client requests are JSON objects. The other strings are a leader's announcements of the members.
    return "\n".join(request for request in requests if request.startswith("{"))


def _apply_membership_commands(initial: Iterable[str], entries: Iterable[_OldEntry]) -> tuple[str, ...]:
    """Return the members after all membership changes in `entries`, committed or not."""
    members = set(initial)
    for entry in entries:
        if entry.command.startswith(_MEMBERSHIP_COMMAND):
            operation, address, *_ = unpickle(entry.command[1:])
            if operation == "add":
                members.add(address)
            else:
                members.discard(address)
    return tuple(sorted(members))


def _decode_journal(data: bytes, path: Path) -> list[_OldEntry]:
    try:
        _magic, _library_version, version, synced_offset = _JOURNAL_HEADER.unpack_from(data)
        if version == 1:
            entries, valid_offset = _decode_v1_records(data, synced_offset)
        elif version == 2:
            entries, valid_offset = _decode_v2_records(data)
        else:
            raise UnreadableData(f"cannot read the journal {path}: unknown format version {version}")
    except struct.error as error:
        raise UnreadableData(f"cannot read the journal {path}: {error}") from error
    if valid_offset < synced_offset:
        raise UnreadableData(
            f"the journal {path} is corrupt: {synced_offset} bytes were synced, {valid_offset} are valid"
        )
    return entries


def _decode_v1_records(data: bytes, end_offset: int) -> tuple[list[_OldEntry], int]:
    """Decode the oldest records: a length, the index, the term, the command, and the length again."""
    entries: list[_OldEntry] = []
    offset = _JOURNAL_HEADER.size
    while offset < end_offset:
        (length,) = _V1_LENGTH.unpack_from(data, offset)
        body_offset = offset + _V1_LENGTH.size
        index, term = _INDEX_AND_TERM.unpack_from(data, body_offset)
        command = data[body_offset + _INDEX_AND_TERM.size : body_offset + length]
        entries.append(_OldEntry(index, term, command))
        offset = body_offset + length + _V1_LENGTH.size
    return entries, offset


def _decode_v2_records(data: bytes) -> tuple[list[_OldEntry], int]:
    """Decode the checksummed records of the later releases, up to the first invalid one."""
    entries: list[_OldEntry] = []
    offset = _JOURNAL_HEADER.size
    checksum = 0
    while offset + _V2_RECORD_HEADER.size <= len(data):
        length, stored_checksum, index, term = _V2_RECORD_HEADER.unpack_from(data, offset)
        command_offset = offset + _V2_RECORD_HEADER.size
        command = data[command_offset : command_offset + length]
        checksum = zlib.crc32(_INDEX_AND_TERM.pack(index, term) + command, checksum)
        if length == 0 or stored_checksum != checksum:
            break
        entries.append(_OldEntry(index, term, command))
        offset = command_offset + length
    return entries, offset

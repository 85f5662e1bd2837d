"""Creates and replaces bundles, which only their owner can read, without touching a file of the user's.

A bundle lists what cutheal has written into it, with checksums. Any other file, and one that has been edited
since, is the user's.
"""

import hashlib
import json
import os
import shutil
import stat
import tarfile
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from fnmatch import fnmatch
from io import BytesIO
from pathlib import Path, PurePosixPath

from cutheal.files.own_files import numbered
from cutheal.files.text_files import text_lines

PRIVATE = "private"
"""The directory of a bundle for whatever cannot be masked. It must not be published."""

REPLAYS = "replay"
MINIMIZE_RUNS = "minimize"
"""The directories of a bundle in which the runs of these commands leave their own bundles."""

LIST_FILE = ".cutheal-files"
"""Each line is a JSON array of a relative path and its checksum. A later line replaces an earlier one."""

_RESERVED = (
    "*.log",
    "*.metrics",
    "*.jsonl",
    "report.*",
    "teardown.txt",
    "run.json",
    "schedule.json",
    "loads.json",
    "exact.json",
    PRIVATE,
    f"{PRIVATE}/*",
)
"""A file of the user's with such a name would be overwritten, or be read as a part of the next failure."""

_DIRECTORY = "directory"


def create_bundle(preferred: Path) -> Path:
    """Create a bundle in place of an earlier one, and return its directory. Raises OSError.

    The user's files stay where they are. If one of them is in the way, the whole directory stays as it is,
    and the bundle gets a numbered name.
    """
    bundle = next(path for path in numbered(preferred) if not os.path.lexists(path) or _clear(path))
    bundle.mkdir(mode=0o700, parents=True, exist_ok=True)
    with suppress(PermissionError):  # Some mounted file systems have no modes.
        bundle.chmod(0o700)
    (bundle / LIST_FILE).touch(0o600)
    return bundle


@contextmanager
def writing(bundle: Path, name: str) -> Iterator[Path]:
    """Yield the path of a private file in a bundle, and list it as cutheal's if the block succeeds."""
    path = _prepare(bundle, name)
    path.touch(0o600)
    try:
        yield path
    except Exception:
        path.unlink(missing_ok=True)
        raise
    _add_to_list(bundle, [name])


def write_text(bundle: Path, name: str, text: str) -> None:
    """Write a text file into a bundle. The caller has masked the text, or the name begins with `PRIVATE`."""
    with writing(bundle, name) as path:
        path.write_text(text, encoding="utf-8", errors="backslashreplace")


def is_own_file(bundle: Path, name: str) -> bool:
    """Return whether a file of a bundle is as cutheal has written it."""
    return _read_list(bundle).get(name) == _checksum(bundle / name)


def pack_bundle(bundle: Path) -> bytes:
    """Return cutheal's files in a bundle as an archive."""
    buffer = BytesIO()
    with tarfile.open(fileobj=buffer, mode="w:gz", compresslevel=1) as archive:
        for name in sorted(_read_list(bundle)):
            if os.path.lexists(bundle / name):
                archive.add(bundle / name, name, recursive=False)
    return buffer.getvalue()


def unpack_bundle(packed: bytes, preferred: Path) -> Path:
    """Create a bundle from the result of `pack_bundle`, and return its directory. Raises OSError."""
    bundle = create_bundle(preferred)
    try:
        with tarfile.open(fileobj=BytesIO(packed)) as archive:
            members = archive.getmembers()
            _check_members(members)
            for member in members:
                member.uid, member.gid = os.getuid(), os.getgid()
            archive.extraction_filter = lambda member, _: member  # The built-in filters change modes.
            archive.extractall(bundle, members, numeric_owner=True)
    except (tarfile.TarError, EOFError) as error:
        raise OSError(f"the archive of the bundle is invalid: {error}") from None
    _add_to_list(bundle, [member.name for member in members])
    return bundle


def _check_members(members: list[tarfile.TarInfo]) -> None:
    """Refuse an archive that would write outside its directory."""
    for member in members:
        path = PurePosixPath(member.name)
        if path.is_absolute() or ".." in path.parts or not (member.isfile() or member.isdir()):
            raise tarfile.TarError(f"{path} is no file of the bundle")


def _prepare(bundle: Path, name: str) -> Path:
    if name.startswith(f"{PRIVATE}/") and not (bundle / PRIVATE).exists():
        (bundle / PRIVATE).mkdir(mode=0o700)
        _add_to_list(bundle, [PRIVATE])
    return bundle / name


def _clear(bundle: Path) -> bool:
    """Remove cutheal's files from a directory, and return True, unless a file of the user's is in the way."""
    if bundle.is_symlink() or not bundle.is_dir() or not os.access(bundle, os.R_OK | os.W_OK | os.X_OK):
        return False
    listed = _read_list(bundle)
    for name in _entries(bundle):
        if name in listed:
            if listed[name] != _checksum(bundle / name):
                return False
        elif _is_reserved(name):
            return False
    if (bundle / PRIVATE).exists():
        shutil.rmtree(bundle / PRIVATE)
    for path in list(bundle.iterdir()):
        if path.name in listed or path.name == LIST_FILE:
            path.unlink()
        elif path.name in (REPLAYS, MINIMIZE_RUNS) and not path.is_symlink():
            _clear_runs(path)
    return True


def _is_reserved(name: str) -> bool:
    is_candidate = "/" not in name or name.startswith(f"{PRIVATE}/")
    return is_candidate and any(fnmatch(name.lower(), pattern) for pattern in _RESERVED)


def _clear_runs(directory: Path) -> None:
    """Remove the bundles of the runs that a command has made, which are about the earlier failure."""
    for list_file in list(directory.rglob(LIST_FILE)):
        _clear(list_file.parent)
    for parent, _, _ in os.walk(directory, topdown=False):
        with suppress(OSError):  # It has files of the user's.
            Path(parent).rmdir()


def _entries(directory: Path) -> Iterator[str]:
    """Yield the relative path of everything below a directory. Links are not followed."""
    for parent, directories, files in os.walk(directory):
        yield from (os.path.relpath(Path(parent, name), directory) for name in (*directories, *files))


def _checksum(path: Path) -> str:
    try:
        mode = path.lstat().st_mode
        if stat.S_ISREG(mode):
            with path.open("rb") as file:
                return hashlib.file_digest(file, "sha256").hexdigest()
    except OSError:
        return "unreadable"
    return _DIRECTORY if stat.S_ISDIR(mode) else stat.filemode(mode)


def _read_list(bundle: Path) -> dict[str, str]:
    """Return the checksum of each file that cutheal has written. Whatever a damaged list lacks is kept."""
    listed = {}
    with suppress(ValueError, TypeError, RecursionError):
        for line in text_lines(bundle / LIST_FILE):
            name, checksum = json.loads(line)
            listed[str(name)] = checksum
    return listed


def _add_to_list(bundle: Path, names: list[str]) -> None:
    """List files as cutheal's. A directory that `create_bundle` has not made gets no list."""
    if (bundle / LIST_FILE).exists():
        with (bundle / LIST_FILE).open("a", encoding="utf-8") as file:
            file.writelines(json.dumps([name, _checksum(bundle / name)]) + "\n" for name in names)

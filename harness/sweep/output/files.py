"""Writes output files so that a failure never leaves half a file in place of a whole one."""

import os
import shutil
from contextlib import suppress
from pathlib import Path

from cutheal.files.atomic_write import replacing
from cutheal.outcomes.errors import CuthealError


class UnwritableFile(CuthealError, ValueError):
    """An output file cannot be written. The one-line message names the file."""


def check_writable(path: Path) -> None:
    """Raise `UnwritableFile` if `write_file` is bound to fail. Nothing is created."""
    target = Path(os.path.realpath(path))
    # Unlike `Path.exists`, this function does not raise for a directory that the user cannot search.
    existing = next(filter(os.path.exists, (target, *target.parents)))
    if existing == target and target.is_dir():
        raise UnwritableFile(f"cannot write {path}: it is a directory")
    if existing != target and not existing.is_dir():
        raise UnwritableFile(f"cannot write {path}: {existing} is not a directory")
    needed = [existing, existing.parent] if existing.is_file() else [existing]
    if not _is_stream(path) and not all(os.access(entry, os.W_OK) for entry in needed):
        raise UnwritableFile(f"cannot write {path}: permission denied")


def write_file(path: Path, text: str) -> None:
    """Replace a file atomically, and create its directory if necessary.

    Raises:
        UnwritableFile: The file cannot be written. Its earlier content is unchanged.

    """
    content = text.encode("utf-8", errors="backslashreplace")
    try:
        if _is_stream(path):
            path.write_bytes(content)
        else:
            _replace(Path(os.path.realpath(path)), content)
    except OSError as error:
        raise UnwritableFile(f"cannot write {path}: {error.strerror or error}") from None


def append_to_file(path: Path, text: str) -> None:
    """Add text to the end of a file, and create the file and its directory if necessary.

    Raises:
        UnwritableFile: The file cannot be written. Its earlier content is unchanged.

    """
    try:
        path.parent.mkdir(parents=True, exist_ok=True)
        size = path.stat().st_size if path.exists() else 0
        try:
            with path.open("a", encoding="utf-8") as file:
                file.write(text)
        except OSError:
            with suppress(OSError):
                os.truncate(path, size)  # A full disk may have taken a part of the text.
            raise
    except OSError as error:
        raise UnwritableFile(f"cannot write {path}: {error.strerror or error}") from None


def _is_stream(path: Path) -> bool:
    """Return whether the path is a device or a pipe, which a rename would destroy."""
    try:
        return path.is_char_device() or path.is_fifo()
    except OSError:
        return False


def _replace(path: Path, content: bytes) -> None:
    path.parent.mkdir(parents=True, exist_ok=True)
    with replacing(path) as draft:
        draft.write_bytes(content)
        if path.exists():
            shutil.copymode(path, draft)

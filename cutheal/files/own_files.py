"""Tells an earlier output of cutheal, which may be replaced, from a user's file that has the same name."""

import os
import re
from collections.abc import Iterator
from itertools import count
from pathlib import Path

BEGINNING_BYTES = 2**16


def is_foreign(path: Path, marker: bytes) -> bool:
    """Return whether writing a file would destroy content whose beginning lacks a regular expression.

    An empty file, a device and a pipe have no content to lose.
    """
    try:
        if not path.is_file():
            return False
        with path.open("rb") as file:
            beginning = file.read(BEGINNING_BYTES)
    except OSError:  # Nothing is known about a file that cannot be read.
        return os.path.lexists(path)
    return bool(beginning) and re.search(marker, beginning) is None


def replaceable(preferred: Path, marker: bytes) -> Path:
    """Return the first of a path and its numbered alternatives that is free, or has an earlier output."""
    paths = numbered(preferred, preferred.suffix)
    return next(path for path in paths if not os.path.lexists(path) or _is_own(path, marker))


def numbered(path: Path, suffix: str = "") -> Iterator[Path]:
    """Yield a path and its alternatives without end: `index.html`, `index-2.html`, and so on."""
    yield path
    for number in count(2):
        yield path.with_name(f"{path.name.removesuffix(suffix)}-{number}{suffix}")


def _is_own(path: Path, marker: bytes) -> bool:
    return path.is_file() and not is_foreign(path, marker)

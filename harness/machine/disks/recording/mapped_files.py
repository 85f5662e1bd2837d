"""The files that well-known servers change through a shared mapping, and that a crash point can do without.

The disk sees such a change only when the kernel writes the page back. A crash point therefore has an older
version of the file than a real crash would leave, which is harmless only for the files in this module.
"""

import re
from pathlib import Path

_REBUILT_AT_EVERY_START = re.compile(
    r"""
      -shm$                   # SQLite's index of its write-ahead log
    | (^|/)lock\.mdb$|-lock$  # LMDB's table of readers
    | (^|/)pg_dynshmem/       # PostgreSQL's shared memory
    """,
    re.VERBOSE,
)
_REBUILT_IF_MISSING = re.compile(r"(^|/)(galera\.cache|gcache\.page\.\d+)$")
"""Galera's cache of recent changes. A node would send a joining peer nonsense from an outdated one."""


def is_rebuilt(path: str) -> bool:
    """Return whether a node that starts from a crash point makes no use of what a file had."""
    return bool(_REBUILT_AT_EVERY_START.search(path) or _REBUILT_IF_MISSING.search(path))


def outdated_caches(directory: Path) -> list[Path]:
    """Return the files of a crash point that have to be removed, so that their server rebuilds them."""
    return [path for path in directory.rglob("*") if _REBUILT_IF_MISSING.search(path.name)]

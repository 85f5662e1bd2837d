"""The files that well-known servers change through a shared mapping, and that a crash point can do without.

The disk sees such a change only when the kernel writes the page back. A crash point therefore has an older
version of the file than a real crash would leave, which is harmless only for the files in this module.
"""

import os
import re
from itertools import permutations
from pathlib import Path, PurePath

from cutheal.harness.machine.disks.recording.file_trees import walk
from cutheal.harness.machine.disks.recording.steps import Action, Step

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


class CachePaths:
    """Each path at which a recording may have had a cache, so that a restore need not search for those."""

    def __init__(self) -> None:
        self._paths: set[PurePath] = set()

    def note_files(self, directory: Path) -> None:
        """Learn the caches of a checkpoint."""
        self._paths.update(PurePath(path) for path, _ in walk(directory) if _REBUILT_IF_MISSING.search(path))

    def note_step(self, step: Step) -> None:
        """Learn the cache that a step creates, or moves along with its directory."""
        if step.action not in (Action.CREATE, Action.RENAME):
            return
        if step.action is Action.RENAME:
            for old, new in permutations(step.paths):  # A rename may also exchange two directories.
                moved = [path for path in self._paths if PurePath(old) in path.parents]
                self._paths.update(new / path.relative_to(old) for path in moved)
        self._paths.update(PurePath(path) for path in step.paths if _REBUILT_IF_MISSING.search(path))

    def outdated_in(self, directory: Path) -> list[Path]:
        """Return the files of a crash point that have to be removed, so that their server rebuilds them."""
        root = directory.resolve()
        caches = (root / path for path in self._paths)
        # At this instant, a directory on such a path may be a symbolic link that leads out of the disk.
        return [
            path for path in caches if os.path.realpath(path.parent) == str(path.parent) and path.is_file()
        ]

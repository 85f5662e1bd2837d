"""What a node of the user's own program has done unnoticed: the files that it uses, and its dead threads."""

import os
from collections import Counter, defaultdict
from pathlib import Path

from cutheal.excerpt import excerpt
from cutheal.harness.machine.kernel import linux
from cutheal.harness.machine.logs.dead_threads import dead_threads
from cutheal.harness.machine.logs.logs import LogFollower, Mark
from cutheal.harness.programs.node_hooks import _cutheal_journal as hooks

ERROR_CHARS_MAX = 240
_STDERR = 2


class NodeJournal:
    """Combines the journal of a node's Python processes with its log and its open files."""

    def __init__(self, log_path: Path) -> None:
        self.path = log_path.with_suffix(".journal")
        self._entries = LogFollower(self.path, None)
        self._log = LogFollower(log_path, None)
        self._has_hooks = False
        self._deaths = Counter[tuple[str, str]]()
        self.files: dict[str, set[str]] = defaultdict(set)
        """The real paths that the node has opened, by the hooks' `READ`, `WRITE` and `LOG`."""

    def read(self) -> None:
        """Take in what the node has recorded and logged since the last call."""
        for entry in hooks.parse(self._entries.read()):
            self._add(*entry)
        for lines in self._log.blocks():
            self._deaths.update(dead_threads(lines, includes_python=not self._has_hooks))

    def note_open_files(self, pid: int) -> None:
        """Take in the files that a process in any language has open now."""
        for number, path in linux.writable_files(pid):
            self.files[hooks.LOG if number <= _STDERR else hooks.WRITE].add(path)

    def on_log_truncated(self, mark: Mark) -> None:
        """Continue where the log now ends."""
        self._log.offset_bytes = min(self._log.offset_bytes, mark.offset_bytes)

    def take_deaths(self) -> list[str]:
        """Describe the threads and tasks that have died since the last call, in a line per type of error."""
        by_type = defaultdict(list)
        for subject, error in +self._deaths:
            quoted = excerpt(" ".join(error.split()), ERROR_CHARS_MAX)
            by_type[error.partition(":")[0]].append(f"{excerpt(subject, ERROR_CHARS_MAX)} has died: {quoted}")
        self._deaths.clear()
        return [first + (f" (and {len(rest)} more)" if rest else "") for first, *rest in by_type.values()]

    def _add(self, kind: str, subject: str, detail: str) -> None:
        if kind == hooks.INSTALLED:
            self._has_hooks = True
        elif kind in (hooks.DIED, hooks.RETRACTED):
            self._deaths[subject, detail] += 1 if kind == hooks.DIED else -1
        elif kind != hooks.CONNECT:
            self.files[kind].add(os.path.realpath(subject))

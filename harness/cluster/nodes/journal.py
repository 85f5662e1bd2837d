"""What a node of the user's own program has done unnoticed: the files that it uses, and its dead threads."""

import os
from collections import Counter, defaultdict
from pathlib import Path

from cutheal.excerpt import excerpt
from cutheal.harness.machine.kernel import linux
from cutheal.harness.machine.logs.dead_threads import DEATH_KEYWORDS, UNKNOWN_ERROR, dead_threads
from cutheal.harness.machine.logs.log_search import blocks_with
from cutheal.harness.machine.logs.logs import LogFile, LogFollower, Mark
from cutheal.harness.programs.node_hooks import _cutheal_journal as hooks
from cutheal.harness.programs.node_hooks import entries_of

ERROR_CHARS_MAX = 240
_STDERR = 2


class NodeJournal:
    """Combines the journal of a node's Python processes with its log and its open files."""

    def __init__(self, log_path: Path) -> None:
        self.path = log_path.with_suffix(".journal")
        self._entries = LogFollower(self.path, None)
        self._log = LogFile(log_path)
        self._read_bytes = 0
        self._recorded_types: set[str] = set()
        """The errors that the journal has named. The log repeats those, and adds what children have met."""
        self._deaths = Counter[tuple[str, str]]()
        self.files: dict[str, set[str]] = defaultdict(set)
        """The real paths that the node has opened, by the hooks' `READ`, `WRITE` and `LOG`."""

    def read(self) -> None:
        """Take in what the node has recorded and logged since the last call."""
        end_bytes = self._log.last_complete_line_offset().offset_bytes
        blocks = blocks_with(DEATH_KEYWORDS, self._log.path, self._read_bytes, end_bytes)
        logged = Counter(death for lines in blocks for death in dead_threads(lines))
        self._read_bytes = end_bytes
        for kind, subject, detail in entries_of(self._entries.read()):
            if kind in (hooks.DIED, hooks.RETRACTED):
                self._deaths[subject, detail] += 1 if kind == hooks.DIED else -1
                self._recorded_types |= {_type_of(detail), UNKNOWN_ERROR}
            elif kind != hooks.CONNECT:
                self.files[kind].add(os.path.realpath(subject))
        self._deaths.update(
            death for death in logged.elements() if _type_of(death[1]) not in self._recorded_types
        )

    def note_open_files(self, pid: int) -> None:
        """Take in the files that a process in any language has open now."""
        for number, path in linux.writable_files(pid):
            self.files[hooks.LOG if number <= _STDERR else hooks.WRITE].add(path)

    def on_log_truncated(self, mark: Mark) -> None:
        """Continue where the log now ends."""
        self._read_bytes = min(self._read_bytes, mark.offset_bytes)

    def take_deaths(self) -> list[str]:
        """Describe the threads and tasks that have died since the last call, in a line per type of error."""
        by_type = defaultdict(list)
        for subject, error in +self._deaths:
            quoted = excerpt(" ".join(error.split()), ERROR_CHARS_MAX)
            by_type[_type_of(error)].append(f"{excerpt(subject, ERROR_CHARS_MAX)} has died: {quoted}")
        self._deaths.clear()
        return [first + (f" (and {len(rest)} more)" if rest else "") for first, *rest in by_type.values()]


def _type_of(error: str) -> str:
    return error.partition(":")[0].rpartition(".")[2]

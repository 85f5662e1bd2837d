"""What a node of the user's own program has done unnoticed: the files that it uses, and its dead threads."""

import os
import threading
from collections import Counter, defaultdict
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

from cutheal.harness.machine.kernel import linux
from cutheal.harness.machine.logs.dead_threads import DEATH_KEYWORDS, UNKNOWN_ERROR, dead_threads
from cutheal.harness.machine.logs.log_search import blocks_with
from cutheal.harness.machine.logs.logs import LogFile, LogFollower, Mark
from cutheal.harness.programs.node_hooks import _cutheal_journal as hooks
from cutheal.harness.programs.node_hooks import entries_of
from cutheal.outcomes.verdicts import Case, Observation
from cutheal.output.excerpt import excerpt

ERROR_CHARS_MAX = 240
_STDERR = 2

Death = tuple[str, str]
"""A thread or task, and its error."""


class NodeJournal:
    """Combines the journal of a node's Python processes with its log and its open files."""

    def __init__(self, log_path: Path) -> None:
        self.path = log_path.with_suffix(".journal")
        self._entries = LogFollower(self.path, None)
        self._log = LogFile(log_path)
        self._read_bytes = 0
        self._reading = threading.RLock()
        """The thread of the restart policy reads too."""
        self._recorded_types: set[str] = set()
        """The errors that the journal has named. The log repeats those, and adds what children have met."""
        self._deaths = Counter[Death]()
        self._has_met_fault: dict[Death, bool | None] = {}
        """Whether a fault began while the thread was running. None if only the log tells of its death."""
        self._faults_path = self.path.with_name(self.path.name + hooks.FAULTS_SUFFIX)
        self._fault_offsets: list[int] = []
        """Where the log was at the first fault that a process met, and at that process's end, in turns."""
        self.files: dict[str, set[str]] = defaultdict(set)
        """The real paths that the node has opened, by the hooks' `READ`, `WRITE` and `LOG`."""

    def before_fault(self) -> None:
        """Note that a fault is about to begin, which the threads that are running now will meet."""
        if len(self._fault_offsets) % 2 == 0:
            self._fault_offsets.append(self._log.last_complete_line_offset().offset_bytes)
        with suppress(OSError), self._faults_path.open("r+b") as file:  # Only a Python node has this file.
            file.truncate(file.seek(0, os.SEEK_END) + 1)

    def before_stop(self) -> None:
        """Note that the node's process is about to end, so that no death of its threads matters."""
        if len(self._fault_offsets) % 2:
            self._fault_offsets.append(self._log.last_complete_line_offset().offset_bytes)
        with suppress(OSError):
            os.truncate(self._faults_path, 0)

    def before_respawn(self) -> None:
        """Note that the process has exited by itself, so that its supervisor has dealt with each death."""
        self.before_stop()
        with self._reading:
            self.read()
            self._has_met_fault.clear()

    def read(self) -> None:
        """Take in what the node has recorded and logged since the last call."""
        with self._reading:
            self._read()

    def _read(self) -> None:
        logged = list(self._logged_deaths())
        for kind, subject, detail in entries_of(self._entries.read()):
            if kind in (hooks.DIED, hooks.RETRACTED):
                self._deaths[subject, detail] += 1 if kind == hooks.DIED else -1
                self._recorded_types |= {_type_of(detail), UNKNOWN_ERROR}
            elif kind == hooks.OUTLIVED:
                self._has_met_fault[subject, detail] = True
            else:
                self.files[kind].add(os.path.realpath(subject))
        for death, follows_fault in logged:
            if _type_of(death[1]) not in self._recorded_types:
                self._deaths[death] += 1
                if follows_fault:
                    self._has_met_fault.setdefault(death, None)

    def _logged_deaths(self) -> Iterator[tuple[Death, bool]]:
        """Yield each new death in the log, and whether its process had met a fault by then."""
        end_bytes = self._log.last_complete_line_offset().offset_bytes
        for index, offset in enumerate([*self._fault_offsets, end_bytes]):
            if offset > self._read_bytes:
                for lines in blocks_with(DEATH_KEYWORDS, self._log.path, self._read_bytes, offset):
                    yield from ((death, index % 2 == 1) for death in dead_threads(lines))
                self._read_bytes = offset

    def note_open_files(self, pid: int) -> None:
        """Take in the files that a process in any language has open now."""
        for number, path in linux.writable_files(pid):
            self.files[hooks.LOG if number <= _STDERR else hooks.WRITE].add(path)

    def on_log_truncated(self, mark: Mark) -> None:
        """Continue where the log now ends."""
        self._read_bytes = min(self._read_bytes, mark.offset_bytes)
        self._fault_offsets.clear()

    def take_deaths(self, node: str) -> list[Observation]:
        """Observe the threads and tasks that have died since the last call, once for each type of error."""
        with self._reading:
            deaths, self._deaths = +self._deaths, Counter()
            has_met_fault, self._has_met_fault = self._has_met_fault, {}
        groups = defaultdict(list)
        for subject, error in deaths:
            quoted = excerpt(" ".join(error.split()), ERROR_CHARS_MAX)
            line = f"{node}: {excerpt(subject, ERROR_CHARS_MAX)} has died: {quoted}"
            groups[_type_of(error), has_met_fault.get((subject, error), False)].append(line)
        return [_observe(lines, has_met) for (_, has_met), lines in groups.items()]


def _observe(lines: list[str], has_met_fault: bool | None) -> Observation:
    first, *rest = lines
    text = first + (f" (and {len(rest)} more)" if rest else "")
    if has_met_fault is False:
        return Observation(Case.DETAIL, text)
    evidence = (
        "it was running before the fault" if has_met_fault else "it may have been running before the fault"
    )
    return Observation(Case.DEAD_THREAD, f"{text}; {evidence}, so handle that error", has_met_fault is None)


def _type_of(error: str) -> str:
    return error.partition(":")[0].rpartition(".")[2]

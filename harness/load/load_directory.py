"""The directory through which the processes of one load coordinate, and in which they leave their samples.

The owner of the load writes `call.json` to announce it, `start.json` to assign the clients, `stop`, and
finally `end.json`. Other xdist workers reply to the announcement with a `.joined` file. These files are
renamed into place, so a reader never sees part of one.
"""

import json
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

from cutheal.files.atomic_write import write_atomically
from cutheal.harness.load.samples import SampleLine, is_closing_line, read_samples

LOADS_DIRECTORY = "load"
"""The subdirectory of the run's directory that holds all loads."""

Record = dict[str, Any]

_ANNOUNCEMENT_FILE = "call.json"
_START_FILE = "start.json"
_STOP_FILE = "stop"
_END_FILE = "end.json"
_SAMPLES_SUFFIX = ".jsonl"
_REPLY_SUFFIX = ".joined"


class LoadDirectory:
    """The files of one load. A property returns None until its file has been written."""

    def __init__(self, path: Path) -> None:
        self.path = path

    def announce(self, announcement: Record) -> None:
        """Create the directory, and describe the load, its test and its cluster."""
        self.path.mkdir(parents=True)
        self._write(_ANNOUNCEMENT_FILE, announcement)

    @property
    def announcement(self) -> Record | None:
        """What `announce` wrote."""
        return self._read(_ANNOUNCEMENT_FILE)

    def reply(self, worker: str, refusal: str | None = None) -> None:
        """Record that a worker is ready to send a share of the load, or why it cannot."""
        self._write(f"{worker}{_REPLY_SUFFIX}", {"refusal": refusal})

    def replies(self) -> dict[str, str | None]:
        """Return the workers that have replied, each with its reason for refusing, or None if it joins."""
        replies = {path.stem: self._read(path.name) for path in self.path.glob(f"*{_REPLY_SUFFIX}")}
        return {worker: reply["refusal"] for worker, reply in replies.items() if reply}

    def start(self, begin: float, clients_by_worker: Mapping[str, Sequence[int]]) -> None:
        """Assign client numbers to workers, which all start at the CLOCK_MONOTONIC time `begin`."""
        self._write(_START_FILE, {"begin": begin, "parts": clients_by_worker})

    @property
    def started(self) -> Record | None:
        """What `start` wrote."""
        return self._read(_START_FILE)

    def stop(self) -> None:
        """Tell all workers to stop sending."""
        self._write(_STOP_FILE, {})

    @property
    def is_stopped(self) -> bool:
        """Whether `stop` has been called."""
        return (self.path / _STOP_FILE).exists()

    def samples_path(self, worker: str) -> Path:
        """Return the file to which a worker appends its samples."""
        return self.path / f"{worker}{_SAMPLES_SUFFIX}"

    def samples(self) -> dict[str, list[SampleLine]]:
        """Return the samples that have been written so far, by worker."""
        return {path.stem: read_samples(path) for path in sorted(self.path.glob(f"*{_SAMPLES_SUFFIX}"))}

    def has_finished(self, worker: str) -> bool:
        """Return whether a worker has written its closing line."""
        lines = read_samples(self.samples_path(worker))
        return bool(lines) and is_closing_line(lines[-1])

    def end(self, *, absent: Mapping[str, str], lasted_real_s: float, faults: Sequence[object]) -> None:
        """Mark the load as complete, with the workers that did not join and the active faults."""
        self._write(_END_FILE, {"absent": absent, "lasted_real_s": lasted_real_s, "faults": faults})

    @property
    def ended(self) -> Record | None:
        """What `end` wrote. It stays None if the owner of the load has died."""
        return self._read(_END_FILE)

    def _write(self, name: str, content: Record) -> None:
        write_atomically(self.path / name, json.dumps(content))

    def _read(self, name: str) -> Record | None:
        try:
            text = (self.path / name).read_text(encoding="utf-8")
        except FileNotFoundError:
            return None
        return dict(json.loads(text))


def all_loads(run_directory: Path) -> list[LoadDirectory]:
    """Return every load of a run that has been announced, in no particular order."""
    announcements = (run_directory / LOADS_DIRECTORY).glob(f"*/{_ANNOUNCEMENT_FILE}")
    return [LoadDirectory(path.parent) for path in announcements]

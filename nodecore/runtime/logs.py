"""What a node tells of its work: one logfmt line per event on stderr."""

import io
import json
import logging
import re
import sys
import threading
import time
from contextlib import suppress
from typing import TextIO

LEVELS = {"debug": 10, "info": 20, "warning": 30, "error": 40}
_PLAIN = re.compile(r"[^\s\"=\\\x00-\x1f\x7f]+")


class LogWriter:
    """Writes the log of one node, from this level on, to stderr unless told otherwise; from any thread.

    Invariant: an event is one line, whatever its values hold, and begins with its CLOCK_MONOTONIC time. A
    node lives on when its log cannot be written, as on a full disk.
    """

    def __init__(self, name: str, level: str = "info", stream: TextIO | None = None) -> None:
        self._name = _value(name)
        self._threshold = LEVELS[level]
        self._stream = stream if stream is not None else _unbuffered_stderr()
        self._lock = threading.Lock()

    def enabled(self, level: str) -> bool:
        """Tell whether a line of that level would be written."""
        return LEVELS[level] >= self._threshold

    def write(self, level: str, event: str, /, **fields: object) -> None:
        """Write one line; values are quoted where a blank or a quote would break the line."""
        if not self.enabled(level):
            return
        rest = "".join(f" {name}={_value(str(value))}" for name, value in fields.items())
        line = f"monotonic={time.monotonic():.6f} level={level} node={self._name} event={event}{rest}\n"
        with self._lock, suppress(OSError):
            self._stream.write(line)
            self._stream.flush()


class LogBridge(logging.Handler):
    """Gives what libraries say through `logging` the form of every other line."""

    def __init__(self, log: LogWriter) -> None:
        super().__init__()
        self._log = log

    def emit(self, record: logging.LogRecord) -> None:
        """Write a library's record as one `event=library` line, its traceback included."""
        level = next((n for n, v in reversed(LEVELS.items()) if record.levelno >= v), "debug")
        fields = {"logger": record.name, "message": record.getMessage()}
        if record.exc_info:
            fields["traceback"] = logging.Formatter().formatException(record.exc_info)
        self._log.write(level, "library", **fields)


def bridge_libraries(log: LogWriter) -> None:
    """Send all `logging` of this process to `log`.

    `waitress.queue` warns at every burst of requests; a burst is what cuts and heals are made of.
    """
    root = logging.getLogger()
    root.handlers[:] = [LogBridge(log)]
    root.setLevel(logging.WARNING)
    logging.getLogger("waitress.queue").setLevel(logging.ERROR)


def _unbuffered_stderr() -> TextIO:
    """Keep nothing that could not be written: Python would try again at the end, and exit with status 120."""
    raw = io.FileIO(sys.stderr.fileno(), "w", closefd=False)
    return io.TextIOWrapper(raw, encoding="utf-8", errors="backslashreplace", write_through=True)


def _value(text: str) -> str:
    return text if _PLAIN.fullmatch(text) else json.dumps(text)

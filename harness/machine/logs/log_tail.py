"""Reads the end of a log to explain why a process failed."""

import os
import re
import resource
import shutil
from itertools import takewhile
from pathlib import Path

from cutheal.harness.machine.logs.crash_reports import ends_in_stack_trace, find_crash_report
from cutheal.output.excerpt import excerpt

_TAIL_BYTES = 64 * 1024

_STACK_TRACE_BYTES = 8 * 1024 * 1024
"""How much is read if the log ends in a stack trace, because Go may print the stacks of all goroutines."""

_REQUESTED_STACK_DUMP = re.compile(rb"^Thread \d+:\n(?:  [^\n]*\n)+", re.MULTILINE)
"""Matches a stack dump that cutheal requested, which is not the process's own output.
"""

_TRACEBACK_START = "Traceback (most recent call last):"

_DISK_FULL = "(the disk is full, so later output could not be written)"


def last_lines(path: Path, count: int, begin_bytes: int = 0) -> tuple[str, ...]:
    """Return up to `count` of the last lines that a process wrote after the offset `begin_bytes`.

    If the log ends with a longer crash report, the lines are the start of that report, which names the cause.
    If the disk is full, an extra line says so: that may have killed the process, which could not log it.
    """
    try:
        lines = _read_lines(path, begin_bytes)
        disk_is_full = shutil.disk_usage(path).free == 0
    except FileNotFoundError:
        return ()
    begin = max(0, len(lines) - count)
    if crash := find_crash_report(lines):
        begin = min(begin, crash.start)
    lines = [excerpt(line) for line in lines[begin : begin + count]]
    return (*lines, _DISK_FULL) if disk_is_full else tuple(lines)


def crash_message(path: Path, begin_bytes: int = 0) -> str | None:
    """Return the message of the crash report, such as a Go panic, with which a log ends."""
    try:
        crash = find_crash_report(_read_lines(path, begin_bytes))
    except FileNotFoundError:
        return None
    return excerpt(crash.message) if crash else None


def last_traceback(path: Path, count: int, begin_bytes: int = 0) -> tuple[str, ...]:
    """Return the last Python traceback after an offset, with at most `count` lines of its inner frames."""
    lines = _tail(path, begin_bytes, _STACK_TRACE_BYTES).decode(errors="backslashreplace").splitlines()
    start = max((index for index, line in enumerate(lines) if line.endswith(_TRACEBACK_START)), default=None)
    if start is None:
        return ()
    frames = list(takewhile(lambda line: line.startswith(" "), lines[start + 1 :]))
    message = lines[start + 1 + len(frames) :][:1]
    if len(frames) > count:
        frames = ["  ...", *frames[-count:]]
    return tuple(excerpt(line) for line in (lines[start], *frames, *message))


def _read_lines(path: Path, begin_bytes: int) -> list[str]:
    def read(size_bytes: int) -> list[str]:
        tail = _REQUESTED_STACK_DUMP.sub(b"", _tail(path, begin_bytes, size_bytes))
        return tail.decode(errors="backslashreplace").expandtabs().splitlines()

    lines = read(_TAIL_BYTES)
    is_cut_off = ends_in_stack_trace(lines) and find_crash_report(lines) is None
    return read(_STACK_TRACE_BYTES) if is_cut_off else lines


_EMFILE_TEXT = b"too many open files"


def lack_of_files(directory: Path, since_ns: int = 0) -> str | None:
    """Return a hint that names the processes which ran out of file descriptors, or None if none did.

    Such a server stops accepting connections, so its clients see only a timeout. The cause appears only in
    its log.
    """
    logs = sorted([*directory.glob("*.log"), *directory.glob("*/*.log")])
    names = [
        log.stem for log in logs if log.stat().st_mtime_ns >= since_ns and _EMFILE_TEXT in _tail(log).lower()
    ]
    if not names:
        return None
    _, hard_limit = resource.getrlimit(resource.RLIMIT_NOFILE)
    return (
        f"{', '.join(names)}: ran out of file descriptors; raise the limit of {hard_limit} with `ulimit -n`"
    )


def _tail(log: Path, begin_bytes: int = 0, size_bytes: int = _TAIL_BYTES) -> bytes:
    with log.open("rb") as file:
        file.seek(max(begin_bytes, file.seek(0, os.SEEK_END) - size_bytes))
        return file.read(size_bytes)

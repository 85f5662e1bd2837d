"""Recognizes the report that a language runtime prints when a program crashes.

Most runtimes print the message first and the stack after it. The last line of the log is then a stack frame,
which says nothing about the cause.
"""

import re
from collections.abc import Sequence
from typing import NamedTuple


class CrashReport(NamedTuple):
    """The index of a report's first line in a log, and its message."""

    start: int
    message: str


class _Runtime(NamedTuple):
    """How one runtime formats its report."""

    first_line: re.Pattern[str]
    last_line: re.Pattern[str]
    message_line_count: int = 1


_RUNTIMES = (
    _Runtime(  # Go. `go run` adds the exit status, and a fatal signal adds the CPU's registers.
        re.compile(r"panic: |fatal error: |SIG[A-Z]+: [a-z]"),
        re.compile(r"\s+\S+\.(?:go|s):\d+(?: .*)?$|exit status 2$|\w+ +0x[0-9a-f]+$"),
    ),
    _Runtime(  # Java
        re.compile(r'Exception in thread "'),
        re.compile(r"\s+(?:at \S+\(.*\)|\.\.\. \d+ more)$"),
    ),
    _Runtime(  # Rust
        re.compile(r"thread '.*' (?:\(\d+\) )?panicked at "),
        re.compile(r"note: .*`RUST_BACKTRACE="),
        message_line_count=2,
    ),
    _Runtime(  # Node.js
        re.compile(r"(?:[A-Z]\w*)?(?:Error|Exception)(?: \[\w+\])?: "),
        re.compile(r"Node\.js v\d"),
    ),
    _Runtime(  # Python ends with the message, but SQLAlchemy appends the statement and a link.
        re.compile(r"sqlalchemy\.[\w.]+: "),
        re.compile(r"\(Background on this error at: "),
    ),
)

_PYTHON_FIRST_LINE = "Fatal Python error: "
_PYTHON_STACK_PREFIXES = ("  ", "Thread ", "Current thread", "Extension modules: ")
"""The prefixes of the lines that faulthandler writes after a fatal error."""


def ends_in_stack_trace(lines: Sequence[str]) -> bool:
    """Return whether a log ends like a crash report, whose first line may be before these lines."""
    return bool(lines) and any(runtime.last_line.match(lines[-1]) for runtime in _RUNTIMES)


def find_crash_report(lines: Sequence[str]) -> CrashReport | None:
    """Return the crash report with which a log ends, or None if it ends with anything else."""
    for runtime in _RUNTIMES:
        if not (lines and runtime.last_line.match(lines[-1])):
            continue
        starts = [index for index, line in enumerate(lines) if runtime.first_line.match(line)]
        if starts:
            message_lines = lines[starts[-1] : -1][: runtime.message_line_count]
            return CrashReport(starts[-1], " ".join(line.strip() for line in message_lines))
    return _find_python_crash(lines)


def _find_python_crash(lines: Sequence[str]) -> CrashReport | None:
    starts = [index for index, line in enumerate(lines) if line.startswith(_PYTHON_FIRST_LINE)]
    if not starts:
        return None
    start = starts[-1]
    is_at_end = all(not line or line.startswith(_PYTHON_STACK_PREFIXES) for line in lines[start + 1 :])
    return CrashReport(start, lines[start]) if is_at_end else None

"""Finds the messages with which runtimes report that one thread has died, while its process lives on."""

import re
from collections.abc import Iterator, Sequence

UNKNOWN_ERROR = "see its log"

DEATH_KEYWORDS = ("exception", "panicked", "failed with")
"""Every such message has one of these, in any case. Looking for them is far faster than any pattern."""
_WITH_ERROR = (
    re.compile(r'^Exception in (?P<subject>thread ".*?") (?P<error>.+)', re.MULTILINE),  # Java
    re.compile(
        r"^(?P<subject>thread '.*?')(?: \(\d+\))? (?P<error>panicked at (?:.*:\n)?.+)", re.MULTILINE
    ),  # Rust
    re.compile(
        r"^#<(?P<subject>Thread:.*)> terminated with exception.*\n(?P<error>.+)", re.MULTILINE
    ),  # Ruby
    re.compile(r"<(?P<subject>Greenlet .*)> failed with (?P<error>\w+)"),  # gevent
)
_PYTHON_HEADER = re.compile(r"^Exception in (thread .*):$|Task exception was never retrieved")
_PYTHON_ERROR = re.compile(r"(?![A-Z]+:)[A-Za-z_][\w.<>]*(: .*)?")
"""Matches the last line of a traceback, but not a line of the log that begins with its level."""
_CHAIN = ("During handling of the above exception", "The above exception was the direct cause")


def dead_threads(lines: Sequence[str]) -> Iterator[tuple[str, str]]:
    """Yield each thread or task that has died, with its error."""
    text = "\n".join(lines)
    for pattern in _WITH_ERROR:
        for match in pattern.finditer(text):
            yield match["subject"], match["error"]
    for index, line in enumerate(lines):
        if header := _PYTHON_HEADER.search(line):
            yield header[1] or "task", _final_error(lines, index + 1)


def _final_error(lines: Sequence[str], start: int) -> str:
    """Return the last error of the next chain of tracebacks."""
    for index in range(start, len(lines)):
        ends_traceback = lines[index - 1].startswith(" ") and _PYTHON_ERROR.fullmatch(lines[index])
        if ends_traceback and not any(line.startswith(_CHAIN) for line in lines[index + 1 : index + 3]):
            return lines[index]
    return UNKNOWN_ERROR

"""The events for which a fault can wait: what a source of them must offer, and what it reports."""

import re
from typing import Protocol

from msgspec import Struct


class Event(Struct, frozen=True):
    """A log line that was written, or a message that is about to be delivered.

    Args:
        node: The node that wrote the line, or to which the message is addressed.
        cause: A clause for the fault's description, such as "when s1 logged 'elected'".
    """

    node: str
    cause: str


class EventWatch(Protocol):
    """Watches for an event from the moment at which it is created. Only one thread may use it at a time."""

    @property
    def wake_fd(self) -> int | None:
        """A descriptor that becomes readable when `poll` is worth calling, or None to call it regularly."""

    def poll(self) -> Event | None:
        """Return the next event, or None if there is none yet."""

    def seen(self) -> str:
        """Describe what has happened instead of the event."""

    def close(self) -> None:
        """Stop watching, and deliver any message that was held back."""


def compile_log_pattern(pattern: object) -> re.Pattern[str]:
    """Return the regular expression for a log line, or raise ValueError."""
    expression = _compile(pattern)
    if expression.search(""):  # As with "elected|", this is usually a typo that makes every line match.
        raise ValueError(f"pattern: {expression.pattern!r} matches the empty string; use '.' for any line")
    return expression


def _compile(pattern: object) -> re.Pattern[str]:
    if isinstance(pattern, re.Pattern) and isinstance(pattern.pattern, str):
        return pattern
    if not isinstance(pattern, str) or not pattern:
        raise ValueError(f"pattern: expected a regular expression as a string, got {pattern!r}")
    try:
        return re.compile(pattern)
    except re.error as error:
        raise ValueError(f"pattern: {pattern!r} is not a valid regular expression: {error}") from None


def describe_log_event(pattern: str, node: str | None, after: int) -> str:
    """Return a clause such as "when a node logs 'elected', after the first 2 such lines"."""
    clause = f"when {node or 'a node'} logs {pattern!r}"
    if after == 1:
        return f"{clause}, after the first such line"
    return f"{clause}, after the first {after:,} such lines" if after else clause

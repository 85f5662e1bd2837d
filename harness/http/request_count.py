"""Counts the HTTP requests of one operation of a workload.

An error can only prove that its own request had no effect. To conclude that the whole operation had none, the
caller must know that there was no other request.
"""

from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from dataclasses import dataclass


@dataclass(slots=True)
class RequestCount:
    """The number of requests that any `HttpClient` has started in the current context."""

    started: int = 0


_CURRENT: ContextVar[RequestCount | None] = ContextVar("request_count", default=None)


@contextmanager
def counting_requests() -> Iterator[RequestCount]:
    """Count the requests that are made inside the block."""
    count = RequestCount()
    token = _CURRENT.set(count)
    try:
        yield count
    finally:
        _CURRENT.reset(token)


def note_request() -> None:
    """Record that a request is about to be sent."""
    if count := _CURRENT.get():
        count.started += 1

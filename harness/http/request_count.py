"""Counts the HTTP requests of one operation, and keeps the redirect with which the last of them has ended.

An error can only prove that its own request had no effect. To conclude that the whole operation had none, the
caller must know that there was no other request.
"""

from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from contextvars import ContextVar
from dataclasses import dataclass
from http import HTTPStatus
from typing import NamedTuple


class Redirect(NamedTuple):
    """A request, and the status and the `Location` header of its response."""

    method: str
    url: str
    status: int
    location: str


@dataclass(slots=True)
class RequestCount:
    """The number of requests that any `HttpClient` has started in the current context."""

    started: int = 0
    last_redirect: Redirect | None = None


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
        count.last_redirect = None


def note_response(method: str, url: str, status: int, headers: Mapping[str, str]) -> None:
    """Record a response if it is a redirect, which raises no error. Header names have to be in lowercase."""
    if HTTPStatus.MULTIPLE_CHOICES <= status < HTTPStatus.BAD_REQUEST and (count := _CURRENT.get()):
        count.last_redirect = Redirect(method, url, status, headers.get("location", ""))

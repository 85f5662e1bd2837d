"""Classifies the exception of a failed request, such as "refused" or "503", so that errors can be counted.

The informative exception is rarely the outermost one: requests wraps urllib3's, which wraps the socket's.
Tests and result files name the kinds, so the constants below must not change.
"""

from collections.abc import Iterator

import requests

from cutheal.harness.http.client import ApiError

TIMED_OUT = "timed out"
REFUSED = "refused"
RESET = "reset"
CLOSED = "closed"
WRONG = "wrong answer"

_KINDS_BY_TYPE: tuple[tuple[tuple[type[BaseException], ...], str], ...] = (
    ((ConnectionRefusedError,), REFUSED),
    ((ConnectionResetError, BrokenPipeError), RESET),
    ((TimeoutError, requests.Timeout), TIMED_OUT),
    ((ConnectionError, requests.ConnectionError, requests.exceptions.ChunkedEncodingError), CLOSED),
    ((AssertionError,), WRONG),
)
"""Ordered from the most specific kind to the least."""


def error_kind(error: BaseException) -> str:
    """Return the HTTP status if there is one, otherwise one of the kinds above or the exception's name."""
    chain = list(_wrapped_errors(error))
    for cause in chain:
        if isinstance(cause, ApiError):
            return str(cause.status)
        if isinstance(cause, requests.HTTPError) and cause.response is not None:
            return str(cause.response.status_code)
    # RemoteDisconnected is a ConnectionResetError, although the server closed in an orderly way.
    if any(type(cause).__name__ == "RemoteDisconnected" for cause in chain):
        return CLOSED
    for types, kind in _KINDS_BY_TYPE:
        if any(isinstance(cause, types) for cause in chain):
            return kind
    return type(error).__name__


def _wrapped_errors(error: BaseException) -> Iterator[BaseException]:
    """Yield the error and everything that it wraps, breadth first and each once."""
    seen: set[int] = set()
    candidates: list[object] = [error]
    while candidates:
        candidate = candidates.pop(0)
        if not isinstance(candidate, BaseException) or id(candidate) in seen:
            continue
        seen.add(id(candidate))
        yield candidate
        urllib3_reason = getattr(candidate, "reason", None)
        candidates += [candidate.__cause__, candidate.__context__, urllib3_reason, *candidate.args]

"""Recognizes the HTTP responses that raise no error, and yet do not show that a request took effect."""

from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from contextvars import ContextVar
from http import HTTPStatus
from typing import Any

from cutheal.harness.http.client import leaves_outcome_open
from cutheal.harness.programs.node_plan import NodePlan
from cutheal.harness.programs.responses import is_same_node, status_of, url_of
from cutheal.harness.workload.workload import Indeterminate

_MAY_FOLLOW_A_WRITE = (HTTPStatus.MOVED_PERMANENTLY, HTTPStatus.FOUND, HTTPStatus.SEE_OTHER)
"""A follower may send these after it has forwarded a write, or instead of that."""

_asked_node: ContextVar[NodePlan | None] = ContextVar("asked_node", default=None)


@contextmanager
def asking(node: NodePlan) -> Iterator[None]:
    """Name the node that gets the requests of a block, because it may redirect to any of its addresses."""
    token = _asked_node.set(node)
    try:
        yield
    finally:
        _asked_node.reset(token)


def raise_if_redirected_away(status: int, headers: Mapping[str, str], url: str) -> None:
    """Raise Indeterminate for a redirect to another node that does not say what became of the request."""
    if status in _MAY_FOLLOW_A_WRITE:
        _require_same_node(status, headers, url)


def require_known_outcome(result: Any) -> None:
    """Raise Indeterminate if a function has returned a response that leaves its outcome open.

    The response may be one of requests, httpx or aiohttp. Any other result is ignored.
    """
    if not hasattr(type(result), "raise_for_status"):
        return
    status = status_of(result)
    if leaves_outcome_open(status):
        raise Indeterminate(f"status {status} from {url_of(result)}")
    if HTTPStatus.MULTIPLE_CHOICES <= status < HTTPStatus.BAD_REQUEST:
        _require_same_node(status, result.headers, url_of(result))
    # A client that follows a redirect may turn a write into a GET, whose success means nothing.
    if _method_of(result) == "GET":
        for earlier in getattr(result, "history", ()):
            if _method_of(earlier) != "GET":
                raise_if_redirected_away(status_of(earlier), earlier.headers, url_of(earlier))


def _require_same_node(status: int, headers: Mapping[str, str], url: str) -> None:
    location = headers.get("location", "")
    if not is_same_node(location, url, _asked_node.get()):
        raise Indeterminate(f"{status}, a redirect to {location}")


def _method_of(response: Any) -> str | None:
    return getattr(getattr(response, "request", response), "method", None)

"""The responses with which a sweep stands in for an HTTP server that is overloaded."""

from http import HTTPStatus
from typing import NamedTuple

from cutheal.harness.protocols.http1 import encode_response

RETRY_AFTER_S = 1
ERROR_BODY = b"cutheal has injected this error response.\n"
"""Plain text, as from a load balancer, so that no client can mistake it for its API's own format."""


class ErrorResponse(NamedTuple):
    """A status and its headers. The body is `ERROR_BODY`."""

    status: HTTPStatus
    headers: dict[str, str]

    def encode(self) -> bytes:
        """Return the response as a server sends it before it closes the connection."""
        return encode_response(self.status, self.headers, ERROR_BODY)


_PLAIN_TEXT = {"Content-Type": "text/plain; charset=utf-8"}

ERROR_RESPONSES = {
    "respond_503": ErrorResponse(HTTPStatus.SERVICE_UNAVAILABLE, _PLAIN_TEXT),
    "respond_429": ErrorResponse(
        HTTPStatus.TOO_MANY_REQUESTS, _PLAIN_TEXT | {"Retry-After": str(RETRY_AFTER_S)}
    ),
}
"""The responses by the name of their fault."""

"""The responses with which a sweep stands in for an HTTP server that is overloaded."""

from http import HTTPStatus
from typing import NamedTuple

from cutheal.harness.network.protocols.http1 import encode_response

RETRY_AFTER_S = 1


class ErrorResponse(NamedTuple):
    """A response that stands in for the server's."""

    status: HTTPStatus
    headers: dict[str, str]
    body: bytes

    def encode(self) -> bytes:
        """Return the response as a server sends it before it closes the connection."""
        return encode_response(self.status, self.headers, self.body)


ERROR_RESPONSES = {
    "respond_503": ErrorResponse(
        HTTPStatus.SERVICE_UNAVAILABLE,
        {"Content-Type": "text/plain; charset=utf-8"},
        b"cutheal has injected this error response.\n",
    ),
    "respond_429": ErrorResponse(
        HTTPStatus.TOO_MANY_REQUESTS,
        {"Content-Type": "application/json", "Retry-After": str(RETRY_AFTER_S)},
        b'{"message": "cutheal has injected this error response."}',
    ),
}
"""The responses by the name of their fault.

One is text, as from a load balancer. The other is JSON, as from an API, because a client that ignores the
status would notice text when it parses the body.
"""

"""Finds the signs by which a response reports an error although its status does not."""

import re
from collections.abc import Iterable
from dataclasses import dataclass
from urllib.parse import urlsplit

from cutheal.harness.network.protocols.http1 import path_template
from cutheal.harness.sweep.workers.messages import Response

BODY_BYTES_MAX = 512 * 1024

_ERROR_SIGN = re.compile(
    rb"error|fail|danger|warning|unavailable|unable|try again|could ?n[o']t|went wrong"
    rb'|"(?:success|ok)": ?false',
    re.IGNORECASE,
)


@dataclass
class ResponseParts:
    """What is known about a response so far.

    Attributes:
        status: None until the application has set it.
        flashed: The messages for the next page, with their levels.

    """

    status: int | None = None
    location: str | None = None
    body: bytes = b""
    flashed: str = ""

    def start(self, status: int, headers: Iterable[tuple[str, str]]) -> None:
        """Note the status and the headers."""
        self.status, self.body = status, b""
        self.location = next((value for name, value in headers if name.lower() == "location"), None)

    def add_body(self, chunk: bytes) -> None:
        """Note a part of the body."""
        self.body += chunk[: BODY_BYTES_MAX - len(self.body)]

    def summarize(self) -> Response:
        """A server responds with 500 to an exception, which a test client raises instead."""
        status = self.status or 500
        is_redirect = self.location is not None and 300 <= status < 400
        location = path_template(urlsplit(self.location).path) if self.location and is_redirect else None
        query = urlsplit(self.location).query if self.location else ""
        signs = _ERROR_SIGN.findall(self.body + f" {self.flashed} {query}".encode(errors="replace"))
        return Response(status, location, len(signs))

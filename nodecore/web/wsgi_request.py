"""The request object that handlers receive: a thin view of the WSGI environment.

The node uses no web framework, because heartbeats are its hot path and it needs only a fixed route table.
"""

import hmac
from collections.abc import Mapping
from typing import Any
from urllib.parse import parse_qsl

from msgspec import Struct

from cutheal.nodecore.core.model import events
from cutheal.nodecore.errors import BadRequest, Forbidden, NodeError
from cutheal.nodecore.runtime.driver import Runtime
from cutheal.nodecore.runtime.wire.http_messages import parse_integer_header
from cutheal.nodecore.runtime.wire.nacos_constants import WRITTEN_HEADER
from cutheal.nodecore.web.backend import Backend

_MAX_PARAMETERS = 1000
"""The largest Nacos request has a few dozen. The limit keeps `a&a&a...` from wasting CPU time."""

_FORM_TYPE = "application/x-www-form-urlencoded"


class TooLarge(NodeError):
    """The request body exceeds the node's limit."""

    status = 413


class Request(Struct, frozen=True):
    """One HTTP request. Whatever the client sent, its methods raise only `NodeError`."""

    method: str
    path: str
    environ: Mapping[str, Any]
    backend: Backend
    runtime: Runtime

    def header(self, name: str) -> str | None:
        """Return the value of a header, or None if it is absent."""
        return self.environ.get(f"HTTP_{name.upper().replace('-', '_')}")

    @property
    def user_agent(self) -> str:
        """The User-Agent header, or an empty string."""
        return self.environ.get("HTTP_USER_AGENT") or ""

    @property
    def remote_ip(self) -> str:
        """The source address of the connection. Behind a proxy, this is the proxy and not the client."""
        return str(self.environ.get("REMOTE_ADDR") or "")

    @property
    def content_length(self) -> int:
        """The declared length of the body, or 0 if it is absent or invalid."""
        text = self.environ.get("CONTENT_LENGTH") or "0"
        return int(text[:18]) if text.isascii() and text.isdigit() else 0

    def body(self) -> bytes:
        """Read the body. It can be read only once.

        Raises:
            TooLarge: The body exceeds the node's limit.
            BadRequest: Content-Length is not a number, or the body is shorter than declared.
        """
        text = self.environ.get("CONTENT_LENGTH") or "0"
        if not (text.isascii() and text.isdigit()):
            raise BadRequest(f"Content-Length: expected a number, got {text[:40]!r}")
        length = self.content_length
        limit = self.runtime.config.limits.body_bytes_max
        if length > limit:
            raise TooLarge(f"the body: expected up to {limit} bytes, got {length}")
        body: bytes = self.environ["wsgi.input"].read(length) if length else b""
        if len(body) < length:
            raise BadRequest(f"the body: expected {length} bytes, got {len(body)}")
        return body

    def parameters(self) -> dict[str, str]:
        """Return the parameters of the query and of the form body. The query takes precedence.

        Raises:
            BadRequest: The text is not UTF-8, or there are too many parameters.
            TooLarge: The body exceeds the node's limit.
        """
        query = self.query_parameters()
        if self.environ.get("CONTENT_LENGTH") in (None, "", "0"):
            return query
        content_type = self.environ.get("CONTENT_TYPE") or _FORM_TYPE
        if content_type.partition(";")[0].strip().lower() != _FORM_TYPE:
            return query
        return _parse_urlencoded(self.body(), "form body") | query

    def query_parameters(self) -> dict[str, str]:
        """Return the parameters of the query, without reading the body.

        Raises:
            BadRequest: The text is not UTF-8, or there are too many parameters.
        """
        query = self.environ.get("QUERY_STRING", "").encode("latin-1", "replace")
        return _parse_urlencoded(query, "query")

    def authenticate_peer(self) -> None:
        """Require the cluster's identity header. If none is configured, every request passes.

        Raises:
            Forbidden: The header is missing or has the wrong value.
        """
        config = self.runtime.config
        name = config.identity_header
        if name is None:
            return
        given = (self.header(name) or "").encode("latin-1", "replace")
        if not hmac.compare_digest(given, config.identity_value.encode()):
            raise Forbidden(f"access denied: a request between members needs a valid {name} header")

    def forwarder(self) -> events.Forwarder | None:
        """Return the member that forwarded this client request, or None if it comes directly from a client.

        Raises:
            Forbidden: The request claims to be forwarded, but fails authentication.
            Malformed: Its X-Written header is not an integer.
        """
        if "Nacos-Server" not in self.user_agent:
            return None
        self.authenticate_peer()
        version_number = parse_integer_header(WRITTEN_HEADER, self.header(WRITTEN_HEADER) or "0")
        return events.Forwarder(self.header("Request-Source") or "", version_number)

    def log_received(self, source: str, kind: str, keys: str) -> None:
        """Log a peer's call at debug level. Its call ID matches the sender's `call_sent` line."""
        if self.runtime.log.enabled("debug"):
            self.runtime.log.write(
                "debug",
                "call_received",
                call_id=self.header("X-Call-Id") or "",
                source=source,
                target=self.runtime.config.address,
                kind=kind,
                keys=keys,
            )


def _parse_urlencoded(data: bytes, source: str) -> dict[str, str]:
    if not data:
        return {}
    # The Go client does not escape its parameters, so raw UTF-8 is accepted as well as percent-encoding.
    try:
        pairs = parse_qsl(
            data.decode(), keep_blank_values=True, errors="strict", max_num_fields=_MAX_PARAMETERS
        )
    except UnicodeDecodeError as error:
        raise BadRequest(f"the {source} is not valid UTF-8, at byte {error.start} of a parameter") from error
    except ValueError as error:
        raise BadRequest(f"the {source} has more than {_MAX_PARAMETERS} parameters") from error
    return dict(reversed(pairs))  # If a name is repeated, its first value wins.

"""Collects what a response says: its status, its headers, its flash messages and its decoded body."""

import sys
import zlib
from collections.abc import Iterable
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Any
from urllib.parse import urlsplit

from cutheal.harness.network.protocols.http1 import path_template
from cutheal.harness.sweep.workers.messages import Response

BODY_BYTES_MAX = 512 * 1024

_DERIVED_HEADERS = ("content-length", "content-encoding", "content-md5", "etag", "vary")
"""These follow from the body, and say nothing that it does not."""
_GZIP_OR_ZLIB = 47
_DECOMPRESSORS = {"br": ("brotli", "brotlicffi"), "zstd": ("compression.zstd", "backports.zstd", "zstandard")}
_DJANGO_STATUSES = {"Http404": 404, "PermissionDenied": 403, "BadRequest": 400, "SuspiciousOperation": 400}


@dataclass
class ResponseParts:
    """What is known about a response so far.

    Attributes:
        status: None until the application has set it.
        flashed: The messages for the next page, with their levels.

    """

    status: int | None = None
    headers: list[tuple[str, str]] = field(default_factory=list)
    body: bytes = b""
    flashed: str = ""
    is_uncaught: bool = False

    def start(self, status: int, headers: Iterable[tuple[str, str]]) -> None:
        """Note the status and the headers."""
        self.status, self.body = status, b""
        self.headers = [(name.lower(), value) for name, value in headers]

    def header(self, name: str) -> str | None:
        """Return the value of a header, whose name is given in lower case."""
        return dict(self.headers).get(name)

    def add_body(self, chunk: bytes) -> None:
        """Note a part of the body."""
        self.body += chunk[: BODY_BYTES_MAX - len(self.body)]

    def summarize(self, *, with_text: bool = True) -> Response:
        """A server responds with 500 to an exception, which a test client raises instead."""
        status, location = self.status or 500, self.header("location")
        path = path_template(urlsplit(location).path) if location and 300 <= status < 400 else None
        if not with_text:
            return Response(status, path, is_uncaught=self.is_uncaught)
        lines = [f"{name}: {value}" for name, value in sorted(self.headers) if name not in _DERIVED_HEADERS]
        head = "\n".join([*lines, self.flashed, ""]).encode(errors="replace")
        return Response(status, path, head + self._decoded_body(), self.is_uncaught)

    def _decoded_body(self) -> bytes:
        """An application that compresses has imported the library for that."""
        encoding = self.header("content-encoding") or ""
        with suppress(Exception):
            if encoding in ("gzip", "deflate"):
                return zlib.decompressobj(_GZIP_OR_ZLIB).decompress(self.body, BODY_BYTES_MAX)
            for module in filter(None, map(sys.modules.get, _DECOMPRESSORS.get(encoding, ()))):
                return bytes(module.decompress(self.body)[:BODY_BYTES_MAX])
        return self.body


def django_flashes(request: object) -> str:
    """Return the messages that a Django view has left for the next page."""
    queued = getattr(getattr(request, "_messages", None), "_queued_messages", ())
    return " ".join(f"{message.level_tag} {message.message}" for message in queued)


def is_instance(value: object, module: str, name: str) -> bool:
    """Return whether a value has a class of a library, without importing that."""
    kind = getattr(sys.modules.get(module), name, None)
    return isinstance(kind, type) and issubclass(type(value), kind)


def response_of_view(value: Any, request: object) -> Response | None:
    """Return the response that a view has returned to a test, or None for any other value."""
    parts = ResponseParts(flashed=django_flashes(request))
    if is_instance(value, "django.http.response", "HttpResponseBase"):
        parts.start(value.status_code, value.items())
        if not getattr(value, "is_rendered", True):
            parts.add_body(_describe_unrendered(value).encode(errors="replace"))
        elif not value.streaming:
            parts.add_body(value.content)
    elif is_instance(value, "werkzeug.wrappers", "Response"):
        parts.start(value.status_code, value.headers.items())
        parts.add_body(b"" if value.is_streamed else value.get_data())
    elif is_instance(value, "starlette.responses", "Response"):
        parts.start(value.status_code, value.headers.items())
        parts.add_body(bytes(getattr(value, "body", b"")))
    elif _is_flask_pair(value):
        inner = response_of_view(value[0], request)
        return Response(value[1], None, inner.text if inner else repr(value[0]).encode(errors="replace"))
    return parts.summarize() if parts.status else None


def _is_flask_pair(value: Any) -> bool:
    flask = sys.modules.get("flask")
    is_pair = type(value) is tuple and len(value) > 1 and type(value[1]) is int and 100 <= value[1] < 600
    return is_pair and flask is not None and flask.has_request_context()


def _describe_unrendered(response: Any) -> str:
    """Rendering would send queries, so the template and its plain values stand for the page."""
    context = response.context_data or {}
    plain = {name: value for name, value in context.items() if type(value) in (str, bool, int)}
    errors = [
        vars(value).get("_errors")
        for value in context.values()
        if is_instance(value, "django.forms", "BaseForm")
    ]
    return repr((response.template_name, getattr(response, "data", None), plain, errors))


def response_to_exception(error: BaseException, request: object) -> Response | None:
    """Return the response that a framework makes of an exception. It is 500 for any other error of a view."""
    if is_instance(error, "werkzeug.exceptions", "HTTPException"):
        return Response(getattr(error, "code", None) or 500)
    if is_instance(error, "starlette.exceptions", "HTTPException") or is_instance(
        error, "rest_framework.exceptions", "APIException"
    ):
        return Response(getattr(error, "status_code", 500))
    statuses = (
        _DJANGO_STATUSES.get(kind.__name__)
        for kind in type(error).__mro__
        if kind.__module__.startswith("django.")
    )
    return Response(next(filter(None, statuses), 500)) if request is not None else None

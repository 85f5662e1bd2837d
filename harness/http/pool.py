"""A thread-safe pool of keep-alive `http.client` connections to one address.

Waits and agents send many small requests. `urllib3` has such a pool too, but it takes more CPU time per
request (`cutheal bench libraries`), and every agent process would have to import it.
"""

from collections import deque
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass
from http import HTTPStatus
from http.client import HTTPConnection, HTTPException, HTTPResponse

from cutheal.harness.faults.node_links import socket_address
from cutheal.harness.http.wire import is_idle
from cutheal.outcomes.errors import CuthealError


class InvalidRequest(HTTPException):
    """The method or a header is invalid, so the request was not sent."""


class NotConnected(CuthealError, OSError):
    """The connection could not be opened, so the request was certainly not sent."""


@dataclass(frozen=True, slots=True)
class HttpReply:
    """A complete HTTP response.

    Example:
        reply = node.api.ask("GET", "/health", {})
        assert (reply.status, reply.text) == (200, "ok")

    Args:
        status: The status code.
        headers: The headers, with their names in lowercase.
        body: The body.
    """

    status: int
    headers: Mapping[str, str]
    body: bytes
    cookies: tuple[str, ...] = ()
    """The values of all `Set-Cookie` headers, of which `headers` has only the last."""

    @property
    def is_ok(self) -> bool:
        """Whether the status is below 400, like `Response.ok` in `requests`."""
        return self.status < 400

    @property
    def text(self) -> str:
        """The body, decoded as UTF-8 with invalid bytes replaced."""
        return self.body.decode("utf-8", "replace")


class _FinalResponse(HTTPResponse):
    """Skips all interim (1xx) responses. `http.client` itself skips only 100 Continue."""

    def begin(self) -> None:
        super().begin()
        while self.status < HTTPStatus.OK:
            self.headers = None  # type: ignore[assignment]  # makes `begin` read the next response
            super().begin()


class _Connection(HTTPConnection):
    """Distinguishes a failure to connect from a failure after the request may have been sent."""

    response_class = _FinalResponse

    def connect(self) -> None:
        try:
            super().connect()
        except OSError as error:
            raise NotConnected(f"no connection to {self.host}:{self.port}: {error}") from error


class ConnectionPool:
    """Keep-alive connections to "host:port". Each concurrent request gets a connection of its own."""

    def __init__(self, address: str, timeout_real_s: float) -> None:
        self._address = address
        self._timeout_real_s = timeout_real_s
        self._idle: deque[_Connection] = deque()
        self._is_closed = False

    def send(
        self, method: str, target: str, headers: Mapping[str, str], body: str | None = None
    ) -> HttpReply:
        """Send one request, without retries, and return the response whatever its status.

        Raises:
            NotConnected: the connection could not be opened.
            OSError: the connection failed or timed out.
            http.client.HTTPException: the request is invalid, or the response is invalid or incomplete.
        """
        encoded_body = None if body is None else body.encode()
        connection = self._acquire()
        try:
            connection.request(method, target, encoded_body, headers)
            with connection.getresponse() as response:
                response_headers = {name.lower(): value.strip() for name, value in response.getheaders()}
                cookies = tuple(response.headers.get_all("Set-Cookie", ()))
                reply = HttpReply(response.status, response_headers, response.read(), cookies)
        except ValueError as error:  # `http.client` rejects invalid methods and headers in this way
            connection.close()
            raise InvalidRequest(str(error)) from error
        except BaseException:
            connection.close()
            raise
        self._idle.append(connection)
        if self._is_closed:  # another thread may have closed the pool during the request
            self.close()
        return reply

    def close(self) -> None:
        """Close the idle connections now, and the others when their responses have arrived."""
        self._is_closed = True
        with suppress(IndexError):  # another thread may take the last connection at any time
            while True:
                self._idle.pop().close()

    def _acquire(self) -> _Connection:
        """Return a connection. If it has no socket, it opens one when it sends the request."""
        try:
            connection = self._idle.pop()
        except IndexError:
            host, port = socket_address(self._address)
            return _Connection(host, port, timeout=self._timeout_real_s)
        if connection.sock is not None and not is_idle(connection.sock):
            connection.close()  # the server has closed it since the last request
        return connection

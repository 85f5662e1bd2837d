"""One client's connection to the HTTP API, with keep-alive and pipelining.

The API shares the event loop with the proxies, which a WSGI server could not. Responses are sent in the order
of their requests, and a client that does not read blocks no other.
"""

import socket
import sys
import traceback
from contextlib import suppress
from http import HTTPStatus

from cutheal.harness.machine.event_loop import READ, WRITE, EventLoop
from cutheal.harness.network.proxies.embedded.http_codec import (
    TEXT_PLAIN,
    ApiRequest,
    ApiResponse,
    RequestParser,
    encode_response,
)
from cutheal.harness.network.proxies.embedded.routes import Routes
from cutheal.harness.network.proxies.embedded.watched_socket import WatchedSocket

READ_BYTES = 64 * 1024
UNSENT_MAX_BYTES = 256 * 1024
"""Requests are not handled while this much response data is unsent."""

# These are Toxiproxy's timeouts.
READ_TIMEOUT_S = 15.0
WRITE_TIMEOUT_S = 30.0
IDLE_TIMEOUT_S = 60.0
LINGER_S = 0.5

CONTINUE = b"HTTP/1.1 100 Continue\r\n\r\n"


class ApiConnection:
    """Serves one API client until either side closes the connection."""

    def __init__(self, loop: EventLoop, accepted: socket.socket, routes: Routes) -> None:
        self._client = WatchedSocket(loop, accepted)
        self._loop = loop
        self._routes = routes
        self._requests = RequestParser()
        self._unsent = bytearray()
        self._is_closing = False
        self._received_eof = False
        self._deadline = loop.now() + READ_TIMEOUT_S
        self._client.apply_go_defaults()
        self._client.on_readable = self._read
        self._client.on_writable = self._process
        self._client.set_watched(READ, wanted=True)
        self._watch_deadline()

    def _read(self) -> None:
        data = self._client.receive(READ_BYTES)
        if data is None:
            return
        if not self._requests.pending_bytes:
            self._deadline = self._loop.now() + READ_TIMEOUT_S
        self._requests.feed(data)
        self._received_eof = not data
        self._process()

    def _process(self) -> None:
        """Handle the complete requests while the client keeps reading, and update the watched events."""
        requests = self._requests
        while requests.complete and len(self._unsent) < UNSENT_MAX_BYTES:
            self._respond(requests.complete.popleft())
        if requests.error_status and not requests.complete and not self._is_closing:
            reason = f"{requests.error_status} {HTTPStatus(requests.error_status).phrase}".encode()
            self._unsent += encode_response(
                ApiResponse(requests.error_status, reason, TEXT_PLAIN), closes=True
            )
            self._is_closing = True
        if requests.expects_continue and not requests.complete:
            requests.expects_continue = False
            self._unsent += CONTINUE
        if self._unsent and not self._send():
            return
        is_done = not self._unsent and not requests.complete
        self._client.set_watched(WRITE, wanted=not is_done)
        self._client.set_watched(READ, wanted=not requests.complete and not self._received_eof)
        if is_done and self._received_eof:
            self._client.close()
        elif is_done and self._is_closing:
            self._linger()

    def _respond(self, request: ApiRequest) -> None:
        try:
            response = self._routes.handle(request)
        except Exception as error:  # noqa: BLE001 - a bug in one handler must not end every proxy
            traceback.print_exc(file=sys.stderr)
            response = ApiResponse(500, f"{error!r}\n".encode(), TEXT_PLAIN)
        if request.method == "HEAD":
            response = response._replace(body=b"")
        self._is_closing = not request.keeps_alive
        self._unsent += encode_response(response, closes=self._is_closing)
        self._deadline = self._loop.now() + IDLE_TIMEOUT_S

    def _send(self) -> bool:
        """Send as much as possible. Return False if the client has gone."""
        sent = self._client.send(self._unsent)
        if sent is None:
            self._client.close()
            return False
        if not sent:
            self._deadline = self._loop.now() + WRITE_TIMEOUT_S
        del self._unsent[:sent]
        return True

    def _linger(self) -> None:
        """Half-close and discard input briefly, because an RST could destroy the unread response."""
        with suppress(OSError):  # the client may have closed first
            self._client.socket.shutdown(socket.SHUT_WR)
        self._client.on_readable = self._discard
        self._deadline = self._loop.now() + LINGER_S
        self._loop.call_at(self._deadline, self._client.close)

    def _discard(self) -> None:
        if self._client.receive(READ_BYTES) == b"":
            self._client.close()

    def _watch_deadline(self) -> None:
        """Close the connection if its deadline has passed. Activity moves the deadline."""
        if self._client.is_closed:
            return
        if self._loop.now() >= self._deadline:
            self._client.close()
        else:
            self._loop.call_at(self._deadline, self._watch_deadline)

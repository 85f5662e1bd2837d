"""A running proxy backend, with the operations that checks perform on it."""

import json
import socket
import subprocess
from collections.abc import Callable, Mapping
from contextlib import ExitStack
from dataclasses import dataclass
from http.client import HTTPResponse
from typing import Any
from urllib.parse import quote

import psutil

from cutheal.harness.faults.node_links import socket_address
from cutheal.harness.http.wire import http_request
from cutheal.harness.machine.sockets.ports import Reservations
from cutheal.harness.machine.waits.waiting import WaitTimeout, wait_for
from cutheal.harness.network.proxies.toxiproxy_api import ToxiproxyApi, delete_proxy
from tests.network.proxies.contract.peers import Listener, Peer, Timeouts, open_connection

API_TIMEOUT_S = 60.0


@dataclass(frozen=True, slots=True, kw_only=True)
class Response:
    """An HTTP response of the API. `json` is None if the body is not JSON."""

    status: int
    headers: Mapping[str, str]
    body: bytes

    @property
    def json(self) -> Any:
        try:
            return json.loads(self.body)
        except ValueError:
            return None


@dataclass(frozen=True, slots=True, kw_only=True)
class Connection:
    """Both ends of a connection through a proxy."""

    client: Peer
    upstream: Peer

    def sender_and_receiver(self, stream: str) -> tuple[Peer, Peer]:
        if stream == "upstream":
            return self.client, self.upstream
        return self.upstream, self.client

    def expect_round_trip(self) -> None:
        self.expect_request(b"there")
        self.expect_reply(b"back")

    def expect_request(self, data: bytes, received: bytes | None = None) -> None:
        """Send data from the client, and expect it upstream, or only `received` if that is given."""
        self.client.send(data)
        self.upstream.expect(data if received is None else received)

    def expect_reply(self, data: bytes) -> None:
        self.upstream.send(data)
        self.client.expect(data)

    def expect_request_blocked(self, data: bytes) -> None:
        """Send data from the client, and expect neither data nor a close upstream."""
        self.client.send(data)
        self.upstream.expect_silence()

    def expect_both_closed(self) -> None:
        self.upstream.expect_eof()
        self.client.expect_eof()


@dataclass(frozen=True, slots=True)
class Route:
    """The proxy `p`, which listens on `listen`, and its upstream."""

    server: Server
    listen: str
    listener: Listener

    @property
    def upstream(self) -> str:
        return self.listener.address

    def connect_through(self) -> Connection:
        return self.server.connect_through(self.listen, self.listener)

    def connect_and_check(self) -> Connection:
        return self.server.connect_and_check(self.listen, self.listener)


class Server:
    """A running backend. `name` is real, embedded or deaf."""

    def __init__(self, name: str, process: subprocess.Popen[bytes], api: ToxiproxyApi, timeouts: Timeouts):
        self.name = name
        self.process = process
        self.api = api
        self.timeouts = timeouts
        self.ports = Reservations()
        self._open = ExitStack()

    def request(self, method: str, path: str, body: object = None) -> Response:
        """Send a request on a new connection. `body` is encoded as JSON, unless it is bytes or a string."""
        if body is None:
            data = b""
        elif isinstance(body, bytes):
            data = body
        else:
            data = (body if isinstance(body, str) else json.dumps(body)).encode()
        with socket.create_connection(socket_address(self.api.api_address), API_TIMEOUT_S) as connection:
            connection.sendall(http_request(method, path, data))
            with HTTPResponse(connection, method=method) as response:
                response.begin()
                headers = {name.lower(): value for name, value in response.getheaders()}
                return Response(status=response.status, headers=headers, body=response.read())

    def request_ok(self, method: str, path: str, body: object = None) -> Any:
        """Send a request, assert a 2xx, and return the response's JSON."""
        response = self.request(method, path, body)
        assert 200 <= response.status < 300, f"{method} {path} {body}: {response}"
        return response.json

    def send_raw(self, raw: bytes) -> Peer:
        peer = self.connect(self.api.api_address)
        peer.send(raw)
        return peer

    def add_proxy(self, name: str = "p", upstream: str = "127.0.0.1:9", **fields: object) -> str:
        """Create a proxy and return its address. The port stays reserved after the proxy is deleted."""
        body = {"name": name, "listen": self.reserve(), "upstream": upstream} | fields
        return str(self.request_ok("POST", "/proxies", body)["listen"])

    def update_proxy(self, proxy: str = "p", **fields: object) -> Any:
        return self.request_ok("PATCH", f"/proxies/{proxy}", fields)

    def add_toxic(
        self,
        type_: str,
        stream: str = "downstream",
        *,
        proxy: str = "p",
        name: str = "t",
        toxicity: float = 1.0,
        **attributes: object,
    ) -> Any:
        body = {
            "type": type_,
            "stream": stream,
            "name": name,
            "toxicity": toxicity,
            "attributes": attributes,
        }
        return self.request_ok("POST", f"/proxies/{proxy}/toxics", body)

    def update_toxic(self, name: str = "t", proxy: str = "p", **fields: object) -> Any:
        return self.request_ok("PATCH", f"/proxies/{proxy}/toxics/{name}", fields)

    def remove_toxic(self, name: str = "t", proxy: str = "p") -> None:
        self.request_ok("DELETE", f"/proxies/{proxy}/toxics/{name}")

    def reserve(self) -> str:
        return self.ports.reserve(1)[0]

    def listener(self) -> Listener:
        listener = Listener(self.timeouts)
        self._open.callback(listener.close)
        return listener

    def new_route(self) -> Route:
        """Create the proxy `p` with a new upstream."""
        listener = self.listener()
        return Route(self, self.add_proxy(upstream=listener.address), listener)

    def connect(self, address: str) -> Peer:
        sock = self._open.enter_context(open_connection(address, self.timeouts))
        return Peer(sock, self.timeouts)

    def accept(self, listener: Listener) -> Peer:
        return Peer(self._open.enter_context(listener.accept()), self.timeouts)

    def connect_through(self, listen: str, listener: Listener) -> Connection:
        client = self.connect(listen)
        return Connection(client=client, upstream=self.accept(listener))

    def connect_and_check(self, listen: str, listener: Listener) -> Connection:
        """Connect through a proxy and complete a round trip, so that both directions are set up."""
        connection = self.connect_through(listen, listener)
        connection.expect_round_trip()
        return connection

    def open_files(self) -> int:
        return psutil.Process(self.process.pid).num_fds()

    def wait_until(self, name: str, holds: Callable[[], bool]) -> None:
        try:
            wait_for(name, holds, bool, self.timeouts.data_s)
        except WaitTimeout as error:
            raise AssertionError(str(error)) from error

    def clean_up(self) -> None:
        """Close the check's sockets and delete all proxies."""
        self._open.close()
        self.api.batch(
            [delete_proxy(quote(name, safe="").replace(".", "%2E")) for name in self.api.proxies()]
        )
        self.ports.close()
        self.ports = Reservations()

    def assert_alive(self) -> None:
        assert self.process.poll() is None, f"the server has ended with {self.process.returncode}"
        assert self.request("GET", "/version").status == 200

    def close(self) -> None:
        self._open.close()
        self.ports.close()
        self.api.close()
        self.process.kill()
        self.process.wait()

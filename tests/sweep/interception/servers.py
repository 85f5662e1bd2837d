"""Small servers that run in threads of the test."""

import shutil
import socket
import socketserver
import ssl
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from threading import Thread
from typing import Any

import pytest

from cutheal.harness.machine.sockets.ports import Reservations
from cutheal.harness.machine.waits.waiting import START_REAL_S, wait_for
from tests.doubles.bound import bound


class _Echo(socketserver.BaseRequestHandler):
    def handle(self) -> None:
        with suppress(OSError):
            while data := self.request.recv(65536):
                self.request.sendall(data)


class _Api(BaseHTTPRequestHandler):
    """Stores the body of each POST. /missing, /chunked and /unframed respond as their names say."""

    protocol_version = "HTTP/1.1"

    def do_POST(self) -> None:
        self.server.bodies.append(self.rfile.read(int(self.headers["Content-Length"])))
        self.do_GET()

    def do_HEAD(self) -> None:
        self.wfile.write(b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\n")

    def do_GET(self) -> None:
        responses = {
            "/missing": b"404 Not Found\r\nContent-Length: 0\r\n\r\n",
            "/chunked": b"200 OK\r\nTransfer-Encoding: chunked\r\n\r\n2\r\nok\r\n0\r\n\r\n",
            "/unframed": b"200 OK\r\nConnection: close\r\n\r\nok",
        }
        self.close_connection = self.path == "/unframed"
        self.wfile.write(b"HTTP/1.1 " + responses.get(self.path, b"200 OK\r\nContent-Length: 2\r\n\r\nok"))

    def handle(self) -> None:
        with suppress(OSError):
            super().handle()


@contextmanager
def _serving(server: socketserver.BaseServer) -> Iterator[Any]:
    server.daemon_threads = True
    thread = Thread(target=server.serve_forever, args=(0.02,))
    thread.start()
    with server:
        try:
            yield server
        finally:
            server.shutdown()
            thread.join()


@contextmanager
def echo_server(family: socket.AddressFamily, address: Any) -> Iterator[Any]:
    """Yield the address of a server that sends back what it receives."""
    server_type = type("EchoServer", (socketserver.ThreadingTCPServer,), {"address_family": family})
    with _serving(server_type(address, _Echo)) as server:
        yield server.server_address


@contextmanager
def http_server(tls_version: ssl.TLSVersion | None = None) -> Iterator[ThreadingHTTPServer]:
    """Yield a server. Its attribute `bodies` lists what was posted, and `certificate` is that of its CA."""
    server = ThreadingHTTPServer(("127.0.0.1", 0), _Api)
    server.bodies, server.certificate = [], None
    if tls_version is not None:
        authority = pytest.importorskip("trustme").CA()
        tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        tls.maximum_version = tls_version
        authority.issue_cert("localhost").configure_cert(tls)
        server.certificate = authority.cert_pem.bytes().decode()
        server.socket = tls.wrap_socket(server.socket, server_side=True, do_handshake_on_connect=False)
    with _serving(server):
        yield server


@contextmanager
def running_memcached() -> Iterator[int]:
    """Yield the port of an empty memcached server."""
    if shutil.which("memcached") is None:
        pytest.skip("memcached is not installed: apt-get install memcached")
    with Reservations() as ports:
        host, _, port = ports.reserve(1)[0].rpartition(":")
        # Changing the user would clear the signal that ends the server with this process.
        with subprocess.Popen(
            bound(["memcached", "-l", host, "-p", port, "-u", "root", "-t", "1"])
        ) as server:
            try:
                wait_for("memcached listens", lambda: _listens(host, int(port)), bool, START_REAL_S)
                yield int(port)
            finally:
                server.kill()


def _listens(host: str, port: int) -> bool:
    with socket.socket() as probe:
        return probe.connect_ex((host, port)) == 0

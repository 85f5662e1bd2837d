"""Small servers for the nodes to call: instances whose health they check, and an address server."""

import socket
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from threading import Thread

from cutheal import Instance
from cutheal.harness.machine.sockets.ports import Reservations


@contextmanager
def serving(respond: Callable[[BaseHTTPRequestHandler], tuple[int, str]]) -> Iterator[int]:
    """Answer each GET request with the status and the body that `respond` returns. Yield the port."""

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            status, body = respond(self)
            self.send_response(status)
            self.send_header("Content-Length", str(len(body.encode())))
            self.end_headers()
            self.wfile.write(body.encode())

        def log_message(self, *_: object) -> None:
            """Suppress the access log."""

    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        Thread(target=server.serve_forever, kwargs={"poll_interval": 0.05}).start()
        try:
            yield server.server_port
        finally:
            server.shutdown()


@contextmanager
def listening() -> Iterator[tuple[Instance, socket.socket]]:
    """Yield an instance that passes TCP checks, and the socket to close in order to make it fail.

    The port stays reserved, so that no other process can listen on it and pass the check.
    """
    with Reservations() as ports:
        host, _, port = ports.reserve(1)[0].rpartition(":")
        with socket.create_server((host, int(port)), backlog=1024) as listener:
            yield Instance(host, int(port)), listener

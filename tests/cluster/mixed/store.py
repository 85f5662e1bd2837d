"""A node whose role the test sets, and which calls the other nodes on request. It needs only Python.

    store.py NAME HOST:PORT DIRECTORY PEER=HOST:PORT...

It holds no elections, so no stall of the machine can change the leader. store1 leads at first.
"""

import json
import os
import signal
import socket
import sys
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

PINGS = {"cache": (b"PING\r\n", b"+PONG\r\n")}
HTTP_PING = (b"GET /version HTTP/1.0\r\n\r\n", b"HTTP/1.0 200")


def parse_address(address):
    host, _, port = address.rpartition(":")
    return host, int(port)


def ping(name, address, timeout_s):
    """Return whether a node of any of the three programs responds."""
    request, response = PINGS.get(name, HTTP_PING)
    try:
        with socket.create_connection(address, timeout_s) as connection, connection.makefile("rb") as reader:
            connection.sendall(request)
            return reader.read(len(response)) == response
    except OSError:
        return False


class Store:
    """Each method is a route, such as `GET /reach/cache/0.5`."""

    def __init__(self, name, directory, peers):
        self._directory = Path(directory)
        self._peers = {peer: parse_address(address) for peer, address in peers.items()}
        self._kept = None
        self._remembered = []
        self.role("leads" if name == "store1" else "follows", 1)

    def role(self, role, term):
        print(f"{role} in term {term}\n", end="", flush=True)

    def version(self):
        return os.environ.get("VERSION", "1")

    def reach(self, name, timeout_s):
        return ping(name, self._peers[name], float(timeout_s))

    def download(self, size):
        """Send a request to which the cache responds with some bytes before it closes the connection."""
        with (
            socket.create_connection(self._peers["cache"]) as connection,
            connection.makefile("rb") as reader,
        ):
            connection.sendall(b"ECHO %s\r\nQUIT\r\n" % (b"x" * int(size)))
            return reader.read().count(b"x")

    def connect(self):
        self._kept = socket.create_connection(self._peers["cache"])
        return self.reuse(60)

    def reuse(self, timeout_s):
        """Return whether the cache responds on the connection that `connect` has opened."""
        request, response = PINGS["cache"]
        self._kept.settimeout(float(timeout_s))
        try:
            self._kept.sendall(request)
            return self._kept.recv(len(response)) == response
        except TimeoutError:
            return False

    def remember(self, *values):
        """Keep values in memory only, which is the bug that the tests of the tools look for."""
        self._remembered += values
        return self._remembered

    def forget(self):
        self._remembered.clear()

    def members(self):
        stores = enumerate(os.environ["MEMBERS"].split(","), start=1)
        peers = self._peers
        return [address for n, address in stores if f"store{n}" not in peers or self.reach(f"store{n}", 1)]

    def write(self, name, *options):
        try:
            with (self._directory / name).open("wb", buffering=0) as file:
                file.write(b"data")
                if "sync" in options:
                    os.fsync(file.fileno())
        except OSError as error:
            return error.errno
        return 0

    def read(self, name):
        path = self._directory / name
        return path.read_bytes().hex() if path.exists() else ""


def main(name, address, directory, *peers):
    store = Store(name, directory, dict(peer.split("=") for peer in peers))

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self):
            route, *arguments = self.path.strip("/").split("/")
            body = json.dumps(getattr(store, route)(*arguments)).encode()
            self.send_response(200)
            self.send_header("Content-Type", "application/json")
            self.send_header("Content-Length", str(len(body)))
            self.end_headers()
            self.wfile.write(body)

        def log_message(self, *_):
            """Log only roles."""

    signal.signal(signal.SIGTERM, lambda *_: sys.exit())  # The first process of a container has no default.
    ThreadingHTTPServer(parse_address(address), Handler).serve_forever()


if __name__ == "__main__":
    main(*sys.argv[1:])

import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import ClassVar

import pytest
from shop import api_client


class Api(BaseHTTPRequestHandler):
    paths: ClassVar[list[str]] = []

    def do_GET(self):
        self.rfile.read(5 if self.headers["Transfer-Encoding"] else int(self.headers["Content-Length"] or 0))
        self.paths.append(self.path)
        self.wfile.write(b"HTTP/1.0 200 OK\r\nContent-Length: 2\r\n\r\n{}")

    def do_POST(self):
        self.do_GET()

    def do_PUT(self):
        self.do_GET()


@pytest.fixture(scope="session")
def url():
    with ThreadingHTTPServer(("127.0.0.1", 0), Api) as server:
        threading.Thread(target=server.serve_forever, args=[0.01], daemon=True).start()
        yield f"http://127.0.0.1:{server.server_port}/api"
        server.shutdown()


@pytest.mark.parametrize(
    "name", [name for name in vars(api_client) if name.startswith(("buggy_", "correct_"))]
)
def test_call(name, url):
    Api.paths.clear()
    getattr(api_client, name)(url)
    if name.endswith("_command_by_get"):
        assert Api.paths == ["/api?command=stop"]

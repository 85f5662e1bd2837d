"""Above a mock, an HTTP client fails as it does when its real connection is reset."""

import threading
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import pytest

from tests.sweep.in_process.comparison import observe, verdicts

pytestmark = pytest.mark.takes_long

VERDICTS = {
    "post:lose_request": None,
    "post:lose_reply": None,
    "put:lose_reply": None,
    "swallow:lose_request": "lost_write",
    "swallow:lose_reply": None,
    "retry:lose_request": None,
    "retry:lose_reply": "duplicate_write",
    "retry_with_key:lose_reply": None,
    "post:respond_503": None,
    "ignore_status:respond_503": "lost_write",
    "ignore_status:respond_429": "lost_write",
    "retry_at_once:respond_429": "early_retry",
}
MOCKS = {
    "requests": ["responses", "requests_mock", "vcr"],
    "retrying_requests": ["responses", "requests_mock", "vcr"],
    "httpx": ["mock_transport", "respx", "pytest_httpx", "vcr"],
    "async_httpx": ["mock_transport", "respx", "pytest_httpx", "vcr"],
    "httpx2": ["mock_transport", "vcr"],
    "async_httpx2": ["mock_transport", "vcr"],
    "aiohttp": ["vcr"],
}


class _Service(BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        self.rfile.read(int(self.headers["Content-Length"]))
        self.server.requests += 1
        self.send_response_only(201)
        self.send_header("Content-Length", "0")
        self.end_headers()

    def do_PUT(self) -> None:
        self.do_POST()


@pytest.fixture
def service() -> Iterator[ThreadingHTTPServer]:
    with ThreadingHTTPServer(("127.0.0.1", 0), _Service) as server:
        server.requests = 0
        thread = threading.Thread(target=server.serve_forever, args=(0.05,))
        thread.start()
        yield server
        server.shutdown()
        thread.join()


@pytest.mark.parametrize(
    "client", [pytest.param(name, marks=[] if name == "requests" else [pytest.mark.slow]) for name in MOCKS]
)
def test_each_mock_gives_the_exceptions_and_verdicts_of_the_socket(
    tmp_path: Path, service: ThreadingHTTPServer, client: str
) -> None:
    mocks = MOCKS[client]
    for library in {"werkzeug", client.rpartition("_")[2], *mocks} - {"mock_transport"}:
        pytest.importorskip(library)
    arguments = ["http_checks.py", *(["-p", "pytest_httpx"] if "pytest_httpx" in mocks else [])]
    observed = observe(
        tmp_path,
        arguments,
        client=client,
        port=service.server_port,
        variants=["socket", *mocks],
        cases=VERDICTS,
    )
    on_socket = observed.pop("socket")
    assert service.requests >= len(VERDICTS)
    assert verdicts(on_socket) == VERDICTS
    assert len(on_socket["post:lose_reply"]["errors"]) == 1
    assert observed == dict.fromkeys(mocks, on_socket)

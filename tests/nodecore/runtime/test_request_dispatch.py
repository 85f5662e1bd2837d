"""Which requests the event loop handles inline and which go to worker threads, over real connections."""

import json
import socket
import threading
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from dataclasses import dataclass, field

import pytest

from cutheal.harness.machine.waits.waiting import wait_for
from cutheal.nodecore.config import Limits
from cutheal.nodecore.runtime.nonblocking import WouldBlock, this_thread
from cutheal.nodecore.web.backend import offload_if_large
from cutheal.nodecore.web.waitress_servers import skip_on_loop_thread
from tests.nodecore.runtime import scripted

TIMEOUT_REAL_S = 60.0


@dataclass
class Application:
    """Reports the handling thread and the body size. `/thread` and `/waits` require a worker thread."""

    release: threading.Event = field(default_factory=threading.Event)
    blocked: threading.Event = field(default_factory=threading.Event)
    requests_in_flight: Callable[[], int] = lambda: 0

    def __call__(
        self, environ: dict[str, object], start_response: Callable[[str, list[tuple[str, str]]], object]
    ) -> list[bytes]:
        body = environ["wsgi.input"].read()  # type: ignore[attr-defined]
        by_loop = not this_thread.may_block
        if environ["PATH_INFO"] in ("/thread", "/waits") and by_loop:
            raise WouldBlock
        if environ["PATH_INFO"] == "/waits":
            self.blocked.set()
            assert self.release.wait(30)
        report = {
            "thread": threading.current_thread().name,
            "by_loop": by_loop,
            "body": len(body),
            "now": self.requests_in_flight(),
        }
        text = json.dumps(report).encode()
        start_response("200 OK", [("Content-Length", str(len(text)))])
        return [text]


@dataclass(frozen=True)
class Served:
    application: Application
    address: tuple[str, int]


@pytest.fixture
def served() -> Iterator[Served]:
    application = Application()
    with scripted.served(application) as (servers, address, _):
        application.requests_in_flight = servers.requests_in_flight
        yield Served(application, address)
        application.release.set()


def connected(address: tuple[str, int]) -> socket.socket:
    return socket.create_connection(address, TIMEOUT_REAL_S)


def request(path: str, body: bytes = b"") -> bytes:
    return f"POST {path} HTTP/1.1\r\nHost: n\r\nContent-Length: {len(body)}\r\n\r\n".encode() + body


def read_responses(connection: socket.socket, count: int = 1) -> list[dict[str, object]]:
    received = b""
    while received.count(b"}") < count:
        part = connection.recv(65536)
        assert part, f"the connection ended after {received!r}"
        received += part
    return [json.loads(part[part.index("{") :] + "}") for part in received.decode().split("}")[:count]]


def send_request(address: tuple[str, int], path: str, body: bytes = b"") -> dict[str, object]:
    with connected(address) as connection:
        connection.sendall(request(path, body))
        return read_responses(connection)[0]


def test_short_request_is_handled_on_the_loop_thread(served: Served) -> None:
    report = {"thread": "loop", "by_loop": True, "body": 4, "now": 1}
    assert send_request(served.address, "/", b"beat") == report


def test_blocking_request_is_retried_on_a_worker_with_its_full_body(served: Served) -> None:
    """The attempt on the loop thread has already consumed the body once."""
    response = send_request(served.address, "/thread", b"x" * 10_000)
    assert (response["by_loop"], response["body"]) == (False, 10_000)
    assert str(response["thread"]).startswith("waitress")


@pytest.mark.parametrize(
    ("length", "by_loop"), [(64 * 1024, True), (64 * 1024 + 1, False), (2_000_000, False)]
)
def test_large_body_is_handled_by_a_worker(served: Served, length: int, by_loop: bool) -> None:
    response = send_request(served.address, "/", b"x" * length)
    assert (response["by_loop"], response["body"]) == (by_loop, length)


def test_pipelined_requests_get_responses_in_order(served: Served) -> None:
    """waitress hands them to a worker, because a large response makes the next one wait for the client."""
    with connected(served.address) as connection:
        connection.sendall(b"".join(request("/", b"x" * length) for length in range(20)))
        assert [response["body"] for response in read_responses(connection, 20)] == list(range(20))


def test_connection_can_alternate_between_loop_and_workers(served: Served) -> None:
    with connected(served.address) as connection:
        seen = []
        for path in ("/", "/thread", "/", "/thread", "/"):
            connection.sendall(request(path))
            seen.append(read_responses(connection)[0]["by_loop"])
    assert seen == [True, False, True, False, True]


def test_blocked_request_counts_as_in_flight_and_delays_no_other(served: Served) -> None:
    with connected(served.address) as waiting:
        waiting.sendall(request("/waits"))
        assert served.application.blocked.wait(30)
        concurrent = send_request(served.address, "/")
        assert (concurrent["by_loop"], concurrent["now"]) == (True, 2)
        served.application.release.set()
        assert not read_responses(waiting)[0]["by_loop"]


def test_blocking_requests_queue_when_all_workers_are_busy(served: Served) -> None:
    """Workers start on demand up to the limit, and the loop keeps serving meanwhile."""
    request_count = Limits().client_threads + 3
    with ExitStack() as stack:
        connections = [stack.enter_context(connected(served.address)) for _ in range(request_count)]
        for connection in connections:
            connection.sendall(request("/waits"))
        assert served.application.blocked.wait(30)
        assert send_request(served.address, "/")["by_loop"]
        served.application.release.set()
        assert [read_responses(connection)[0]["by_loop"] for connection in connections] == [
            False
        ] * request_count


@pytest.mark.parametrize("port", [0, 1])
def test_shutdown_finishes_in_flight_requests_on_both_ports(port: int) -> None:
    application = Application()

    def accepts(address: tuple[str, int]) -> bool:
        try:
            connected(address).close()
        # A reset means it was queued as the port closed.
        except ConnectionRefusedError, ConnectionResetError:
            return False
        return True

    with scripted.served(application) as (servers, *addresses), connected(addresses[port]) as waiting:
        waiting.sendall(request("/waits"))
        assert application.blocked.wait(30)
        scripted.end(servers, addresses[0])
        wait_for("the ports to close", lambda: any(map(accepts, addresses)), lambda open_: not open_, 30)
        application.release.set()
        assert not read_responses(waiting)[0]["by_loop"]


def test_only_other_threads_wake_the_loop(monkeypatch: pytest.MonkeyPatch) -> None:
    """The loop polls every connection after responding anyway, so it needs no wakeup from itself."""
    woken: list[str] = []
    wake = skip_on_loop_thread(lambda: woken.append(threading.current_thread().name))
    monkeypatch.setattr(this_thread, "may_block", False)
    wake()
    thread = threading.Thread(target=wake, name="other")
    thread.start()
    thread.join()
    assert woken == ["other"]


def test_only_a_large_response_on_the_loop_moves_to_a_worker(monkeypatch: pytest.MonkeyPatch) -> None:
    offload_if_large(10_000)
    monkeypatch.setattr(this_thread, "may_block", False)
    offload_if_large(10)
    with pytest.raises(WouldBlock):
        offload_if_large(10_000)

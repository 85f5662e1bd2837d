"""How TCP and HTTP health checks classify the behavior of real sockets (R19)."""

import queue
import socket
import threading
from collections.abc import Iterator
from contextlib import ExitStack

import pytest

from cutheal.nodecore.core.model.check_results import CheckResult
from cutheal.nodecore.core.model.events import CheckInstance, Probed
from cutheal.nodecore.core.model.records import Checker, CheckerKind
from cutheal.nodecore.runtime.health_prober import MAX_OPEN_SOCKETS, HealthProber
from tests.doubles.peer import answering, peer

pytestmark = pytest.mark.requirement("R19")

TIMEOUT_REAL_S = 30.0
HTTP = Checker(kind=CheckerKind.HTTP, path="/health", headers=(("X-Who", "me"),))
TCP = Checker()


class BlockingProber:
    """Runs one health check per call and waits for its result."""

    def __init__(self, probes: HealthProber, found: queue.Queue[Probed]) -> None:
        self.probes = probes
        self.found = found

    def __call__(self, target: str, checker: Checker = TCP, timeout_s: float = TIMEOUT_REAL_S) -> Probed:
        self.probes.send(CheckInstance(probe_id=1, target=target, checker=checker, timeout_s=timeout_s))
        return self.found.get(timeout=TIMEOUT_REAL_S)


@pytest.fixture
def prober() -> Iterator[BlockingProber]:
    found: queue.Queue[Probed] = queue.Queue()
    probes = HealthProber(found.put, {})
    try:
        yield BlockingProber(probes, found)
    finally:
        probes.close()


def hang_up(connection: socket.socket) -> None:
    connection.shutdown(socket.SHUT_RDWR)


def stay_silent(_connection: socket.socket) -> None:
    """Leave the connection open until the test ends."""


def test_tcp_check_only_requires_an_accepted_connection(prober: BlockingProber, closed_address: str) -> None:
    with peer(stay_silent) as address:
        assert prober(address).finding.result is CheckResult.OPEN
    refused = prober(closed_address)
    assert (refused.finding.result, refused.finding.why) == (CheckResult.REFUSED, "Connection refused")
    assert (refused.probe_id, refused.checker) == (1, TCP)
    assert refused.took_s > 0


@pytest.mark.parametrize(
    ("response", "found", "status"),
    [
        (b"HTTP/1.1 200 OK\r\n\r\n", CheckResult.ANSWERED, 200),
        (b"HTTP/1.0 404 Not Found\r\n\r\n", CheckResult.ANSWERED, 404),
        (b"HTTP/1.1 503\r\n\r\n", CheckResult.ANSWERED, 503),
        (b"SSH-2.0-OpenSSH_9\r\n", CheckResult.BROKEN, 0),
        (b"x" * 5000, CheckResult.BROKEN, 0),
    ],
)
def test_http_check_reads_only_the_status_line(
    prober: BlockingProber, response: bytes, found: CheckResult, status: int
) -> None:
    with peer(answering(response)) as address:
        finding = prober(address, HTTP).finding
    assert (finding.result, finding.status) == (found, status)


def test_http_check_sends_path_and_headers_and_accepts_a_fragmented_response(prober: BlockingProber) -> None:
    received: list[bytes] = []

    def behave(connection: socket.socket) -> None:
        received.append(connection.recv(4096))
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        for byte in b"HTTP/1.1 200 OK\r\n\r\n":
            connection.sendall(bytes([byte]))

    with peer(behave) as address:
        assert prober(address, HTTP).finding.status == 200
    lines = received[0].decode().split("\r\n")
    assert lines[0] == "GET /health HTTP/1.1"
    assert {f"Host: {address}", "X-Who: me", "Connection: close"} <= set(lines)


def test_http_timeout_is_silent_and_disconnect_is_broken(prober: BlockingProber) -> None:
    with peer(stay_silent) as address:
        finding = prober(address, HTTP, timeout_s=0.05).finding
    assert (finding.result, finding.why) == (CheckResult.SILENT, "no response in 0.05 s")
    with peer(hang_up) as address:
        assert prober(address, HTTP).finding.result is CheckResult.BROKEN


def test_proxy_that_closes_immediately_counts_as_refused(
    prober: BlockingProber, closed_address: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A proxy accepts even if its upstream is dead, so only a connection that stays open is a success."""
    with peer(hang_up, hang_up, stay_silent) as link:
        assert prober.probes.update_dial_addresses({closed_address: link}) == {closed_address: link}
        with monkeypatch.context() as patched:
            patched.setattr("cutheal.nodecore.runtime.socket_probe.PROXY_GRACE_S", TIMEOUT_REAL_S)
            assert prober(closed_address).finding.result is CheckResult.REFUSED
        assert prober(closed_address, HTTP).finding.result is CheckResult.REFUSED
        assert prober(closed_address).finding.result is CheckResult.OPEN
        assert prober.probes.update_dial_addresses({closed_address: None}) == {}
        assert prober(closed_address).finding.why == "Connection refused"


def test_host_names_are_not_resolved(prober: BlockingProber) -> None:
    with peer(stay_silent) as address:
        finding = prober(address.replace("127.0.0.1", "localhost")).finding
    assert (finding.result, "localhost is not an IP address" in finding.why) == (CheckResult.BROKEN, True)


def test_one_thread_runs_more_checks_than_the_socket_limit(prober: BlockingProber) -> None:
    count = MAX_OPEN_SOCKETS + 50
    with ExitStack() as stack:
        listener = stack.enter_context(socket.create_server(("127.0.0.1", 0), backlog=count))
        target = "{}:{}".format(*listener.getsockname())
        for number in range(count):
            prober.probes.send(CheckInstance(probe_id=number, target=target, checker=HTTP, timeout_s=0.2))
        assert [thread.name for thread in threading.enumerate() if thread.name == "probes"] == ["probes"]
        found = [prober.found.get(timeout=TIMEOUT_REAL_S) for _ in range(count)]
    assert sorted(probed.probe_id for probed in found) == list(range(count))
    assert {probed.finding.result for probed in found} == {CheckResult.SILENT}


def test_closed_prober_delivers_no_results(prober: BlockingProber) -> None:
    with peer(stay_silent) as address:
        prober.probes.send(CheckInstance(probe_id=1, target=address, checker=HTTP, timeout_s=TIMEOUT_REAL_S))
        prober.probes.close()
        prober.probes.send(CheckInstance(probe_id=2, target=address, checker=TCP, timeout_s=TIMEOUT_REAL_S))
    assert prober.found.empty()

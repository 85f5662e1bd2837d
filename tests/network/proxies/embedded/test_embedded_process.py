"""The embedded backend as a process: its seed, its resource limits, and clients that misbehave."""

import re
import resource
import socket
import struct
import subprocess
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path

import psutil
import pytest

from cutheal.harness.faults.node_links import socket_address
from cutheal.harness.machine.logs.log_tail import lack_of_files
from cutheal.harness.machine.sockets.ports import Reservations
from cutheal.harness.machine.waits.waiting import wait_for
from cutheal.harness.network.proxies.embedded.main import main
from cutheal.harness.network.proxies.toxiproxy_api import (
    ApiCall,
    LinkServerRefused,
    Proxy,
    Toxic,
    ToxiproxyApi,
    add_toxic,
    remove_toxic,
)
from tests.doubles.world import EMBEDDED, LinkServerProcess
from tests.messages import says

SILENCE_REAL_S = 20.0


@contextmanager
def embedded(directory: Path, seed: int = 1, open_files: int | None = None) -> Iterator[LinkServerProcess]:
    """Run an embedded backend, optionally with a limit on open files."""
    with Reservations() as ports:
        server = LinkServerProcess(ports.reserve(1)[0], directory / "embedded.log", EMBEDDED, seed)
        if open_files is not None:
            resource.prlimit(server.process.pid, resource.RLIMIT_NOFILE, (open_files, open_files))
        yield server
        server.close()


@pytest.fixture
def server(tmp_path: Path) -> Iterator[LinkServerProcess]:
    with embedded(tmp_path) as started:
        yield started


@pytest.fixture
def stack() -> Iterator[ExitStack]:
    with ExitStack() as opened:
        yield opened


def connect(stack: ExitStack, address: str) -> socket.socket:
    return stack.enter_context(socket.create_connection(socket_address(address), SILENCE_REAL_S))


def listener(stack: ExitStack) -> socket.socket:
    listening = stack.enter_context(socket.create_server(("127.0.0.1", 0), backlog=600))
    listening.settimeout(SILENCE_REAL_S)
    return listening


def proxy_to(api: ToxiproxyApi, listening: socket.socket, name: str = "p") -> str:
    upstream = f"127.0.0.1:{listening.getsockname()[1]}"
    created = api.populate([Proxy(name=name, listen="127.0.0.1:0", upstream=upstream, enabled=True)])
    return created[name].listen


def read_until_closed(connection: socket.socket) -> bytes:
    received = bytearray()
    with suppress(ConnectionResetError):
        while data := connection.recv(65536):
            received += data
    return bytes(received)


def test_a_client_that_does_not_read_blocks_no_other(server: LinkServerProcess, stack: ExitStack) -> None:
    long_name = "x" * 20_000  # so that a few responses overflow the socket buffers
    server.api.populate([Proxy(name=long_name, listen="", upstream="127.0.0.1:9", enabled=False)])
    not_reading = connect(stack, server.api.api_address)
    request_count = 300
    not_reading.sendall(b"GET /proxies HTTP/1.1\r\nHost: x\r\n\r\n" * request_count)
    assert server.api.proxies().keys() == {long_name}
    not_reading.shutdown(socket.SHUT_WR)
    assert read_until_closed(not_reading).count(b"HTTP/1.1 200 OK") == request_count


def affected_connections(directory: Path, seed: int, stack: ExitStack) -> list[bool]:
    """Return which of 20 connections a toxic with a toxicity of 0.5 applies to."""
    directory.mkdir()
    server = stack.enter_context(embedded(directory, seed))
    listening = listener(stack)
    address = proxy_to(server.api, listening)
    toxic = Toxic(name="t", type="limit_data", stream="upstream", toxicity=0.5, attributes={"bytes": 0})
    server.api.call(add_toxic("p", toxic))
    affected = []
    for _ in range(20):
        client = connect(stack, address)
        upstream = stack.enter_context(listening.accept()[0])
        upstream.settimeout(SILENCE_REAL_S)
        client.sendall(b"x")
        affected.append(upstream.recv(1) == b"")
    return affected


def test_the_seed_determines_which_connections_a_toxic_affects(tmp_path: Path, stack: ExitStack) -> None:
    first = affected_connections(tmp_path / "first", 7, stack)
    assert affected_connections(tmp_path / "second", 7, stack) == first
    assert affected_connections(tmp_path / "third", 8, stack) != first
    assert 0 < sum(first) < len(first)


@pytest.mark.needs_linux
def test_the_backend_recovers_from_running_out_of_descriptors(tmp_path: Path, stack: ExitStack) -> None:
    server = stack.enter_context(embedded(tmp_path, open_files=60))
    listening = listener(stack)
    address = proxy_to(server.api, listening)
    with ExitStack() as clients:
        for _ in range(100):
            connect(clients, address)
    accepted: list[socket.socket] = []

    def gets_through() -> bool:
        client = connect(stack, address)
        client.sendall(b"hello")
        accepted.append(stack.enter_context(listening.accept()[0]))
        accepted[-1].settimeout(SILENCE_REAL_S)
        return accepted[-1].recv(5) == b"hello"

    wait_for("a connection to be carried again", gets_through, bool, SILENCE_REAL_S)
    assert list(server.api.proxies()) == ["p"]
    assert says(lack_of_files(tmp_path), "embedded", "`ulimit -n`")


@pytest.mark.needs_linux
def test_the_backend_does_not_spin_while_out_of_descriptors(tmp_path: Path, stack: ExitStack) -> None:
    server = stack.enter_context(embedded(tmp_path, open_files=40))
    with ExitStack() as clients:
        for _ in range(60):
            connect(clients, server.api.api_address)
        process = psutil.Process(server.process.pid)
        before = sum(process.cpu_times()[:2])
        with pytest.raises(subprocess.TimeoutExpired):
            server.process.wait(1.0)
        assert sum(process.cpu_times()[:2]) - before < 0.3
    assert server.api.proxies() == {}


def test_a_non_loopback_address_gets_a_400_with_an_example(server: LinkServerProcess) -> None:
    server.api.populate([Proxy(name="p", listen="127.0.0.1:0", upstream="127.0.0.1:9", enabled=True)])
    before = server.api.proxies()
    for call in (
        ApiCall("POST", "/proxies", {"name": "q", "upstream": "127.0.0.1:9", "listen": "0.0.0.0:3310"}),
        ApiCall("POST", "/proxies", {"name": "q", "upstream": "10.1.2.3:80"}),
        ApiCall("PATCH", "/proxies/p", {"listen": ":3310"}),
        ApiCall("PATCH", "/proxies/p", {"upstream": "example.com:80"}),
        ApiCall("POST", "/populate", [{"name": "q", "upstream": "127.0.0.1:9", "listen": "[::]:3310"}]),
    ):
        with pytest.raises(LinkServerRefused, match=r"127\.0\.0\.1:") as caught:
            server.api.call(call)
        assert caught.value.status == 400
    assert server.api.proxies() == before


@pytest.mark.parametrize("kind", ["latency", "slicer"])
def test_a_toxic_with_data_for_a_dead_receiver_can_be_removed(
    server: LinkServerProcess, stack: ExitStack, kind: str
) -> None:
    """Toxiproxy 2.12 can hang forever here."""
    attributes = {"latency": 3_600_000} if kind == "latency" else {"average_size": 1, "delay": 3_600_000_000}
    listening = listener(stack)
    address = proxy_to(server.api, listening)
    server.api.call(add_toxic("p", Toxic(name="t", type=kind, stream="upstream", attributes=attributes)))
    client = connect(stack, address)
    upstream = listening.accept()[0]
    for _ in range(20):
        client.sendall(b"x" * 100_000)
    upstream.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
    upstream.close()
    assert read_until_closed(client) == b""
    server.api.call(remove_toxic("p", "t"))
    assert server.api.proxies()["p"].toxics == ()
    assert server.log.read_text() == ""


@pytest.mark.needs_linux
def test_the_soft_limit_on_open_files_is_raised_to_the_hard_limit(server: LinkServerProcess) -> None:
    """Go does this too. The usual soft limit of 1024 would allow only 500 connections."""
    _, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    limits = Path(f"/proc/{server.process.pid}/limits").read_text()
    soft_and_hard = re.search(r"Max open files\s+(\d+)\s+(\d+)", limits)
    assert soft_and_hard.groups() == (str(hard), str(hard))


def test_main_reports_a_port_in_use_and_returns_1(capsys: pytest.CaptureFixture[str]) -> None:
    with socket.create_server(("127.0.0.1", 0)) as taken:
        address = f"127.0.0.1:{taken.getsockname()[1]}"
        assert main(["--listen", address]) == 1
    assert re.fullmatch(rf"cannot listen on {address}: .*already in use\n", capsys.readouterr().err)

"""The client for Toxiproxy's API, against the real server and against servers that misbehave."""

import fcntl
import os
import socket
import subprocess
from collections.abc import Iterator
from dataclasses import asdict, replace
from pathlib import Path

import pytest

from cutheal.harness.http.wire import is_idle
from cutheal.harness.machine.sockets.ports import Reservations
from cutheal.harness.network.proxies import toxiproxy_api as api_module
from cutheal.harness.network.proxies.backends import find_server, server_argv, wait_ready
from cutheal.harness.network.proxies.toxiproxy_api import (
    ApiCall,
    LinkServerDied,
    LinkServerRefused,
    Proxy,
    Toxic,
    ToxiproxyApi,
    remove_toxic,
)
from tests.doubles.descriptors import HIGH_DESCRIPTOR, high_descriptors
from tests.doubles.peer import answering, peer
from tests.doubles.world import LinkServerProcess
from tests.messages import in_order

UPSTREAM = "127.0.0.1:9"


@pytest.fixture
def api(tmp_path: Path) -> Iterator[ToxiproxyApi]:
    with Reservations() as ports:
        server = LinkServerProcess(ports.reserve(1)[0], tmp_path / "links.log")
        yield server.api
        server.close()


def test_chunked_responses_and_long_batches_work(api: ToxiproxyApi) -> None:
    """The list of thirty proxies is chunked, and 201 calls exceed the pipeline depth."""
    assert api.version == "2.12.0"
    requested = [
        Proxy(name=f"p{n}", listen="127.0.0.1:0", upstream=UPSTREAM, enabled=True) for n in range(30)
    ]
    created = api.populate(requested)
    assert len(created) == 30
    assert not created["p7"].listen.endswith(":0"), "the assigned port is returned"
    assert api.proxies() == created
    toxic = Toxic(name="t", type="timeout", stream="upstream", attributes={"timeout": 0})
    api.call(ApiCall("POST", "/proxies/p7/toxics", asdict(toxic)))
    calls = [ApiCall("PATCH", "/proxies/p7", {"enabled": bool(n % 2)}) for n in range(201)]
    assert len(api.batch(calls)) == 201
    assert api.proxies()["p7"] == replace(created["p7"], enabled=False, toxics=(toxic,))


def test_every_error_status_raises_with_the_backends_message(api: ToxiproxyApi) -> None:
    """toxiproxy-python ignores most of these."""
    created = api.populate([Proxy(name="p", listen="127.0.0.1:0", upstream=UPSTREAM, enabled=True)])["p"]
    taken = {"name": "q", "listen": created.listen, "upstream": UPSTREAM}
    for call, status, error in (
        (ApiCall("GET", "/proxies/none"), 404, "proxy not found"),
        (ApiCall("POST", "/proxies", {"name": "p", "upstream": UPSTREAM}), 409, "proxy already exists"),
        (
            ApiCall("POST", "/proxies", taken),
            500,
            f"listen tcp {created.listen}: bind: address already in use",
        ),
        (ApiCall("POST", "/proxies/p/toxics", {"type": "none"}), 400, "invalid toxic type"),
        (ApiCall("GET", "/nothing"), 404, "404 page not found"),
    ):
        with pytest.raises(LinkServerRefused) as caught:
            api.batch([call, ApiCall("GET", "/version")])
        assert (caught.value.status, caught.value.error) == (status, error)
        assert str(caught.value) == f"the proxy backend responded with {status} to {call}: {error}"
        assert list(api.proxies()) == ["p"], "the connection is still usable after an error"


def test_an_idle_connection_that_the_backend_closed_is_reopened(api: ToxiproxyApi) -> None:
    """Toxiproxy closes it after a minute."""
    assert api.proxies() == {}
    api._reader.connection.shutdown(socket.SHUT_RD)  # as if the server had closed: reading finds the end
    assert api.proxies() == {}


def test_is_idle_works_for_descriptors_above_1023() -> None:
    """A load test has that many open, and select() cannot handle them."""
    ours, theirs = socket.socketpair()
    with high_descriptors(), ours, theirs, _copy(ours) as high:
        assert is_idle(high)
        theirs.close()
        assert not is_idle(high)


def _copy(of: socket.socket) -> socket.socket:
    return socket.socket(fileno=fcntl.fcntl(of, fcntl.F_DUPFD_CLOEXEC, HIGH_DESCRIPTOR))


def test_a_refused_connection_means_a_dead_backend() -> None:
    with Reservations() as ports:
        (address,) = ports.reserve(1)
        with pytest.raises(LinkServerDied, match=rf"at {address} did not respond to GET /version: .*refused"):
            _ = ToxiproxyApi(address).version


def test_a_hung_backend_times_out_with_a_hint(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(api_module, "CALL_TIMEOUT_S", 0.05)
    message = r"timed out; .*--cutheal-links embedded"
    with peer(read_until_closed) as address, pytest.raises(LinkServerDied, match=message):
        ToxiproxyApi(address).proxies()


def test_the_error_names_the_first_call_without_a_response() -> None:

    def answer_once(connection: socket.socket) -> None:
        connection.recv(1000)
        connection.sendall(b"HTTP/1.1 204 No Content\r\n\r\n")
        connection.close()

    calls = [remove_toxic("p", "first"), remove_toxic("p", "second")]
    unanswered = pytest.raises(LinkServerDied, match="DELETE /proxies/p/toxics/second")
    with peer(answer_once) as address, unanswered:
        ToxiproxyApi(address).batch(calls)


@pytest.mark.parametrize(
    ("response", "message"),
    [
        (b"SSH-2.0-OpenSSH\r\n", "invalid HTTP response b'SSH-2.0-OpenSSH"),
        (b"", "closed before the end"),
        (b"HTTP/1.1 200 OK\r\nContent-Le", "closed before the end"),
        (b"HTTP/1.1 200 OK\r\nContent-Length: 10\r\n\r\n{}", "closed before the end"),
        (b"HTTP/1.1 503 Busy\r\nContent-Length: 6\r\n\r\n<html>", "timed out on GET /proxies after 25 s"),
    ],
)
def test_an_invalid_response_means_a_dead_backend(response: bytes, message: str) -> None:
    with peer(answering(response)) as address, pytest.raises(LinkServerDied, match=message):
        ToxiproxyApi(address).proxies()


def test_another_server_on_the_api_port_is_not_mistaken_for_ours(tmp_path: Path) -> None:
    """If its API port is in use, Toxiproxy keeps running without an API."""
    with Reservations() as ports:
        (address,) = ports.reserve(1)
        first = LinkServerProcess(address, tmp_path / "first.log")
        log = (tmp_path / "second.log").open("wb")
        environment = {**os.environ, "LOG_LEVEL": "error"}
        second = subprocess.Popen(server_argv(find_server(), address), stdout=log, env=environment)
        with pytest.raises(LinkServerDied, match=in_order(f"pid {second.pid}")):
            wait_ready(address, pid=second.pid)
        second.kill()
        second.wait()
        log.close()
        first.close()


def read_until_closed(connection: socket.socket) -> None:
    while connection.recv(1000):
        pass

"""An agent picks a random server for each heartbeat, and fails over to the next one (R21)."""

import errno
import sys
import threading
from collections import Counter
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from types import SimpleNamespace

import msgspec
import pytest

from cutheal.harness.cluster import Cluster
from cutheal.harness.machine.waits.waiting import wait_for
from cutheal.harness.nodecore_program.agent_plan import AgentPlan
from cutheal.harness.nodecore_program.agent_process import Registration, connections_of
from tests.doubles.peer import serving

pytestmark = [pytest.mark.requirement("R21"), pytest.mark.takes_long]

WITHIN_REAL_S = 60.0
BEAT_REAL_S = 0.02
TIMEOUT_REAL_S = 0.3


class ScriptedServer(ThreadingHTTPServer):
    """A server that gives the same response to every request, and records the requests."""

    def __init__(self, name: str, status: int, body: str, *, silent_for: str | None = None) -> None:
        super().__init__(("127.0.0.1", 0), Handler)
        self.name, self.status, self.body, self.silent_for = name, status, body, silent_for
        self.requests: list[str] = []
        self.release = threading.Event()


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    server: ScriptedServer

    def do_POST(self) -> None:
        self.server.requests.append(f"{self.command} {self.path.split('?')[0]}")
        if self.server.silent_for is not None and self.server.silent_for in self.path:
            self.server.release.wait(WITHIN_REAL_S)
        self.send_response(self.server.status)
        self.send_header("Content-Length", str(len(self.server.body)))
        self.end_headers()
        self.wfile.write(self.server.body.encode())

    do_PUT = do_POST  # noqa: N815 - the name http.server looks for

    def log_message(self, format: str, *args: object) -> None:  # noqa: A002
        """Suppress the access log."""


@contextmanager
def registered(
    *servers: ScriptedServer, services: tuple[str, ...] = ("g@@a",), timeout_real_s: float = TIMEOUT_REAL_S
) -> Iterator[AgentPlan]:
    """Run an agent's registration threads against these servers."""
    plan = AgentPlan(
        name="C1",
        ip="10.0.0.1",
        port=80,
        services=services,
        servers=tuple((server.name, f"127.0.0.1:{server.server_port}") for server in servers),
        beat_real_s=BEAT_REAL_S,
        timeout_real_s=timeout_real_s,
        seed=1,
    )
    stop = threading.Event()
    connections = connections_of(plan)
    threads = [
        threading.Thread(target=Registration(plan, plan.port, service, stop, connections).run)
        for service in services
    ]
    with ExitStack() as stack:
        for server in servers:
            stack.enter_context(serving(server))
        for thread in threads:
            thread.start()
        try:
            yield plan
        finally:
            stop.set()
            for server in servers:
                server.release.set()
            for thread in threads:
                thread.join()
            for pool in connections.values():
                pool.close()


def beats(server: ScriptedServer) -> int:
    return server.requests.count("PUT /nacos/v1/ns/instance/beat")


def wait_beats(server: ScriptedServer, count: int) -> None:
    wait_for(f"{count} beats at {server.name}", lambda: beats(server), lambda n: n >= count, WITHIN_REAL_S)


def test_registers_once_and_spreads_its_beats_over_all_servers() -> None:
    servers = [ScriptedServer(name, 200, "ok") for name in ("s1", "s2", "s3")]
    with registered(*servers):
        wait_for("60 beats", lambda: sum(map(beats, servers)), lambda n: n >= 60, WITHIN_REAL_S)
    requests = Counter(request for server in servers for request in server.requests)
    assert requests["POST /nacos/v1/ns/instance"] == 1
    assert min(map(beats, servers)) >= 5


@pytest.mark.parametrize(
    ("status", "body"),
    [
        (503, "not loaded"),
        (400, "receive invalid redirect request from peer 127.0.0.1"),
        (200, ""),  # a response that was cut off inside its headers looks like this
    ],
)
def test_fails_over_from_a_server_that_refuses(status: int, body: str) -> None:
    bad, good = ScriptedServer("bad", status, body), ScriptedServer("good", 200, "ok")
    with registered(bad, good):
        wait_beats(good, 20)
    assert len(bad.requests) > 0
    assert beats(good) >= beats(bad)


def test_ordinary_400_does_not_cause_a_failover() -> None:
    first, second = (
        ScriptedServer("first", 400, "Param 'ip' is required."),
        ScriptedServer("second", 400, "no"),
    )
    with registered(first, second):
        wait_for(
            "30 requests",
            lambda: len(first.requests) + len(second.requests),
            lambda n: n >= 30,
            WITHIN_REAL_S,
        )
    posts = [
        request for server in (first, second) for request in server.requests if request.startswith("POST")
    ]
    assert len(posts) == 1


def test_fails_over_from_a_silent_server_after_the_timeout() -> None:
    silent, good = ScriptedServer("silent", 200, "ok", silent_for=""), ScriptedServer("good", 200, "ok")
    with registered(silent, good):
        wait_beats(good, 5)
        wait_for("the silent one to be tried", lambda: silent.requests, bool, WITHIN_REAL_S)


def test_waits_for_the_next_heartbeat_when_all_servers_fail(capfd: pytest.CaptureFixture[str]) -> None:
    servers = [ScriptedServer(name, 503, "not loaded") for name in ("s1", "s2", "s3")]
    with registered(*servers):
        for server in servers:
            wait_beats(server, 5)
    counts = [beats(server) for server in servers]
    assert max(counts) - min(counts) <= 1
    assert "event=reached_nobody service=g@@a" in capfd.readouterr().err


def test_heartbeats_continue_when_the_log_cannot_be_written(monkeypatch: pytest.MonkeyPatch) -> None:
    """Otherwise a full disk would look like a partition."""
    server = ScriptedServer("s1", 503, "not loaded")
    unwritten = []

    def no_space(line: str) -> None:
        unwritten.append(line)
        raise OSError(errno.ENOSPC, "No space left on device")

    monkeypatch.setattr(sys, "stderr", SimpleNamespace(write=no_space))
    with registered(server):
        wait_beats(server, 5)
    assert unwritten


def test_blocked_registration_delays_no_other() -> None:
    server = ScriptedServer("s1", 200, "ok", silent_for="%40%40a")
    with registered(server, services=("g@@a", "g@@b", "g@@c"), timeout_real_s=WITHIN_REAL_S):
        wait_beats(server, 30)
    assert len([request for request in server.requests if request.startswith("POST")]) == 3


def test_plan_round_trips_through_json() -> None:
    plan = AgentPlan(
        name="C1",
        ip="10.0.0.1",
        port=80,
        services=("g@@a", "g@@服务"),
        servers=(("s1", "127.0.0.1:1"),),
        beat_real_s=0.25,
        timeout_real_s=0.3,
        seed=2**63,
        metadata=(("a", "b=c"),),
    )
    assert msgspec.json.decode(plan.to_json(), type=AgentPlan) == plan


@pytest.mark.cluster(time_scale=0.15)
def test_many_clients_share_one_process(cluster: Cluster) -> None:
    """At the default time scale, a busy machine cannot deliver so many heartbeats before they expire."""
    s1, s2, s3 = cluster.nodes
    for number in (0, 1.5, "3", 1_001):
        with pytest.raises(ValueError, match="instances"):
            cluster.agent("clients", ["orders"], instances=number)  # type: ignore[arg-type]
    with pytest.raises(ValueError, match="at least one service"):
        cluster.agent("clients")
    clients = cluster.agent("clients", services=["orders"], instances=20)
    assert len(set(clients.instances)) == 20

    def everywhere() -> list[int]:
        return [len(node.api.instances("orders")) for node in (s1, s2, s3)]

    cluster.wait_until(everywhere, [20, 20, 20], within_s=60)
    with cluster.partition([s1, s2], [s3, clients]):
        cluster.wait_until(lambda: s1.api.instances("orders"), [], within_s=120)
        assert sorted(s3.api.instances("orders")) == sorted(clients.instances)
    cluster.wait_until(everywhere, [20, 20, 20], within_s=120)
    clients.kill()
    cluster.wait_until(everywhere, [0, 0, 0], within_s=120)

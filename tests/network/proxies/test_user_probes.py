"""Cuts between programs with an unknown protocol, verified by replaying the user's `probe=` function."""

import socket
from pathlib import Path
from socketserver import StreamRequestHandler, ThreadingTCPServer
from urllib.request import ProxyHandler, build_opener

import pytest

from cutheal import Cut, ExternalProgram, Function, NodePlan
from cutheal.fixtures.cluster_tests.clusters import ClusterFactory
from cutheal.harness.faults.topology import groups, one_way
from cutheal.harness.network.proxies.links import Links
from cutheal.harness.network.proxies.verification.matrix import Evidence, FaultNotApplied
from cutheal.harness.network.proxies.verification.probe_protocols import RecordedProbe
from cutheal.harness.network.proxies.verification.probe_recorder import (
    ProbeFailed,
    _RecordingProxy,
    record_probe,
)
from tests.doubles.peer import serving
from tests.doubles.world import DEAF, LinkWorld, world_fixture

NOT_PROBED = "o**"


def ping(address: tuple[str, int]) -> None:
    """Send an HTTP request, as a user's `probe=` function would."""
    host, port = address
    build_opener(ProxyHandler({})).open(f"http://{host}:{port}/cutheal/probe?id=mine", timeout=5).read()


used_world = world_fixture(nodes=2, probing=ping)


@pytest.mark.parametrize(
    ("cut", "expected"),
    [
        (Cut.BLACKHOLE, "o*s"),
        (Cut.slow(100), "o*l"),
        (Cut.REFUSE, "rrr"),
        (Cut.RESET, "oxx"),
        (Cut.rate(10), NOT_PROBED),
    ],
    ids=str,
)
def test_each_cut_is_verified_by_the_replies_alone(links: Links, cut: Cut, expected: str) -> None:
    fault = links.cut(groups(["s1"], ["s2"]).edges, cut)
    reading = links.matrix().reading("s1", "s2")
    assert (reading.code, reading.evidence) == (expected, Evidence.ANSWER)
    links.heal(fault)
    assert {cell.reading.code for cell in links.verify()} == {"ooo"}


def test_a_one_way_cut_shows_on_one_link_only(links: Links) -> None:
    links.cut(one_way(["s1"], ["s2"]).edges, Cut.LOSE_REQUESTS)
    seen = links.matrix()
    assert [seen.reading(*pair).code for pair in (("s1", "s2"), ("s2", "s1"))] == ["o*s", "ooo"]


def test_a_blackhole_without_effect_is_detected(tmp_path: Path) -> None:
    with LinkWorld(tmp_path, nodes=2, path=DEAF, probing=ping) as world:
        world.links.verify()
        with pytest.raises(FaultNotApplied) as caught:
            world.links.cut(groups(["s1"], ["s2"]).edges, Cut.BLACKHOLE)
        assert caught.value.seen.reading("s1", "s2").code == "o*o"


class GreetingHandler(StreamRequestHandler):
    """Sends a greeting before it reads anything, as HTTP/2 servers do."""

    def handle(self) -> None:
        self.wfile.write(b"hello, ")
        while self.rfile.read(4):
            self.wfile.write(b"pong")


def ping_after_greeting(address: tuple[str, int]) -> None:
    with socket.create_connection(address, timeout=5) as client:
        client.sendall(b"ping")
        received = b""
        while received != b"hello, pong":
            received += client.recv(99)


def test_a_greeting_does_not_count_as_a_reply() -> None:
    """A greeting needs no request, so it passes a cut that drops only requests."""
    with serving(ThreadingTCPServer(("127.0.0.1", 0), GreetingHandler)) as server:
        address = "{}:{}".format(*server.server_address)
        recorded = record_probe(ping_after_greeting, address)
        again = record_probe(ping_after_greeting, address, recorded.greeting_bytes)
    assert recorded == again == RecordedProbe(b"ping", greeting_bytes=7)
    assert [recorded.is_complete(b"hello, "), recorded.is_complete(b"hello, pong")] == [False, True]


class ReusableServer(ThreadingTCPServer):
    allow_reuse_address = True


def serve_greetings(node: NodePlan) -> None:
    with ReusableServer((node.host, node.port), GreetingHandler) as server:
        server.serve_forever()


def test_a_greeting_that_the_recorder_missed_does_not_count_as_a_reply(
    cluster_factory: ClusterFactory, monkeypatch: pytest.MonkeyPatch
) -> None:
    """This happens if the machine stalls while the probe is recorded."""
    monkeypatch.setattr(_RecordingProxy, "_forward_greeting", lambda *_: 0)
    program = ExternalProgram(
        Function(serve_greetings), connect=lambda node: node.address, probe=ping_after_greeting
    )
    cluster = cluster_factory(program=program, nodes=2)
    with cluster.cut(*cluster.nodes, cut=Cut.LOSE_REQUESTS):
        assert cluster.links.matrix().reading("s1", "s2").code == "o*s"


def test_a_probe_function_that_fails_or_sends_nothing_is_rejected(links: Links) -> None:
    address = links.links[0].upstream
    for probe in (lambda _address: None, lambda _address: False, lambda address: address.ping()):
        with pytest.raises(ProbeFailed):
            record_probe(probe, address)


def test_only_what_is_sent_between_the_greeting_and_the_first_reply_is_recorded() -> None:
    def converse(address: tuple[str, int]) -> None:
        with socket.create_connection(address, timeout=5) as client, client.makefile("rb") as replies:
            replies.read(len(b"hello, "))
            for request in (b"ping", b"quit"):
                client.sendall(request)
                replies.read(len(b"pong"))

    with serving(ThreadingTCPServer(("127.0.0.1", 0), GreetingHandler)) as server:
        recorded = record_probe(converse, "{}:{}".format(*server.server_address), len(b"hello, "))
    assert recorded.recorded_request == b"ping"

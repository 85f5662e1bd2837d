"""UDP links: what the relay drops, how that is verified, and how it copes with bad input."""

import json
import signal
import socket
import subprocess
from collections.abc import Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from socketserver import BaseRequestHandler, UDPServer
from typing import Any

import pytest

from cutheal.harness.faults.node_links import socket_address
from cutheal.harness.faults.topology import Edge
from cutheal.harness.network.proxies import udp_links
from cutheal.harness.network.proxies.toxiproxy_api import LinkServerDied
from cutheal.harness.network.proxies.udp_links import RelayControl, UdpLinks
from cutheal.harness.network.proxies.verification.targets import TargetNotAnswering
from cutheal.harness.nodecore_program.agent_subscriber import Subscriber
from tests.doubles.bound import controlled
from tests.doubles.peer import serving

pytestmark = pytest.mark.requirement("R20")

TIMEOUT_S = 60.0


class Receiver(UDPServer):
    """A UDP server that replies as an agent does."""

    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), BaseRequestHandler)
        self.events: list[tuple[str, str, object]] = []
        self._subscriber = Subscriber({"s1": ("", "")}, lambda *events: self.events.append(events))

    def finish_request(self, request: Any, client_address: Any) -> None:
        datagram, sock = request
        reply = self._subscriber.answer(datagram, "s1")
        if reply is not None:
            sock.sendto(json.dumps(reply).encode(), client_address)

    def server_close(self) -> None:
        super().server_close()
        self._subscriber.close()


class World:
    """The push links from one node to two agents, through a relay."""

    def __init__(
        self, control: RelayControl, process: subprocess.Popen[bytes], agents: Mapping[str, Receiver]
    ) -> None:
        self.control = control
        self.process = process
        self.datagrams = UdpLinks(control)
        self.agents = agents
        self.running = dict.fromkeys(agents, True)
        self.listens = {name: self.datagrams.open("s1", name) for name in agents}
        for name, agent in agents.items():
            address = "{}:{}".format(*agent.server_address)
            self.datagrams.set_upstream("s1", name, address, lambda name=name: self.running[name])  # type: ignore[misc]

    def codes(self) -> list[str]:
        """Return the observed code of each link, for C1 and then C2."""
        return [cell.reading.code for cell in self.datagrams.inspect().seen]


@pytest.fixture
def world() -> Iterator[World]:
    with (
        controlled(RelayControl, "cutheal.harness.network.proxies.udp_relay") as relay,
        serving(Receiver()) as c1,
        serving(Receiver()) as c2,
    ):
        created = World(*relay, {"C1": c1, "C2": c2})
        yield created
        created.datagrams.close()


def lost(*edges: Edge) -> frozenset[Edge]:
    return frozenset(edges)


def test_each_direction_is_dropped_separately_and_probes_see_it(world: World) -> None:
    assert world.codes() == ["ooo", "ooo"]
    for edges, code in (
        (lost(("s1", "C1")), "oss"),
        (lost(("C1", "s1")), "oos"),
        (lost(("s1", "C1"), ("C1", "s1")), "oss"),
        (lost(("s1", "s2")), "ooo"),
    ):
        world.datagrams.on_loss(edges)
        assert world.codes() == [code, "ooo"]
        assert world.datagrams.inspect().mismatches == ()


def test_a_push_and_its_acknowledgment_pass_unchanged(world: World) -> None:
    packet = {"type": "dom", "data": json.dumps({"name": "g@@a", "hosts": []}), "lastRefTime": 7}
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as node:
        node.settimeout(TIMEOUT_S)
        node.bind(("127.0.0.1", 0))
        for _ in range(3):
            node.sendto(json.dumps(packet).encode(), socket_address(world.listens["C1"]))
            assert world.codes() == ["ooo", "ooo"]
            reply, sender = node.recvfrom(65_535)
            assert json.loads(reply) == {"type": "push-ack", "lastRefTime": "7", "data": ""}
            assert sender == socket_address(world.listens["C1"]), "the reply comes from the link's address"
    assert [event[0] for event in world.agents["C1"].events] == ["sees"] * 3


def test_a_misconfigured_relay_is_detected(world: World) -> None:
    world.control.request(do="set_drops", requests=["push-s1-C2"], replies=[])
    result = world.datagrams.inspect()
    assert len(result.mismatches) == 1
    assert result.mismatches[0].startswith("push-s1-C2: expected connect ok, request ok, reply ok, seen")
    world.datagrams.on_loss(lost(("s1", "C1")))
    world.control.request(do="set_drops", requests=[], replies=[])
    assert [line.partition(":")[0] for line in world.datagrams.inspect().mismatches] == ["push-s1-C1"]


def test_links_to_a_stopped_agent_are_checked_by_configuration_only(
    world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    world.running["C2"] = False
    world.datagrams.on_loss(lost(("C2", "s1")))
    world.datagrams.open("s1", "C3")
    assert world.codes() == ["ooo", "(oos)", "(ooo)"], "C3 has not started yet"
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as unresponsive:
        unresponsive.bind(("127.0.0.1", 0))
        world.datagrams.set_upstream("s1", "C3", "{}:{}".format(*unresponsive.getsockname()), lambda: True)
        monkeypatch.setattr(udp_links, "PROBE_TIMEOUT_S", 0.3)
        with pytest.raises(TargetNotAnswering, match=r": C3$"):
            world.datagrams.inspect()


def test_concurrent_verifications_do_not_mix_up_replies(world: World) -> None:
    with ThreadPoolExecutor(4) as threads:
        seen = list(threads.map(lambda _: world.codes(), range(20)))
    assert seen == [["ooo", "ooo"]] * 20


def test_a_late_control_response_is_not_taken_for_the_next_one(
    world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    world.process.send_signal(signal.SIGSTOP)
    with monkeypatch.context() as patch:
        patch.setattr(world.control, "_timeout_s", 0.05)
        with pytest.raises(LinkServerDied, match="timed out"):
            world.control.request(do="set_drops", requests=[], replies=[])
    world.process.send_signal(signal.SIGCONT)
    assert world.codes() == ["ooo", "ooo"]


def test_removing_an_endpoint_frees_the_ports_of_its_links(world: World) -> None:
    world.datagrams.remove("C1")
    assert world.codes() == ["ooo"]
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as sock:
        sock.bind(socket_address(world.listens["C1"]))


INVALID_COMMANDS = [
    b"\n",
    b"nonsense\n",
    b"[]\n",
    b"[" * 5000 + b"\n",
    b'{"do":"fly"}\n',
    b'{"do":"open"}\n',
    b'{"do":"open","link":"x","listen":"nowhere"}\n',
    b'{"do":"set_upstream","link":"none","to":"127.0.0.1:9"}\n',
    b'{"do":"close","links":["none"]}\n',
    b'{"do":"set_drops"}\n',
    b"\xff\xfe\n",
]


def test_stray_traffic_and_invalid_commands_do_not_disturb_the_links(world: World) -> None:
    """The traffic goes to the control port, to a link's port, and to the prober's port."""
    for command in INVALID_COMMANDS:
        with socket.create_connection(socket_address(world.control.address), TIMEOUT_S) as client:
            client.sendall(command)
            assert "error" in json.loads(client.makefile().readline())
    with (
        suppress(ConnectionResetError),
        socket.create_connection(socket_address(world.control.address)) as half,
    ):
        half.sendall(b'{"do":')
    for number in range(40):
        with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as stray:
            stray.sendto(bytes([number]) * 100, socket_address(world.listens["C1"]))
    prober = world.datagrams._prober
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as stray:
        for nonsense in (b"", b"[]", b"7", b'{"type":"cutheal-probe"}', b'{"type":"cutheal-seen"}', b"\xff"):
            stray.sendto(nonsense, prober._socket.getsockname())
        assert world.codes() == ["ooo", "ooo"]

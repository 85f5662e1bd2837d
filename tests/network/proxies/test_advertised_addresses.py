"""A node has one advertised address, and each client that connects to it is routed through its own link.

The same process reports direct connections that bypass a cut.
"""

import json
import os
import signal
import socket
import subprocess
import sys
from collections.abc import Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass
from socketserver import BaseRequestHandler, TCPServer, UDPServer

import pytest

from cutheal.harness.faults.node_links import socket_address
from cutheal.harness.faults.topology import Edge
from cutheal.harness.machine.control_channel import CommandClient
from cutheal.harness.machine.kernel.linux import is_stopped
from cutheal.harness.machine.sockets.ports import Reservations
from cutheal.harness.machine.waits.waiting import wait_for
from cutheal.harness.network.forwarding.message_log import CapturedMessage
from tests.doubles.bound import controlled
from tests.doubles.echo_process import EchoProcess, echo_process
from tests.doubles.peer import serving

pytestmark = pytest.mark.requirement("R20")

TIMEOUT_REAL_S = 60

WITH_BLOCKED_SEARCHES = """
import sys, threading
from cutheal.harness.machine.kernel import linux
from cutheal.harness.network.proxies.advertised.address_proxy_main import main

def block(_pid):
    print("searching", flush=True)
    threading.Event().wait()

def arm():
    sys.stdin.readline()
    linux.descriptors = block
    print("armed", flush=True)

threading.Thread(target=arm).start()
main(sys.argv[1:])
"""


class FixedReplyHandler(BaseRequestHandler):
    """Replies with its server's `reply`, over TCP or UDP."""

    def handle(self) -> None:
        if isinstance(self.request, socket.socket):
            self.request.recv(100)
            self.request.sendall(self.server.reply)
        else:
            self.request[1].sendto(self.server.reply, self.client_address)


@contextmanager
def replying(reply: bytes) -> Iterator[str]:
    """Run a TCP and a UDP server on the same port, and yield their address."""
    with (
        serving(TCPServer(("127.0.0.1", 0), FixedReplyHandler)) as server,
        serving(UDPServer(server.server_address, FixedReplyHandler)) as datagrams,
    ):
        server.reply = datagrams.reply = reply
        yield "{}:{}".format(*server.server_address)


@dataclass
class Setup:
    """The process under test, one advertised address, and two endpoints that connect to it."""

    control: CommandClient
    process: subprocess.Popen[bytes]
    address: str
    s1: EchoProcess
    s2: EchoProcess

    def set_cuts(
        self,
        *,
        refusing: Sequence[str] = (),
        reject_unidentified: Sequence[str] = (),
        lost: Sequence[Edge] = (),
    ) -> None:
        """Tell the process which cuts are active."""
        roots = {"s1": [self.s1.pid], "s2": [self.s2.pid]}
        self.control.request(
            do="set_cuts",
            roots=roots,
            launcher=0,
            cut_pairs=[],
            refusing=refusing,
            reject_unidentified=reject_unidentified,
            lost=lost,
        )


RunningProxy = tuple[CommandClient, subprocess.Popen[bytes]]


@pytest.fixture
def proxy_process() -> Iterator[RunningProxy]:
    with controlled(
        CommandClient, "cutheal.harness.network.proxies.advertised.address_proxy_main"
    ) as started:
        yield started


@pytest.fixture
def control(proxy_process: RunningProxy) -> CommandClient:
    return proxy_process[0]


@pytest.fixture
def advertised(proxy_process: RunningProxy) -> Iterator[Setup]:
    """Advertise a node s3. The link from s1 leads to a stand-in, and the link from s2 refuses."""
    control, process = proxy_process
    with ExitStack() as stack:
        address, refusing = stack.enter_context(Reservations()).reserve(2)
        node, link = (stack.enter_context(replying(reply)) for reply in (b"direct", b"via my link"))
        s1, s2 = (stack.enter_context(echo_process()) for _ in range(2))
        opened = {"do": "open", "node": "s3", "port": ""}
        control.request(**opened, listen=address, upstream=node, via={"s1": link, "s2": refusing})
        advertised = Setup(control, process, address, s1, s2)
        advertised.set_cuts()
        yield advertised


def test_each_connection_is_routed_by_its_client(advertised: Setup) -> None:
    """This holds even when descriptors are reused. A refused client sees a reset, having been accepted."""
    with echo_process() as external:
        for how in ("call", "hold", "hold", "call"):
            assert advertised.s1.ask(how, advertised.address) == "via my link"
            assert advertised.s2.ask(how, advertised.address) == "ConnectionResetError"
            assert external.ask(how, advertised.address) == "direct"


def test_proxied_messages_are_recorded(advertised: Setup) -> None:
    advertised.s1.ask("call", advertised.address)
    advertised.set_cuts(lost=[("s1", "s3")])
    advertised.s1.ask("call", advertised.address)
    reported = [
        CapturedMessage(*fields)
        for fields in advertised.control.request(do="messages", since_ns=0)["messages"]
    ]
    assert [(message.source, message.target, message.text, message.is_lost) for message in reported] == [
        ("s1", "s3", "hello", False),
        ("s3", "s1", "via my link", False),
        ("s1", "s3", "hello", True),
        ("s3", "s1", "via my link", False),
    ]
    assert [message.size_bytes for message in reported[:2]] == [5, 11]


def test_the_address_of_a_dead_node_refuses_connections(advertised: Setup) -> None:
    advertised.set_cuts(refusing=["s3"])
    assert advertised.s1.ask("call", advertised.address) == "ConnectionRefusedError"
    advertised.set_cuts()
    assert advertised.s1.ask("call", advertised.address) == "via my link"


def test_an_unidentified_client_is_rejected_only_during_a_cut(advertised: Setup) -> None:
    """The client closes its socket before the proxy can look up its owner."""
    for reject_unidentified in ["s3"], []:
        advertised.set_cuts(reject_unidentified=reject_unidentified)
        advertised.process.send_signal(signal.SIGSTOP)
        wait_for("all its threads to stop", lambda: is_stopped(advertised.process.pid), bool, TIMEOUT_REAL_S)
        socket.create_connection(socket_address(advertised.address)).close()
        advertised.process.send_signal(signal.SIGCONT)
        assert advertised.s1.ask("call", advertised.address) == "via my link"  # Lookups keep their order.
        assert advertised.control.request(do="status")["rejected"] == {"s3": 1}


def test_datagrams_are_dropped_only_between_cut_endpoints(advertised: Setup) -> None:
    assert advertised.s1.ask("send", advertised.address) == "direct"
    advertised.set_cuts(lost=[("s3", "s1")])
    assert advertised.s1.ask("send", advertised.address) == "TimeoutError"
    assert advertised.s2.ask("send", advertised.address) == "direct"
    assert advertised.control.request(do="dropped", edges=[("s3", "s1")])["count"] > 0
    assert advertised.control.request(do="dropped", edges=[("s3", "s2")])["count"] == 0


def test_open_connections_keep_working_while_processes_are_searched() -> None:
    """One search identifies a new client, and the other looks for bypasses. Neither ever ends."""
    with ExitStack() as stack:
        address, control_address = stack.enter_context(Reservations()).reserve(2)
        command = [sys.executable, "-c", WITH_BLOCKED_SEARCHES, control_address]
        process = stack.enter_context(
            subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
        )
        stack.callback(process.kill)
        node = stack.enter_context(echo_process())

        def connect() -> CommandClient | None:
            with suppress(ConnectionRefusedError):
                return CommandClient(control_address, TIMEOUT_REAL_S)
            return None

        control = wait_for("the process", connect, bool, TIMEOUT_REAL_S)
        control.request(do="open", node="s1", port="", listen=address, upstream=node.listen())
        roots = {"s1": [node.pid], "s2": [os.getpid()]}
        control.request(do="set_processes", roots=roots, launcher=0)
        healthy = stack.enter_context(socket.create_connection(socket_address(address), TIMEOUT_REAL_S))

        def echo() -> bytes:
            healthy.sendall(b"x")
            return healthy.recv(1)

        assert echo() == b"x"
        process.stdin.close()
        assert process.stdout.readline() == b"armed\n"
        control.request(do="set_processes", roots=roots, launcher=0)  # It forgets the known clients.
        stack.enter_context(socket.create_connection(socket_address(address)))
        assert (process.stdout.readline(), echo()) == (b"searching\n", b"x")
        cut = {"roots": roots, "launcher": 0, "refusing": [], "reject_unidentified": [], "lost": []}
        commands = stack.enter_context(socket.create_connection(socket_address(control_address)))
        commands.sendall(json.dumps({"do": "set_cuts", "cut_pairs": [["s1", "s2"]], **cut}).encode() + b"\n")
        assert (process.stdout.readline(), echo()) == (b"searching\n", b"x")


def set_cuts(control: CommandClient, roots: Mapping[str, list[int]], *apart: Edge) -> object:
    """Set the pairs that are cut off from each other, and return the bypasses that were found."""
    defaults: dict[str, object] = {"launcher": 0, "refusing": [], "reject_unidentified": [], "lost": []}
    return control.request(do="set_cuts", roots=roots, cut_pairs=apart, **defaults)["bypasses"]


def test_a_direct_connection_across_a_cut_is_reported(control: CommandClient) -> None:
    with echo_process() as s1, echo_process() as s2, echo_process() as s3:
        address, roots = s1.listen(), {"s1": [s1.pid], "s2": [s2.pid], "s3": [s3.pid]}
        assert s2.ask("hold", address) == "hello"
        reported = set_cuts(control, roots, ("s1", "s2"), ("s1", "s3"))
        assert reported == [["s2", "s1", address]]
        assert s3.ask("hold", address) == "hello"
        assert control.request(do="status")["bypasses"] == [["s3", "s1", address]]


def test_connections_that_do_not_cross_the_cut_are_not_reported(control: CommandClient) -> None:
    with echo_process() as s1, echo_process() as s2, echo_process() as s3, echo_process() as shared:
        roots = {"s1": [s1.pid], "s2": [s2.pid], "s3": [s3.pid]}
        for caller, target in (s1, s2), (s3, shared), (shared, s3), (s3, s3):
            assert caller.ask("hold", target.listen()) == "hello"
        assert set_cuts(control, roots, ("s1", "s3")) == []

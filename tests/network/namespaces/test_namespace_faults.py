"""Namespace mode through the public API: kinds of cuts, ports, power loss, C clients and host names."""

import ctypes
import socket
import struct
import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, nullcontext

import pytest

from cutheal import Command, ExternalProgram, FaultNotApplied, LogLine, Schedule
from cutheal.harness.cluster.reuse.search_reuse import ReuseMode, SearchReuse

PORT, ADMIN_PORT = 7000, 7001
ECHO_SERVER = """
import socket, socketserver, threading
class Echo(socketserver.BaseRequestHandler):
    def handle(self):
        while self.request.recv(100):
            self.request.sendall(socket.gethostname().encode())
socketserver.ThreadingTCPServer.allow_reuse_address = True
for port in (7000, 7001):
    threading.Thread(target=socketserver.ThreadingTCPServer(("", port), Echo).serve_forever).start()
print("listening", flush=True)
"""
ECHO = ExternalProgram(
    Command([sys.executable, "-S", "-c", ECHO_SERVER], port=PORT, netns=True),
    ready=LogLine("listening"),
    boot_real_s=60,
)
TIMEOUT_S = 30
SILENCE_S = 0.3


@pytest.fixture(scope="module")
def shared(cluster_factory_module):
    return cluster_factory_module(program=ECHO, nodes=2)


def connect(cluster, target="s1", port=PORT, timeout=TIMEOUT_S):
    with cluster.host("app").enter():
        return socket.create_connection((target, port), timeout)


def request_host_name(client):
    client.settimeout(TIMEOUT_S)
    client.sendall(b"?")
    return client.recv(100).decode()


def assert_silent(client, for_s=SILENCE_S):
    client.settimeout(for_s)
    with pytest.raises(TimeoutError):
        client.recv(100)


def connect_from_c(cluster, address):
    """Connect as a C library does, and wait until the node has responded."""
    cluster.links.listening("s1")  # opens the node's port to the test
    client = socket.socket()
    target = struct.pack("=H", socket.AF_INET) + struct.pack("!H4s8x", PORT, socket.inet_aton(address))
    assert ctypes.CDLL(None).connect(client.fileno(), target, len(target)) == 0
    assert request_host_name(client) == "s1"
    return client


def test_drop_makes_connecting_time_out_and_closes_nothing(shared):
    with connect(shared) as client:
        with shared.cut("app", "s1", "drop") as fault, pytest.raises(TimeoutError):
            connect(shared, timeout=SILENCE_S)
        assert (request_host_name(client), fault.had_no_effect) == ("s1", False)


def test_half_open_outlasts_its_block_and_ends_with_the_cluster(cluster_factory):
    cluster = cluster_factory(program=ECHO, nodes=1)
    with connect(cluster) as old, cluster.isolate("s1", "half_open") as fault:
        with connect(cluster) as newer:
            assert request_host_name(newer) == "s1"
            cluster.isolate("s1", "half_open").heal()  # an overlapping one has its own connections
            fault.heal()
            for client in (old, newer):
                client.sendall(b"?")
                assert_silent(client)
        assert fault.had_no_effect is False
        cluster.close()
        old.settimeout(TIMEOUT_S)
        with pytest.raises(ConnectionResetError):
            old.recv(100)


def test_half_open_connections_are_reset_before_a_search_reuses_the_cluster(cluster_factory):
    cluster = cluster_factory(program=ECHO, nodes=2)
    reuse = SearchReuse(cluster.parts.deployment, boot_real_s=1, keys=cluster.parts.keys)
    with cluster.host("s2").enter(), socket.create_connection(("s1", PORT), TIMEOUT_S) as client:
        cluster.cut("s2", "s1", "half_open").heal()
        assert reuse.prepare_for_reuse(ReuseMode.KEEP_DATA) is None
        with pytest.raises(ConnectionResetError):
            client.recv(100)


def test_a_cut_of_one_port_is_replayed_from_its_schedule(cluster_factory):
    cluster = cluster_factory(program=ECHO, nodes=1)

    def assert_only_one_port_is_cut():
        with pytest.raises(ConnectionRefusedError):
            connect(cluster)
        with connect(cluster, port=ADMIN_PORT) as client:
            assert request_host_name(client) == "s1"

    with cluster.partition([cluster.host("app")], ["s1"], cut="refuse", port=PORT):
        assert_only_one_port_is_cut()
    saved = Schedule.from_json(cluster.nemesis.done().to_json())
    (fault,) = saved.faults
    longer = type(fault)(sides=fault.sides, cut=fault.cut, port=fault.port, at_s=0, for_s=3600)
    replay = cluster.nemesis(schedule=Schedule(nodes=saved.nodes, faults=(longer,), for_s=3600))

    def check_and_interrupt():
        cluster.wait_until(lambda: len(cluster.faults), 2, within_s=TIMEOUT_S)
        assert_only_one_port_is_cut()
        raise InterruptedError

    with pytest.raises(InterruptedError), replay:
        check_and_interrupt()


@pytest.mark.parametrize("port", [0, 65536, "7000", True])
def test_an_invalid_port_is_refused(shared, port):
    with pytest.raises(ValueError, match="port"):
        shared.isolate("s1", port=port)
    assert shared.links.describe_cut_links() == ()


@pytest.mark.parametrize("options", [{"cut": "drop"}, {"cut": "half_open"}, {"port": PORT}], ids=str)
def test_proxies_between_nodes_refuse_what_needs_packets(cluster, options):
    with pytest.raises(ValueError, match="netns=True"):
        cluster.isolate("s1", **options)
    assert cluster.links.describe_cut_links() == ()


def test_an_overlapping_cut_does_not_inherit_the_traffic_of_another(shared):
    idle = shared.host("idle")
    with shared.cut(idle, "s2") as outer:
        with idle.enter(), socket.socket(type=socket.SOCK_DGRAM) as client:
            client.sendto(b"?", (shared["s2"].host, PORT))
        with shared.cut(idle, "s2") as inner:
            pass
    assert (outer.had_no_effect, inner.had_no_effect) == (False, True)


@pytest.mark.parametrize("is_cut_off", [False, True])
def test_peers_learn_of_a_power_loss_only_when_they_send(cluster_factory, is_cut_off):
    cluster = cluster_factory(program=ECHO, nodes=1, disk=True)
    with connect(cluster) as client:
        assert request_host_name(client) == "s1"
        with cluster.isolate("s1") if is_cut_off else nullcontext():
            cluster["s1"].lose_power()
            with pytest.raises(TimeoutError):
                connect(cluster, timeout=SILENCE_S)
            cluster["s1"].restart()
        assert_silent(client, for_s=2)  # longer than the next retransmission of a FIN would take
        with pytest.raises(ConnectionResetError):
            request_host_name(client)
    cluster.wait_ready(within_s=TIMEOUT_S)
    with connect(cluster) as client:
        assert request_host_name(client) == "s1"


@pytest.mark.parametrize("by_name", [False, True])
def test_a_c_client_that_bypasses_a_cut_is_reported(shared, by_name):
    app = shared.host("app")
    fault = shared.partition([app], ["s1"], port=PORT)
    with app.enter():
        if by_name:  # even if Python clients of the same block leave from the host
            socket.create_connection(("s1", ADMIN_PORT), TIMEOUT_S).close()
        address = socket.getaddrinfo("s1", PORT)[0][4][0] if by_name else shared["s1"].host
        connect_from_c(shared, address).close()
    with pytest.raises(FaultNotApplied, match="s1:7000"):
        fault.heal()
    assert shared.links.describe_cut_links() == ()


def test_a_c_connection_from_before_a_cut_is_reported_while_it_is_open(shared):
    app = shared.host("app")
    with app.enter():
        client = connect_from_c(shared, shared["s1"].host)
    with closing(client):
        shared.cut(app, "s2").heal()
        shared.cut(app, "s1", port=ADMIN_PORT).heal()
        with pytest.raises(FaultNotApplied):
            shared.cut(app, "s1").heal()
        client.shutdown(socket.SHUT_WR)
        assert client.recv(100) == b""
    assert shared.cut(app, "s1").heal() is None


def test_observers_outside_a_host_are_not_taken_for_a_bypass(shared):
    app, s1 = shared.host("app"), shared["s1"]
    with shared.partition([app], [s1]) as fault:
        connect_from_c(shared, s1.host).close()
        with app.enter():
            with pytest.raises(TimeoutError):
                socket.create_connection(("s1", PORT), SILENCE_S)
            connect_from_c(shared, s1.host).close()

        def observe():
            with socket.create_connection((s1.host, PORT), TIMEOUT_S) as client:
                return request_host_name(client)

        with app.enter(), ThreadPoolExecutor() as other_thread:
            assert other_thread.submit(observe).result() == "s1"
    assert fault.had_no_effect is False


def test_a_node_may_be_named_test(cluster_factory):
    cluster = cluster_factory(nodes={"db": ECHO, "test": ECHO})
    for node in cluster.nodes:
        outside = socket.create_connection((node.host, node.port), TIMEOUT_S)
        with outside, connect(cluster, node.name) as inside:
            assert (request_host_name(outside), request_host_name(inside)) == (node.name, node.name)
    with socket.create_server(("127.0.0.1", 0)) as mock:
        with cluster.cut("app", "test", "refuse"):
            connect(cluster, "pytest", mock.getsockname()[1]).close()
            with pytest.raises(ConnectionRefusedError):
                connect(cluster, "test")
        with cluster.cut("app", "pytest", "refuse"), pytest.raises(ConnectionRefusedError):
            connect(cluster, "pytest", mock.getsockname()[1])

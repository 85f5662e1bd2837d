"""Which interface has which address, and what follows from that for multicast, broadcast and Consul."""

import socket
import sys
from itertools import product

import pytest

from cutheal import Command, Container, ExternalProgram, LogLine
from cutheal.harness.resolver.consul import is_consul_without_address
from tests.network.namespaces.lab import Lab
from tests.network.namespaces.lab_host import LabHost

GROUP, PORT = "239.1.2.3", 7005
ADDRESS_KINDS = ("any", "named", "private")
LIST_ADDRESSES = """
import psutil, socket
for name, entries in psutil.net_if_addrs().items():
    for entry in entries:
        if entry.family == socket.AF_INET:
            print(entry.address, name)
"""


def address_of(host: LabHost, kind: str) -> str:
    return {"any": "0.0.0.0", "named": host.address, "private": host.private}[kind]


@pytest.mark.parametrize(("bound_to", "interface", "joined_on"), list(product(ADDRESS_KINDS, repeat=3)))
def test_multicast_reaches_a_peer_whichever_address_names_the_interface(
    switch: Lab, s1: LabHost, s2: LabHost, bound_to: str, interface: str, joined_on: str
) -> None:
    member = s2.new_socket(socket.SOCK_DGRAM)
    member.bind(("", PORT))
    membership = socket.inet_aton(GROUP) + socket.inet_aton(address_of(s2, joined_on))
    member.setsockopt(socket.IPPROTO_IP, socket.IP_ADD_MEMBERSHIP, membership)
    sender = s1.new_socket(socket.SOCK_DGRAM)
    sender.bind((address_of(s1, bound_to), 0))
    sender.setsockopt(socket.IPPROTO_IP, socket.IP_MULTICAST_IF, socket.inet_aton(address_of(s1, interface)))
    sender.sendto(b"anyone?", (GROUP, PORT))
    source = next((kind for kind in (bound_to, interface) if kind != "any"), "private")
    assert member.recvfrom(100)[1][0] == address_of(s1, source)


@pytest.mark.parametrize("bound_to", ADDRESS_KINDS)
def test_a_limited_broadcast_reaches_a_peer_from_any_address(
    switch: Lab, s1: LabHost, s2: LabHost, bound_to: str
) -> None:
    receiver = s2.new_socket(socket.SOCK_DGRAM)
    receiver.bind(("", PORT))
    sender = s1.new_socket(socket.SOCK_DGRAM)
    sender.setsockopt(socket.SOL_SOCKET, socket.SO_BROADCAST, 1)
    sender.bind((address_of(s1, bound_to), 0))
    sender.sendto(b"anyone?", ("255.255.255.255", PORT))
    assert receiver.recvfrom(100)[1][0] == (s1.address if bound_to == "named" else s1.private)


def test_only_a_consul_node_has_a_single_ipv4_address_on_eth0(cluster_factory, tmp_path):
    """Consul refuses to start if its interfaces other than `lo` have two private addresses."""
    consul = tmp_path / "consul"
    server = [sys.executable, "-u", "-m", "http.server", "8500"]
    consul.write_text(f"#!/bin/sh\nexec {' '.join(server)}\n")
    consul.chmod(0o755)
    command = Command(server, argv_of={"s1": [str(consul), "agent"]}, port=8500, netns=True)
    program = ExternalProgram(command, ready=LogLine("Serving"), boot_real_s=60)
    cluster = cluster_factory(program=program, nodes=2)

    def interfaces(name):
        listing = cluster.host(name).run([sys.executable, "-c", LIST_ADDRESSES]).stdout
        return dict(map(str.split, listing.splitlines()))

    s1, s2 = cluster.nodes
    s1_private, s2_private = (f"10.99.0.{node.host.rpartition('.')[2]}" for node in (s1, s2))
    assert interfaces("s1") == {"127.0.0.1": "lo", s1.host: "lo", s1_private: "eth0"}
    assert interfaces("s2") == {"127.0.0.1": "lo", s2.host: "eth0", s2_private: "eth0:1"}
    for source, target in (("s2", s1.host), ("s2", s1_private), ("s1", s2.host), ("s1", s2_private)):
        connect = f"import socket; socket.create_connection(('{target}', 8500))"
        assert cluster.host(source).run([sys.executable, "-S", "-c", connect]).returncode == 0


@pytest.mark.parametrize(
    ("runs", "expected"),
    [
        (Command(["consul", "agent", "-server"]), True),
        (Command(["sh", "-c", "sleep 1; exec /opt/bin/consul agent"]), True),
        (Command(["consul", "agent", "-bind=0.0.0.0"]), True),
        (Command(["consul", "agent"], files={"agent.hcl": 'bind_addr = "0.0.0.0"'}), True),
        (Container("hashicorp/consul:1.20", ["agent", "-advertise-wan", "10.0.0.1"]), True),
        (Container("consul"), True),
        (Command(["consul", "agent", "-bind", "10.99.0.2"]), False),
        (Command(["consul", "agent"], files={"agent.hcl": 'advertise_addr = "10.99.0.2"'}), False),
        (Container("consul", env={"CONSUL_BIND_INTERFACE": "eth0"}), False),
        (Command(["shop", "--registry", "consul://s1:8500"]), False),
        (Container("hashicorp/consul-template"), False),
        (Container("consul/shop:1"), False),
    ],
)
def test_consul_is_recognized_only_if_it_has_to_find_its_own_address(runs, expected):
    assert is_consul_without_address(runs, "s1") is expected

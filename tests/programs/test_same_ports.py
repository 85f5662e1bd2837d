"""Programs that use the same port number on every node, and advertise their addresses to each other."""

import socket

import pytest

from cutheal import Command, ExternalProgram, Unsupported

SERVE = """
import sys, urllib.request
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

host, port, peer = sys.argv[1], int(sys.argv[2]), sys.argv[3]

class Handler(BaseHTTPRequestHandler):
    def log_message(self, *words): pass
    def do_GET(self):
        body = b"hello"
        try:
            if self.path == "/peer":
                body = urllib.request.urlopen(f"http://{peer}/", timeout=2).read()
        except OSError:
            body = b"no answer"
        self.send_response(200)
        self.end_headers()
        self.wfile.write(body)

ThreadingHTTPServer((host, port), Handler).serve_forever()
"""

SERVER = ("python3", "-c", SERVE.replace("{", "{{").replace("}", "}}"), "{listen.host}", "{listen.port}")

PAIR = ExternalProgram(
    Command([*SERVER, "{nodes[s2]}"], argv_of={"s2": [*SERVER, "{nodes[s1]}"]}, same_ports={"": 7000})
)


def test_nodes_with_the_same_port_can_be_partitioned(cluster_factory):
    """Each node has its own IP address, and its peers connect to the address that it advertises."""
    cluster = cluster_factory(nodes=2, program=PAIR)
    s1, s2 = cluster.nodes
    assert {node.plan.port for node in cluster.nodes} == {7000}
    assert s1.api.get("/peer").text == "hello"
    with cluster.partition([s1], [s2]):
        assert s1.api.get("/peer").text == "no answer"
    assert s1.api.get("/peer").text == "hello"


def test_a_cut_of_advertised_addresses_is_refused_without_netlink(cluster_factory, monkeypatch):
    """In such a sandbox, callers cannot be identified, so nodes advertise their real addresses."""
    monkeypatch.delattr(socket, "AF_NETLINK")
    cluster = cluster_factory(nodes=2, program=ExternalProgram(Command([*SERVER, "{advertise}"])))
    s1, s2 = cluster.nodes
    with pytest.raises(Unsupported, match="advertised address"):
        cluster.partition([s1], [s2])

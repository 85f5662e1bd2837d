"""Replays the traffic of the Nacos clients for Java (1.4.6), Go (1.1.5) and JavaScript (npm 2.6.3).

The requests were captured from the real clients. They are sent over raw sockets, so that no
HTTP library normalizes them.
"""

import gzip
import json
import re
import socket
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass, field
from http.client import HTTPResponse
from typing import Any
from urllib.parse import quote, urlencode

import pytest

from cutheal.harness.cluster import Cluster
from cutheal.harness.cluster.nodes.node import Node
from cutheal.harness.machine.logs.logs import Mark
from tests.integration.registrations import lasting

WITHIN_REAL_S = 60.0
CACHE_S = 200
CONFIG = {"timings.push_cache_s": CACHE_S, "timings.push_ack_timeout_s": 60, "timings.judge_s": 6000}
"""These are 10 s, 3 s and 5 min of wall-clock time, so nothing expires or is resent on a loaded machine."""

pytestmark = [pytest.mark.requirement("R20", "R21"), pytest.mark.cluster(nodes=1, config=CONFIG)]

Parameters = dict[str, str]

SERVICE, GROUPED = "orders", "DEFAULT_GROUP@@orders"
NAMES = f"namespaceId=public serviceName={GROUPED}"
ADDRESS = "ip=10.8.0.1 port=8080"
METADATA = {"url": "http://a:1/b,c"}
INSTANCE_FIELDS = f"{ADDRESS} ephemeral=true metadata={json.dumps(METADATA, separators=(',', ':'))}"


def fields(text: str) -> Parameters:
    """Parse `name=value name=value` into the parameters of a query or a form."""
    return {name: value for name, _, value in (part.partition("=") for part in text.split())}


def unescaped(parameters: Parameters) -> str:
    return "&".join(f"{name}={value}" for name, value in parameters.items())


@dataclass(frozen=True, slots=True, kw_only=True)
class Client:
    """The wire behavior of one client library.

    Args:
        query: Encodes the query string.
        forms: The methods that send a form instead of a query, each with its encoder.
        ack: The acknowledgment of a push, with a placeholder for its reference.
        read_max_bytes: The size of its receive buffer for pushes.
        calls_it: The service name that it expects in instance lists.

    """

    headers: Mapping[str, str]
    query: Callable[[Parameters], str]
    forms: Mapping[str, Callable[[Parameters], str]] = field(default_factory=dict)
    ack: str
    read_max_bytes: int = 64 * 1024
    service_name: str = GROUPED
    register: str
    update: str
    deregister: str

    def request(self, node: Node, method: str, path: str, text: str) -> tuple[int, str]:
        """Send a raw request over a new connection, and return the status and body."""
        headers = {"Host": "127.0.0.1:8848", "Request-Module": "Naming", **self.headers}
        body = ""
        if method in self.forms:
            body = self.forms[method](fields(text))
            headers["Content-Length"] = str(len(body.encode()))
        else:  # Even a PUT has no Content-Length in this case.
            path += f"?{self.query(fields(text))}"
        lines = [f"{method} /nacos/v1/ns{path} HTTP/1.1", *map(": ".join, headers.items()), "", body]
        host, _, port = node.address.rpartition(":")
        with socket.create_connection((host, int(port)), WITHIN_REAL_S) as connection:
            connection.sendall("\r\n".join(lines).encode())
            response = HTTPResponse(connection)
            response.begin()
            return response.status, response.read().decode()

    def list(self, node: Node, udp_port: int = 0) -> dict[str, Any]:
        query = f"{NAMES} clusters= udpPort={udp_port} clientIP=127.0.0.1 healthyOnly=false"
        listing: dict[str, Any] = json.loads(self.request(node, "GET", "/instance/list", query)[1])
        return listing


FORM = "application/x-www-form-urlencoded"
JAVA = Client(
    headers={
        "Content-Type": f"{FORM};charset=UTF-8",
        "Accept-Encoding": "gzip,deflate,sdch",
        "User-Agent": "Nacos-Java-Client:v1.4.6",
    },
    query=urlencode,
    ack='{"type": "push-ack", "lastRefTime":"%d", "data":""}',
    register=f"{NAMES} groupName=DEFAULT_GROUP weight=1.0 enable=true healthy=true {INSTANCE_FIELDS}",
    update=f"namespaceId=public serviceName={SERVICE} groupName=DEFAULT_GROUP clusterName=DEFAULT weight=7.0 "
    f"enabled=true {INSTANCE_FIELDS}",
    deregister=f"{NAMES} {ADDRESS} ephemeral=true",
)
GO = Client(
    headers={"Content-Type": FORM, "User-Agent": "Nacos-Go-Client:v1.0.1"},
    query=unescaped,
    forms={"POST": urlencode, "PUT": unescaped},
    ack='{"type":"push-ack","lastRefTime":"%d","data":""}',
    read_max_bytes=4024,
    service_name=SERVICE,
    register=f"{NAMES} groupName=DEFAULT_GROUP app= clusterName= weight=1.000000 enable=true healthy=true "
    f"{INSTANCE_FIELDS}",
    update=f"{NAMES} clusterName= groupName=DEFAULT_GROUP weight=7 enable=true {INSTANCE_FIELDS}",
    deregister=f"{NAMES} clusterName= {ADDRESS} ephemeral=true",
)
NPM = Client(
    headers={"Accept-Encoding": "gzip,deflate,sdch", "User-Agent": "Nacos-Java-Client:v1.0.0"},
    query=lambda parameters: urlencode(parameters, quote_via=quote),
    ack='{"type":"push-ack","lastRefTime":%d,"data":""}',
    register=f"{NAMES} groupName=DEFAULT_GROUP clusterName=DEFAULT weight=1 enable=true {INSTANCE_FIELDS}",
    update=f"{NAMES} groupName=DEFAULT_GROUP clusterName=DEFAULT weight=7 enable=true {INSTANCE_FIELDS}",
    deregister=f"{NAMES} groupName=DEFAULT_GROUP clusterName=DEFAULT {ADDRESS} ephemeral=true",
)
every_client = pytest.mark.parametrize("client", [JAVA, GO, NPM], ids=["java", "go", "npm"])


class Receiver:
    """A client's UDP port, which reads pushes and acknowledges them as that client does."""

    def __init__(self, client: Client) -> None:
        self._client = client
        self.acknowledged: set[int] = set()
        self.socket = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
        self.socket.bind(("127.0.0.1", 0))
        self.socket.settimeout(WITHIN_REAL_S)
        self.port: int = self.socket.getsockname()[1]

    def receive(self, hosts: int) -> dict[str, Any]:
        """Return the first pushed list that has this many hosts."""
        while True:
            datagram, sender = self.socket.recvfrom(self._client.read_max_bytes)
            packet = json.loads(gzip.decompress(datagram) if datagram[:2] == b"\x1f\x8b" else datagram)
            assert packet["type"] == "dom"
            reference = packet["lastRefTime"]
            assert 0 < reference < 2**53, "a JavaScript number holds it exactly"
            self.socket.sendto((self._client.ack % reference).encode(), sender)
            self.acknowledged.add(reference)
            pushed: dict[str, Any] = json.loads(packet["data"])
            if len(pushed["hosts"]) == hosts:
                return pushed


@pytest.fixture
def receiver() -> Iterator[Callable[[Client], Receiver]]:
    receivers: list[Receiver] = []

    def make(client: Client) -> Receiver:
        receivers.append(Receiver(client))
        return receivers[-1]

    yield make
    for opened in receivers:
        opened.socket.close()


@pytest.fixture
def node(cluster: Cluster) -> Node:
    return cluster.nodes[0]


def registered(node: Node) -> list[tuple[str, float, dict[str, str]]]:
    return [
        (instance.cluster, instance.weight, dict(instance.metadata))
        for instance in node.api.instances(SERVICE)
    ]


@every_client
def test_client_registers_updates_and_deregisters(client: Client, node: Node) -> None:
    """The clients differ in grouped and bare names, `enable` and `enabled`, empty fields and escaping."""
    assert client.request(node, "POST", "/instance", client.register) == (200, "ok")  # not compressed
    assert registered(node) == [("DEFAULT", 1.0, METADATA)]
    assert client.request(node, "PUT", "/instance", client.update) == (200, "ok")
    assert registered(node) == [("DEFAULT", 7.0, METADATA)]
    assert client.request(node, "DELETE", "/instance", client.deregister) == (200, "ok")
    assert registered(node) == []


@pytest.mark.slow
@every_client
def test_changes_are_pushed_and_acknowledged_pushes_are_not_resent(
    client: Client, cluster: Cluster, receiver: Callable[[Client], Receiver]
) -> None:
    """Empty lists are pushed too, and long lists are compressed."""
    (node,) = cluster.nodes
    port, silent = receiver(client), receiver(client)
    assert client.list(node, port.port)["cacheMillis"] == CACHE_S * 1000 * cluster.time_scale
    client.request(node, "POST", "/instance", client.register)
    pushed = port.receive(hosts=1)
    assert (pushed["name"], pushed["dom"]) == (GROUPED, client.service_name)
    assert pushed["hosts"][0]["serviceName"] == client.service_name
    client.request(node, "DELETE", "/instance", client.deregister)
    port.receive(hosts=0)
    client.list(node, silent.port)
    for number in range(1, 60):
        node.api.register(SERVICE, lasting(number))
    port.receive(hosts=59)
    node.log.wait_for(f"event=push_again to=127.0.0.1:{silent.port} ", within_s=200)
    resent = re.findall(r"event=push_again .*\bref=(\d+)", node.log.since(Mark(0)))
    assert port.acknowledged.isdisjoint(map(int, resent))


def test_list_too_large_for_the_go_client_is_not_pushed(
    node: Node, receiver: Callable[[Client], Receiver]
) -> None:
    """The node logs this, and the client gets the list by polling."""
    port = receiver(GO)
    for number in range(1, 5):
        metadata = {f"m{number}{n}": f"{hash((number, n)) & 0xFFFFFFFFFFFF:x}" * 2 for n in range(120)}
        other = GO.register.replace("10.8.0.1", f"10.8.1.{number}").partition(" metadata=")[0]
        GO.request(
            node, "POST", "/instance", f"{other} metadata={json.dumps(metadata, separators=(',', ':'))}"
        )
    GO.list(node, port.port)
    GO.request(node, "POST", "/instance", GO.register)
    node.log.wait_for("event=push_not_sent .*this client reads 4024", Mark(0), within_s=200)
    assert len(GO.list(node)["hosts"]) == 5

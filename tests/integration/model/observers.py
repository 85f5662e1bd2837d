"""Two threads that record what the nodes show between a test's own checks."""

import gzip
import json
import socket
from collections import defaultdict
from contextlib import closing, suppress
from itertools import groupby
from threading import Event

from cutheal import Cluster, Node, NodeApi, Unreachable
from tests.integration.model.contents import Contents, parse_contents
from tests.integration.model.operations import service_query

SAMPLE_EVERY_REAL_S = 0.25
PUSH_CLIENT = {"User-Agent": "Nacos-Java-Client:v1.4.2"}
GZIP_MAGIC = b"\x1f\x8b"


class Watcher:
    """Samples every node's data, so that deleted data is noticed even if it returns only for a while."""

    def __init__(self, cluster: Cluster, section: str) -> None:
        self._cluster = cluster
        self._section = section
        self._samples: dict[tuple[str, int], list[dict]] = defaultdict(list)
        """For each process of a node, its data after each change. A restarted node begins anew."""

    def run(self, stop: Event) -> None:
        while not stop.wait(SAMPLE_EVERY_REAL_S):
            for node in self._cluster.nodes:
                if node.is_running:
                    self._sample(node)

    def changes_of(self, service: str) -> list[tuple[str, list[Contents]]]:
        """Return the name of each process, with the contents that it has shown one after another."""
        changes = []
        for (name, _pid), samples in self._samples.copy().items():
            distinct = groupby(sample.get(service) for sample in samples)
            changes.append((name, [parse_contents(hosts) for hosts, _repeats in distinct]))
        return changes

    def _sample(self, node: Node) -> None:
        pid = node.pid
        # A separate client keeps these requests out of the report, and gives up soon on a paused node.
        with suppress(Unreachable), closing(NodeApi(f"http://{node.address}", timeout_real_s=1)) as api:
            state = api.state()
            if state["loaded"] and node.is_running and node.pid == pid:
                self._samples[node.name, pid].append(state[self._section])


class Subscriber:
    """Receives pushes. Unlike an agent, it never polls, which would hide a push that is missing."""

    def __init__(self) -> None:
        self._socket = socket.socket(type=socket.SOCK_DGRAM)
        self._socket.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 1 << 20)  # A heal causes a burst.
        self._socket.bind(("127.0.0.1", 0))
        self._socket.settimeout(0.05)
        self._lists: dict[str, Contents] = {}
        self._sources: dict[str, tuple[Node, int]] = {}

    def subscribe(self, node: Node, service: str) -> None:
        query = service_query(service) | {"udpPort": self._socket.getsockname()[1]}
        listed = json.loads(node.api.ask("GET", "/nacos/v1/ns/instance/list", query, PUSH_CLIENT).text)
        self._lists.setdefault(listed["name"], parse_contents(listed["hosts"]))
        self._sources[service] = node, node.pid

    def last_push(self, service: str) -> dict[str, Contents]:
        """Return the latest list under a label, or nothing if the subscription has died with its node."""
        node, pid = self._sources[service]
        if not node.is_running or node.pid != pid:
            return {}
        return {f"last push of {node.name}": self._lists[service_query(service)["serviceName"]]}

    def run(self, stop: Event) -> None:
        with self._socket:
            while not stop.is_set():
                with suppress(TimeoutError):
                    self._receive()

    def _receive(self) -> None:
        packet, sender = self._socket.recvfrom(65536)
        push = json.loads(gzip.decompress(packet) if packet.startswith(GZIP_MAGIC) else packet)
        listed = json.loads(push["data"])
        self._lists[listed["name"]] = parse_contents(listed["hosts"])
        acknowledgment = {"type": "push-ack", "lastRefTime": push["lastRefTime"]}
        self._socket.sendto(json.dumps(acknowledgment).encode(), sender)

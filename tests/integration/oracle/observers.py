"""Two threads that record what the nodes show between a test's own checks."""

import gzip
import json
import socket
from collections import Counter, defaultdict
from collections.abc import Sequence
from contextlib import closing, suppress
from itertools import groupby
from threading import Event, Lock

from cutheal import Cluster, Inconclusive, Node, NodeApi, Unreachable
from tests.integration.oracle.contents import Contents, parse_contents
from tests.integration.oracle.operations import service_query

SAMPLE_EVERY_REAL_S = 0.25
MISSES_MAX = 2
"""A running node may miss so many samples. A kill or a pause can overtake one."""

PUSH_CLIENT = {"User-Agent": "Nacos-Java-Client:v1.4.2"}
GZIP_MAGIC = b"\x1f\x8b"


class Watcher:
    """Samples every node's data, so that deleted data is noticed even if it returns only for a while."""

    def __init__(self, cluster: Cluster, section: str) -> None:
        self._cluster = cluster
        self._section = section
        self._samples: dict[tuple[str, int], list[dict]] = defaultdict(list)
        """For each process of a node, its data after each change. A restarted node begins anew."""
        self._misses: Counter[tuple[str, int]] = Counter()
        self._locks: dict[str, Lock] = {}
        """Only one thread reads a node at a time, so that its samples stay in order."""

    def run(self, stop: Event) -> None:
        while not stop.wait(SAMPLE_EVERY_REAL_S):
            for node in self._cluster.nodes:
                if node.is_running:
                    self.sample(node)

    def changes_of(self, service: str) -> list[tuple[str, list[Contents]]]:
        """Return the name of each process, with the contents that it has shown one after another."""
        changes = []
        for (name, _pid), samples in self._samples.copy().items():
            distinct = groupby(sample.get(service) for sample in samples)
            changes.append((name, [parse_contents(hosts) for hosts, _repeats in distinct]))
        return changes

    def require_evidence(self) -> None:
        """Raise Inconclusive if a node could have gone back unseen."""
        for node in self._cluster.nodes:
            if len(self._samples[node.name, node.pid]) < 2:
                raise Inconclusive(f"the watcher has no two samples of {node.name} to compare")
        for (name, _pid), misses in self._misses.copy().items():
            if misses > MISSES_MAX:
                raise Inconclusive(f"{name} was running, but did not respond to the watcher {misses} times")

    def read(self, node: Node, api: NodeApi | None = None) -> dict[str, list[dict]]:
        """Return a node's data, and keep it as a sample."""
        with self._locks.setdefault(node.name, Lock()):
            pid = node.pid
            state = (api or node.api).state()
            if state["loaded"] and node.is_running and node.pid == pid:
                self._samples[node.name, pid].append(state[self._section])
        return state[self._section]

    def sample(self, node: Node) -> None:
        """Read a node that may not respond."""
        process = node.name, node.pid
        # A separate client keeps these requests out of the report, and gives up soon on a paused node.
        with closing(NodeApi(f"http://{node.address}", timeout_real_s=1)) as api:
            try:
                self.read(node, api)
            except Unreachable:
                if node.is_running and self._samples[process]:  # Without any sample, it is still starting.
                    self._misses[process] += 1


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

    def last_push(self, service: str, nodes: Sequence[Node]) -> dict[str, Contents]:
        """Return the latest list under a label, if one of these nodes still has the subscription."""
        node, pid = self._sources[service]
        if node not in nodes or not node.is_running or node.pid != pid:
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

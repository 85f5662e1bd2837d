"""A cluster of two real nodes and a fake Nacos 1.4 server, without proxies and without a peer identity."""

import itertools
from contextlib import ExitStack
from pathlib import Path

from cutheal.harness.machine.sockets.ports import Reservations
from cutheal.harness.machine.waits.waiting import wait_for
from tests.doubles.fake_nacos import FakeNacos
from tests.doubles.peer import serving
from tests.nodecore.runtime.node_process import START_REAL_S, NodeProcess, node_process

TIME_SCALE = 0.05
INSTANCE = "/nacos/v1/ns/instance"
LONG_LIVED = '{"preserved.heart.beat.timeout":"3600000","preserved.ip.delete.timeout":"3600000"}'


class MixedCluster:
    """Nodes s1 and s2 and a fake Nacos server, on reserved ports."""

    def __init__(self, stack: ExitStack, directory: Path) -> None:
        self._stack = stack
        self._directory = directory
        self.addresses = stack.enter_context(Reservations()).reserve(3)
        self.nacos = stack.enter_context(serving(FakeNacos(self.addresses[2], self.addresses)))
        self.nodes: list[NodeProcess] = []
        self._names = itertools.count()

    def start(self, name: str, *more_flags: str) -> NodeProcess:
        address = self.addresses[int(name[1:]) - 1]
        flags = ["--name", name, "--client-port", address.rpartition(":")[2], "--time-scale", str(TIME_SCALE)]
        flags += ["--member", ",".join(self.addresses), "--log-level", "debug"]
        # A report that is slow on a loaded machine must not remove a member from the ring.
        flags += ["--set", "timings.call_timeout_min_real_s=10"]
        node = self._stack.enter_context(node_process(self._directory, *flags, *more_flags))
        self.nodes.append(node)
        return node

    def start_all(self, *flags: str) -> MixedCluster:
        """Start both nodes, and wait until all three members consider each other UP."""
        for name in ("s1", "s2"):
            self.start(name, *flags)
        for node in self.nodes:
            node.await_state("a ring of three", lambda s: s["loaded"] and len(s["ring"]) == 3)
        assert self.nacos.report_to_all() == ["true", "true"]
        return self

    def service_of(self, address: str) -> str:
        """Return a new grouped service name that the fake server assigns to this member."""
        names = (f"DEFAULT_GROUP@@Service{number}" for number in self._names)
        return next(name for name in names if self.nacos.owner(name) == address)

    def wait_ips(self, service: str, expected: list[str]) -> None:
        """Wait until all three members list exactly these IPs, while the fake server sends verifies."""
        for node in self.nodes:
            wait_for(
                f"{node.ready['name']} lists {expected}",
                lambda node=node: self._after_verify(node, service),
                lambda found: found == expected,
                START_REAL_S,
            )
        wait_for(
            "Nacos lists them",
            lambda: self.nacos.ips(service),
            lambda found: found == expected,
            START_REAL_S,
        )

    def _after_verify(self, node: NodeProcess, service: str) -> list[str]:
        self.nacos.verify_to_all()
        listed = node.request("GET", f"{INSTANCE}/list", params={"serviceName": service}).json()
        return sorted(host["ip"] for host in listed["hosts"])


def instance_params(service: str, ip: str) -> dict[str, str]:
    return {"serviceName": service, "ip": ip, "port": "80", "metadata": LONG_LIVED}

"""nodecore, cutheal's own service registry."""

import json
import sys
from collections.abc import Mapping, Sequence
from dataclasses import KW_ONLY, dataclass
from http import HTTPStatus
from ipaddress import IPv4Address
from pathlib import Path
from typing import Any

import cutheal
from cutheal import ApiError, Clients, HostPort, Instance, Node, NodeApi, NodePlan, Program
from cutheal.systems.ready_made import (
    OWN_NAME,
    Functions,
    ReadyMade,
    free_port,
    majority_problem,
)
from cutheal.systems.settings import (
    flattened,
)
from cutheal.systems.software import Installation, Software
from cutheal.systems.versions import numbers_in
from cutheal.version import __version__

SOFTWARE = Software(
    name="nodecore",
    executables=["python", "python3"],
    install="pip install path/to/cutheal",
    oldest=(0, 15),
    version_arguments=("-P", "-c", "from cutheal.version import __version__; print(__version__)"),
)

LOOPBACK = IPv4Address("127.0.0.1")
"""The workloads' instances are never contacted, and their addresses would not lead anywhere else."""


@dataclass(frozen=True)
class Nodecore(ReadyMade):
    """Three nodecore nodes with Raft. `settings` are those of `config=`. See `ReadyMade` for the rest.

    `bin_dir` is that of a Python environment with another release of cutheal, which `version` checks. A
    cluster that names no program runs the same nodes behind proxies.

    Raft syncs its log only with `disk=True`. Nodes join and leave through their lines in the members files.

    Example:
        @pytest.mark.cluster(program=Nodecore(), speed=5)
        def test_the_registry_keeps_its_services(cluster):
            cluster.leader().api.create_service("orders")
            assert cluster.fail_over().api.service("orders")

    Args:
        profile: `documented` has the known flaws of the Nacos protocol, and `corrected` does not. The
            default is `corrected`, unless the settings have `verify_by=checksums`.
    """

    _: KW_ONLY
    profile: str | None = None

    name = "nodecore"
    any_node_takes_writes = True
    rejection = r"(?<=^nodecore: )(timings\.|limits\.|verify_by|--set).*"

    def installation(self) -> Installation:
        if self.bin_dir is not None:
            return self._find(SOFTWARE)
        own, named = (
            Installation(SOFTWARE, Path(sys.executable), numbers_in(__version__)),
            self._named_version,
        )
        if named and not own.matches(SOFTWARE.product(named), named.numbers):
            raise SOFTWARE.mismatch(named, own)
        return own

    def programs(self, prefix: str) -> Mapping[str, Program]:
        default = "documented" if self.settings.get("verify_by") == "checksums" else "corrected"
        member = cutheal.Nodecore.in_namespace(
            port=free_port(8848),
            profile=self.profile or default,
            settings=flattened(self.settings),
            python=None if self.bin_dir is None else str(self.installation().server),
            version=self.installation().release,
        )
        return dict.fromkeys(self._names(prefix, "s"), member)

    def url(self, addresses: Sequence[HostPort]) -> str:
        return ",".join(map(str, addresses))

    def primary_url(self, address: HostPort) -> str:
        return self.url([address])

    def form(self, nodes: Sequence[Node]) -> str | None:
        committed = max(node.raft.commit_index for node in nodes)
        for node in nodes:
            raft = node.raft
            if raft.leader is None or raft.applied_index < committed:
                return f"{node.name} has not caught up: {raft}"
        return None

    def write(self, leader: Node, others: Sequence[Node], key: str | None) -> None:
        _create_service(leader.api, OWN_NAME)
        leader.api.delete_service(OWN_NAME)
        for other in others:  # A linearizable read shows that a node forwards to the new leader.
            _read_register(other.api, OWN_NAME)

    def failover_problem(self, old: Node, others: Sequence[Node], key: str | None) -> str | None:
        return majority_problem("Raft members", old.raft.members, others)

    def clients(self) -> Clients:
        register: Functions = {"setup": _set_up, "read": _read_register, "write": _write_register}
        elements: Functions = {"setup": _set_up, "add": _add_element, "read": _read_elements}
        return Clients(connect=_connect, store={"set": elements, "register": register})


def _connect(node: NodePlan) -> NodeApi:
    return NodeApi(f"http://{node.address}", timeout_real_s=2)


def _create_service(api: NodeApi, service: str) -> None:
    try:
        api.create_service(service)
    except ApiError as error:
        if error.status != HTTPStatus.BAD_REQUEST:  # An earlier attempt has created it.
            raise


def _set_up(api: NodeApi, keys: Sequence[str]) -> None:
    """Make each key a service without health checks. Its values are persistent instances."""
    for key in keys:
        _create_service(api, key)
        cluster = {"serviceName": key, "clusterName": "DEFAULT", "healthChecker": "NONE"}
        api.call("PUT", "/nacos/v1/ns/cluster", cluster)


def _write_register(api: NodeApi, key: str, value: Any) -> None:
    holder = Instance(str(LOOPBACK), 1, metadata=(("value", json.dumps(value)),))
    api.register(key, holder, ephemeral=False)


def _read_register(api: NodeApi, key: str) -> Any:
    try:
        return json.loads(dict(api.instance(key, Instance(str(LOOPBACK), 1)).metadata)["value"])
    except ApiError as error:
        if error.status != HTTPStatus.NOT_FOUND:
            raise
    return None


def _add_element(api: NodeApi, key: str, number: int) -> None:
    api.register(key, Instance(str(LOOPBACK + number), 1), ephemeral=False)


def _read_elements(api: NodeApi, key: str) -> list[int]:
    api.service(key)  # A list is what the node has applied, and a linearizable read waits for that.
    return [int(IPv4Address(instance.ip)) - int(LOOPBACK) for instance in api.instances(key)]

"""The partition-and-heal scenario that the demo, the benchmarks and the integration tests run on nodecore.

Requirements R22 to R24 of protocol.md specify the state of each node before, during and after the partition.
"""

from collections.abc import Callable, Iterable, Mapping
from contextlib import suppress
from dataclasses import dataclass

from cutheal.harness.cluster import Cluster
from cutheal.harness.cluster.waiting.waits import ConditionNotMet
from cutheal.harness.http.client import ApiError, Unreachable
from cutheal.harness.network.proxies.verification.matrix import Matrix
from cutheal.harness.nodecore_program.client import (
    DEFAULT_NAMESPACE,
    Instance,
    grouped_name,
    instance_from_json,
)

SERVICES = ("ServiceA0", "ServiceB1", "ServiceC5")
"""With Nacos's hash, the first, second and third node in ring order each own one of these services."""
AGENTS = ("C1", "C2", "C3")

NodeRow = Mapping[str, str]
"""Maps each service to one node's view of it."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Tables:
    """The state of the registry as each of the three nodes sees it.

    Attributes:
        healthy: For each node, the members that it considers healthy.
        owners: For each node and service, the node that it considers responsible for the service.
        lists: For each node and service, the registered instances.
    """

    healthy: Mapping[str, str]
    owners: Mapping[str, NodeRow]
    lists: Mapping[str, NodeRow]

    def text(self) -> str:
        """Format the tables as plain text, with one block per node."""
        lines = []
        for node, row in self.lists.items():
            lines.append(f"{node}  healthy: {self.healthy[node]}")
            for service, entries in row.items():
                lines.append(f"  {service}({entries})  owner {self.owners[node][service]}")
        return "\n".join(lines)


def _row(*texts: str) -> NodeRow:
    return dict(zip(SERVICES, texts, strict=True))


_ALL = "C1, C2, C3"

STEADY = Tables(
    healthy={"s1": "s1, s2, s3", "s2": "s1, s2, s3", "s3": "s1, s2, s3"},
    owners={node: _row("s1", "s2", "s3") for node in ("s1", "s2", "s3")},
    lists={node: _row(_ALL, _ALL, _ALL) for node in ("s1", "s2", "s3")},
)
"""Before the partition, every node lists every client (R22)."""

CUT = Tables(
    healthy={"s1": "s1, s2", "s2": "s1, s2", "s3": "s3"},
    owners={"s1": _row("s2", "s2", "s1"), "s2": _row("s2", "s2", "s1"), "s3": _row("s3", "s3", "s3")},
    lists={
        "s1": _row("C1, C2", "C1, C2", "C1, C2"),
        "s2": _row("C1, C2", "C1, C2", "C1, C2"),
        "s3": _row("C3", "C3", "C3"),
    },
)
"""During the partition {s1, s2, C1, C2} | {s3, C3}, each side lists only its own clients (R23)."""

HEALED = STEADY
"""After the heal, the cluster converges to its original state (R24)."""

STEADY_PHASE = "steady (R22)"
CUT_PHASE = "cut {S1, S2, C1, C2} | {S3, C3} (R23)"
HEALED_PHASE = "healed (R24)"
"""The names of the phases in `--json` output."""

CONFIRM_WITHIN_S = 60.0
STEADY_WITHIN_S, CUT_WITHIN_S, HEALED_WITHIN_S = 200.0, 300.0, 200.0
"""Timeouts in scaled seconds. The protocol's timers take about 3, 41 and 10, or longer on a busy machine."""


def observe(cluster: Cluster) -> Tables:
    """Query every node directly, bypassing the proxies, for its healthy members, service owners and
    instances.

    Raises:
        Unreachable: A node did not respond.
        ApiError: A node returned an error.
    """
    names = _endpoint_names(cluster)
    healthy, owners, lists = {}, {}, {}
    for node in cluster.nodes:
        up = [names[address] for address, state in node.api.members().items() if state == "UP"]
        healthy[node.name] = ", ".join(sorted(up))
        owners[node.name] = {service: names[node.api.responsible(service)] for service in SERVICES}
        lists[node.name] = {
            service: _format_instances(node.api.instances(service), names) for service in SERVICES
        }
    return Tables(healthy=healthy, owners=owners, lists=lists)


def _format_instances(instances: Iterable[Instance], names: Mapping[str, str]) -> str:
    labels = []
    for instance in instances:
        name = names[f"{instance.ip}:{instance.port}"]
        labels.append(name if instance.healthy else f"{name} unhealthy")
    return ", ".join(sorted(labels))


@dataclass(frozen=True, slots=True, kw_only=True)
class Phase:
    """One phase of the scenario: the specified tables, and the tables that were last observed."""

    name: str
    expected: Tables
    seen: Tables | None
    """None if a node still could not be queried when the phase timed out."""

    @property
    def matches(self) -> bool:
        """Whether the cluster reached exactly the specified state."""
        return self.seen == self.expected


def await_phase(cluster: Cluster, name: str, expected: Tables, within_s: float) -> Phase:
    """Wait up to `within_s` scaled seconds for the cluster to reach the expected tables."""
    expected_summary = {node: (expected.healthy[node], expected.lists[node]) for node in expected.lists}
    seen: Tables | None = None
    try:
        cluster.wait_until(lambda: _observe_cheaply(cluster), expected_summary, within_s=within_s)
        seen = cluster.wait_until(lambda: observe(cluster), expected, within_s=CONFIRM_WITHIN_S)
    except ConditionNotMet:
        with suppress(ApiError, Unreachable):
            seen = observe(cluster)
    return Phase(name=name, expected=expected, seen=seen)


def _observe_cheaply(cluster: Cluster) -> dict[str, tuple[str, NodeRow]]:
    """Read the healthy members and the instances with one request per node.

    `observe` sends 21 requests, so polling with it would occupy a whole core.
    """
    names = _endpoint_names(cluster)
    seen: dict[str, tuple[str, NodeRow]] = {}
    for node in cluster.nodes:
        state = node.api.state()
        up = [names[member["address"]] for member in state["members"] if member["state"] == "UP"]
        row = {}
        for service in SERVICES:
            entries = state["services"].get(f"{DEFAULT_NAMESPACE}##{grouped_name(service)}", [])
            row[service] = _format_instances(map(instance_from_json, entries), names)
        seen[node.name] = ", ".join(sorted(up)), row
    return seen


def _endpoint_names(cluster: Cluster) -> dict[str, str]:
    names = {node.address: node.name for node in cluster.nodes}
    return names | {f"{agent.instance.ip}:{agent.instance.port}": agent.name for agent in cluster.agents}


@dataclass(frozen=True, slots=True, kw_only=True)
class DemoResult:
    """The phases in order, and the probed state of all links before, during and after the partition."""

    phases: tuple[Phase, ...]
    matrices: Mapping[str, Matrix]


def run_scenario(cluster: Cluster, on_phase: Callable[[Phase], None]) -> DemoResult:
    """Register three clients, partition the cluster into {s1, s2, C1, C2} and {s3, C3}, and heal it.

    Raises:
        FaultNotApplied: The partition or the heal could not be verified.
    """
    c1, c2, c3 = (cluster.agent(name, SERVICES) for name in AGENTS)
    s1, s2, s3 = cluster.nodes
    phases: list[Phase] = []

    def run_phase(name: str, expected: Tables, within_s: float) -> Matrix:
        phase = await_phase(cluster, name, expected, within_s)
        phases.append(phase)
        on_phase(phase)
        matrix: Matrix = cluster.links.matrix()
        return matrix

    matrices = {"before": run_phase(STEADY_PHASE, STEADY, STEADY_WITHIN_S)}
    with cluster.partition([s1, s2, c1, c2], [s3, c3]):
        matrices["during"] = run_phase(CUT_PHASE, CUT, CUT_WITHIN_S)
    matrices["after"] = run_phase(HEALED_PHASE, HEALED, HEALED_WITHIN_S)
    return DemoResult(phases=tuple(phases), matrices=matrices)

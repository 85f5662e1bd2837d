"""Validates the arguments of `cluster.check_replication`, and runs the check with its clients and history."""

from collections.abc import Mapping, Sequence
from contextlib import closing
from dataclasses import dataclass
from typing import TYPE_CHECKING

from cutheal.excerpt import join_words
from cutheal.harness.checkers.model_registry import EVENTUAL
from cutheal.harness.cluster.checks.client_choice import ClientChoice, Connect, choose_clients
from cutheal.harness.cluster.checks.recording import Recording
from cutheal.harness.cluster.checks.replicas import Replicas, nodes_of_store, why_not_whole
from cutheal.harness.cluster.nodes.host_sockets import outside_hosts
from cutheal.harness.cluster.nodes.node import Node
from cutheal.harness.cluster.parts import ClusterParts
from cutheal.harness.cluster.replication.check import ReplicationCheck
from cutheal.harness.cluster.replication.results import ReplicationResult
from cutheal.harness.cluster.replication.scenarios import BY_NAME, SCENARIOS
from cutheal.harness.cluster.replication.setting import CALL, Setting
from cutheal.harness.cluster.replication.stage import BACKLOG_KEYS, Stage
from cutheal.harness.cluster.replication.stories import Cases
from cutheal.harness.cluster.replication.trial import set_up
from cutheal.harness.programs.protocol import Capability, Unsupported, require
from cutheal.harness.workload.clients import Functions, Store

if TYPE_CHECKING:
    from cutheal.harness.cluster.cluster import Cluster

__tracebackhide__ = True  # errors point at the test's own line; --full-trace shows these frames too

FOR_NODE_S = 3.0
WITHIN_NODE_S = 30.0
"""The defaults of `for_s` and `within_s`, in seconds on the nodes' own clocks."""

MIN_NODES = 3
FUNCTIONS = ("write", "delete", "read")


@dataclass(frozen=True, slots=True)
class ReplicationPlan:
    """The arguments of `cluster.check_replication`. Only the benchmark changes the size of the backlog."""

    scenario: str
    store: Store | None
    functions: Functions
    conflicts: str = "any"
    durable: bool | None = None
    nodes: Sequence[Node | str] = ()
    for_s: float | None = None
    within_s: float | None = None
    connect: Connect | None = None
    no_answer: Sequence[type[Exception]] = ()
    backlog_keys: int = BACKLOG_KEYS


def check_replication(cluster: "Cluster", plan: ReplicationPlan) -> ReplicationResult:
    """Run a check. `Cluster.check_replication` documents what it promises and raises."""
    parts = cluster.parts
    parts.deployment.require(CALL)
    if plan.scenario not in SCENARIOS:
        raise ValueError(
            f"{CALL}: unknown scenario {plan.scenario!r}; expected one of {', '.join(SCENARIOS)}"
        )
    clients = _choose_clients(parts, plan)
    setting = _open(parts, plan, clients)
    result = setting.result
    check = ReplicationCheck(Stage(cluster, setting, plan.backlog_keys), BY_NAME[plan.scenario])
    parts.replication_results.append(result)
    parts.faults.recordings.append(check)
    try:
        with outside_hosts(), setting.recording, closing(setting.replicas):
            if "setup" in clients.functions:
                set_up(setting, clients.functions["setup"])
            check.run()
    except AssertionError:
        result.verdict = "failed"
        raise
    finally:
        parts.faults.recordings.remove(check)
        result.keys = len(setting.cases.by_key)
    if others := [node.name for node in parts.nodes if node not in setting.nodes]:
        setting.note(f"not compared, because they do not seem to belong to the store: {join_words(others)}")
    result.verdict = "passed"
    return result


def _choose_clients(parts: ClusterParts, plan: ReplicationPlan) -> ClientChoice:
    store: object = plan.store
    if store is not None and not (isinstance(store, Mapping) and EVENTUAL in store):
        raise ValueError(f'{CALL}: expected a store such as http_route("/keys/{{key}}"), got {store!r:.80}')
    for name, function in plan.functions.items():
        if name not in (*FUNCTIONS, "setup") or not callable(function):
            expected = "the functions write=, delete= and read="
            raise ValueError(f"{CALL}: expected {expected}, got {name}={function!r}")
    try:
        clients = choose_clients(
            parts.deployment, EVENTUAL, plan.store, plan.nodes, plan.connect, plan.functions
        )
    except Unsupported as error:
        raise Unsupported(error.reason, call=CALL) from None
    if missing := [f"{name}=" for name in FUNCTIONS if name not in clients.functions]:
        raise ValueError(
            f'{CALL}: pass {join_words(missing)}, or a store such as http_route("/keys/{{key}}")'
        )
    return clients


def _open(parts: ClusterParts, plan: ReplicationPlan, clients: ClientChoice) -> Setting:
    """Create the history and the clients, unless the cluster cannot go through the scenario."""
    promises = clients.promises(parts.deployment, plan.conflicts, plan.durable)
    for_real_s = _real_s(parts, "for_s", plan.for_s, FOR_NODE_S)
    within_real_s = _real_s(parts, "within_s", plan.within_s, WITHIN_NODE_S)
    nodes = nodes_of_store(parts.deployment, clients.nodes)
    if len(nodes) < MIN_NODES:
        raise Unsupported(
            f"the scenarios need {MIN_NODES} nodes or more, and the store has {len(nodes)}; "
            f"create the cluster with nodes={MIN_NODES}",
            call=CALL,
        )
    for capability in BY_NAME[plan.scenario].needs:
        is_of_cluster = capability is Capability.DIAL_MAP
        for program in [parts.deployment.spec.program] if is_of_cluster else [node.program for node in nodes]:
            require(program, capability, f"{CALL}({plan.scenario!r})")
    if obstacle := why_not_whole(parts, nodes):
        raise Unsupported(f"{obstacle}; call cluster.restore() first", call=CALL)
    recording = Recording(parts, EVENTUAL, promises)
    client_for = clients.factory(parts, plan.no_answer)
    parts.keys.replication_checks += 1
    return Setting(
        parts=parts,
        nodes=nodes,
        writers=list(dict.fromkeys(node.name for node in clients.nodes)),
        promises=promises,
        client_for=client_for,
        replicas=Replicas(nodes, client_for, recording.writer),
        recording=recording,
        cases=Cases(parts.keys.replication_checks),
        for_real_s=for_real_s,
        within_real_s=within_real_s,
        result=ReplicationResult(plan.scenario),
    )


def _real_s(parts: ClusterParts, name: str, scaled_s: float | None, default_node_s: float) -> float:
    if scaled_s is None:
        return default_node_s / parts.deployment.speed
    parts.deployment.timeouts.real_s(scaled_s, name)  # This rejects anything but a duration.
    if not scaled_s:
        raise ValueError(f"{name}: expected more than 0 seconds, got {scaled_s}")
    return scaled_s * parts.time_scale

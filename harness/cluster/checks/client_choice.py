"""Decides where the clients of a `cluster.check` block connect, how, and with which functions."""

from collections.abc import Callable, Sequence
from typing import Any, NamedTuple

from cutheal.coroutines import resolve_awaitable
from cutheal.harness.checkers.model_registry import EVENTUAL
from cutheal.harness.checkers.promises import Promises
from cutheal.harness.cluster.checks.replicas import nodes_of_store
from cutheal.harness.cluster.nodes.node import Node
from cutheal.harness.cluster.parts import ClusterParts
from cutheal.harness.cluster.roster import Roster
from cutheal.harness.cluster.systems.failover import several_systems
from cutheal.harness.programs.plan import NodePlan
from cutheal.harness.programs.protocol import Unsupported
from cutheal.harness.programs.variant import variant_of
from cutheal.harness.workload.clients import FunctionClient, Functions, Store

__tracebackhide__ = True  # errors point at the test's own line; --full-trace shows these frames too

Connect = Callable[[NodePlan], Any]


class ClientChoice(NamedTuple):
    """The clients of one block. `is_log` is that of a system's own `Clients`."""

    nodes: list[Node]
    connect: Connect
    functions: Functions
    is_log: bool = False
    is_durable: bool = True
    """Whether the data survives a kill, unless the test says otherwise."""

    def factory(
        self, cluster: ClusterParts, no_answer: Sequence[type[Exception]]
    ) -> Callable[[Node], FunctionClient]:
        """Return a function that creates a client for a node."""
        errors = (*cluster.deployment.spec.program.no_answer, *no_answer)
        names_by_address = {
            address: node.name
            for node in cluster.nodes
            for address in (node.address, node.plan.address, *node.plan.ports.values())
        }
        return lambda node: FunctionClient(
            self.functions,
            node.plan,
            self.connect,
            errors,
            short_timeouts=cluster.mode.takes_shortcuts,
            names_by_address=names_by_address,
        )

    def promises(self, roster: Roster, conflicts: str, durable: bool | None) -> Promises:
        """Return the promises of the store, with defaults for those that the test has not stated."""
        replicas = tuple(node.name for node in nodes_of_store(roster, self.nodes))
        return Promises(
            conflicts=conflicts, durable=self.is_durable if durable is None else durable, replicas=replicas
        )


def choose_clients(
    roster: Roster,
    model: str,
    store: Store | None,
    nodes: Sequence[Node | str],
    connect: Connect | None,
    functions: Functions,
) -> ClientChoice:
    """Combine the arguments of `cluster.check` with the defaults of the system that they select, if any."""
    targets = _targets(roster, nodes)
    given = {**((store.get(model) if store else None) or {}), **functions}
    part = targets[0].state.part
    own_store = roster.spec.variant.store or variant_of(targets[0].program).store
    if model == EVENTUAL and own_store and not given:
        connect = connect or roster.spec.program.connect
        return ClientChoice(targets, connect, own_store.functions, is_durable=own_store.durable)
    if part is None and not given and roster.spec.variant.election:  # Other nodes promise no consistency.
        part = roster.systems_of_one_program().get("")
    if part is None or any(node.name not in part.programs for node in targets) or (connect and given):
        # A system's functions fit only the connections of its own library, which the test may not have.
        clients = None
    else:
        clients = resolve_awaitable(part.system.clients())
    if clients is None:
        return ClientChoice(targets, connect or roster.spec.program.connect, given)
    if store or (given and model not in clients.store):
        return ClientChoice(targets, clients.connect, given)
    if model not in clients.store:
        raise Unsupported(
            f"{part} has ready-made clients for {', '.join(clients.store)}; for others, pass functions",
            call=f"cluster.check({model!r})",
        )
    return ClientChoice(
        targets, connect or clients.connect, {**clients.store[model], **given}, clients.is_log
    )


def _targets(roster: Roster, nodes: Sequence[Node | str] | Node) -> list[Node]:
    if isinstance(nodes, str | Node):
        nodes = [nodes] if nodes else []
    if not nodes and len(roster.systems) > 1:
        raise several_systems(list(roster.systems), "check(...)")
    return roster.nodes_for_clients(nodes or list(roster.systems)) or list(roster.nodes)

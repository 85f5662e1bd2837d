"""Decides where the clients of a `cluster.check` block connect, how, and with which functions."""

from collections.abc import Callable, Sequence
from typing import Any, NamedTuple

from cutheal.coroutines import resolve_awaitable
from cutheal.harness.cluster.nodes.node import Node
from cutheal.harness.cluster.roster import Roster
from cutheal.harness.cluster.systems.failover import several_systems
from cutheal.harness.programs.plan import NodePlan
from cutheal.harness.programs.protocol import Unsupported
from cutheal.harness.workload.clients import Functions, Store

__tracebackhide__ = True  # errors point at the test's own line; --full-trace shows these frames too

Connect = Callable[[NodePlan], Any]


class ClientChoice(NamedTuple):
    """The clients of one block. `is_log` is that of a system's own `Clients`."""

    nodes: list[Node]
    connect: Connect
    functions: Functions
    is_log: bool = False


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


def _targets(roster: Roster, nodes: Sequence[Node | str]) -> list[Node]:
    if not nodes and len(roster.systems) > 1:
        raise several_systems(list(roster.systems), "check(...)")
    return roster.nodes_for_clients(nodes or list(roster.systems)) or list(roster.nodes)

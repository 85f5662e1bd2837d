"""Decides which nodes are the store, and how they are written and read. The test's arguments win."""

from collections.abc import Mapping, Sequence
from typing import NamedTuple

from cutheal._compat.system_clients import has_overridden_store
from cutheal.coroutines import resolve_awaitable
from cutheal.excerpt import join_words
from cutheal.harness.checkers.model_registry import EVENTUAL
from cutheal.harness.checkers.promises import Promises
from cutheal.harness.cluster.checks.client_choice import ClientChoice, Connect, choose_clients
from cutheal.harness.cluster.checks.replicas import nodes_of_store
from cutheal.harness.cluster.nodes.environment import is_ready_made
from cutheal.harness.cluster.nodes.node import Node
from cutheal.harness.cluster.replication.store import CALL
from cutheal.harness.cluster.roster import Roster
from cutheal.harness.programs.distributed import Clients
from cutheal.harness.programs.part import Part
from cutheal.harness.programs.protocol import Unsupported
from cutheal.harness.programs.replicated_store import FUNCTIONS, ReplicatedStore
from cutheal.harness.workload.clients import Functions, Store

__tracebackhide__ = True  # errors point at the test's own line; --full-trace shows these frames too


class StoreChoice(NamedTuple):
    """The store of one check.

    Args:
        clients: The nodes that are sent writes, and the way to all nodes.
        nodes: All nodes that hold its data.
        stated: What its system says about it, if anything.
        has_stated_functions: Whether none of the functions is the test's own.
        setup_connect: Opens the connection for `setup`, if that differs from the others.
    """

    clients: ClientChoice
    nodes: list[Node]
    stated: ReplicatedStore | None = None
    has_stated_functions: bool = False
    setup_connect: Connect | None = None

    def promises(self, conflicts: str | None, durable: bool | None) -> Promises:
        """Return the promises of the store, with defaults for those that the test has not stated."""
        if conflicts is None:
            conflicts = self.stated.conflicts if self.stated and self.has_stated_functions else "any"
        return Promises(
            conflicts=conflicts,
            durable=self.clients.is_durable if durable is None else durable,
            replicas=tuple(node.name for node in self.nodes),
        )


def choose_store(
    roster: Roster,
    store: Store | None,
    nodes: Sequence[Node | str],
    connect: Connect | None,
    functions: Functions,
) -> StoreChoice:
    """Combine the arguments of `cluster.check_replication` with what the selected system states."""
    _validate(store, functions)
    given = {**(store[EVENTUAL] if store else {}), **functions}
    named = list(filter(None, [nodes] if isinstance(nodes, str | Node) else nodes))
    part = _selected_system(roster, named)
    clients = _clients_of(part, are_needed=not (connect and given)) if part else None
    if part and clients and _states_store(part, clients, has_own_functions=bool(given) and not connect):
        return _stated_choice(roster, part, clients, named, connect, given)
    try:
        choice = choose_clients(roster, EVENTUAL, store, named, connect, functions)
    except Unsupported as error:
        reason = _describe_other_checks(part, clients) if part and clients else error.reason
        raise Unsupported(reason, call=CALL) from None
    if missing := [f"{name}=" for name in FUNCTIONS if name not in choice.functions]:
        raise ValueError(
            f'{CALL}: pass {join_words(missing)}, or a store such as http_route("/keys/{{key}}")'
        )
    return StoreChoice(choice, nodes_of_store(roster, choice.nodes))


def _validate(store: object, functions: Functions) -> None:
    if store is not None and not (isinstance(store, Mapping) and EVENTUAL in store):
        raise ValueError(f'{CALL}: expected a store such as http_route("/keys/{{key}}"), got {store!r:.80}')
    for name, function in functions.items():
        if name not in (*FUNCTIONS, "setup") or not callable(function):
            expected = "the functions write=, delete= and read="
            raise ValueError(f"{CALL}: expected {expected}, got {name}={function!r}")


def _describe_other_checks(part: Part, clients: Clients) -> str:
    other_check = 'use cluster.check("set"), or ' if "set" in clients.store else ""
    return f"{part} has no ready-made store of keys; {other_check}pass write=, delete= and read="


def _selected_system(roster: Roster, named: Sequence[Node | str]) -> Part | None:
    """Return the one system that `nodes=` selects or, without it, that the cluster has."""
    keys = list(roster.systems)
    if not named and len(keys) > 1:
        reason = f"the cluster has the systems {', '.join(keys)}; choose one, as in nodes=[{keys[0]!r}]"
        raise Unsupported(reason, call=CALL)
    targets = roster.nodes_for_clients(named or keys)
    parts = {node.state.part for node in targets}
    return parts.pop() if len(parts) == 1 else None


def _clients_of(part: Part, *, are_needed: bool) -> Clients | None:
    try:
        return resolve_awaitable(part.system.clients())
    except Exception:
        if are_needed:
            raise
        return None  # The test has its own, perhaps because the system's library is missing.


def _states_store(part: Part, clients: Clients, *, has_own_functions: bool) -> bool:
    # An older subclass may have a field of that name.
    if not isinstance(clients.replicated, ReplicatedStore):
        return False
    return not (
        is_ready_made(part.system) and has_overridden_store(clients, has_own_functions=has_own_functions)
    )


def _stated_choice(
    roster: Roster,
    part: Part,
    clients: Clients,
    named: Sequence[Node | str],
    connect: Connect | None,
    given: Functions,
) -> StoreChoice:
    stated = clients.replicated
    assert stated is not None, "the caller has seen it"
    holds_data = stated.holds_data or part.serves_clients
    nodes = [node for node in roster.nodes_of(part) if holds_data(node.name)]
    writers = nodes if not named or part.key in named else list(map(roster.node, named))
    if helpers := [node.name for node in writers if node not in nodes]:
        expected = join_words([node.name for node in nodes], "or")
        raise ValueError(f"nodes: expected nodes that hold data, such as {expected}, got {helpers[0]!r}")

    # The test's own functions do not know which shard has a key, so they need the client that does.
    needs_usual_client = given and part.has_leader_per_key
    own_connect = clients.connect if needs_usual_client else stated.connect or clients.connect
    functions = given if given.keys() >= set(FUNCTIONS) else {**stated.functions, **given}
    # The test's setup may be a migration, for which a connection that is made for faults is too impatient.
    has_usual_setup = (
        "setup" in given and not connect and all(part.serves_clients(node.name) for node in writers)
    )
    return StoreChoice(
        ClientChoice(writers, connect or own_connect, functions, is_durable=stated.durable),
        nodes,
        stated,
        has_stated_functions=not connect and given.keys().isdisjoint(FUNCTIONS),
        setup_connect=clients.connect if has_usual_setup else None,
    )

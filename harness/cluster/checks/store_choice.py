"""Decides which nodes the clients of a check connect to, how they connect, and which functions they call.

`cluster.check` and `cluster.check_replication` both use `choose_store`. The first rule that applies wins:

| Rule | If                                                    | Functions                | Connection    |
| ---- | ----------------------------------------------------- | ------------------------ | ------------- |
| 1    | "eventual" on a system with a `ReplicatedStore`       | Its own, then the test's | That store's  |
| 2    | "eventual" on nodecore, without functions             | nodecore's               | The program's |
| 3    | No system with `Clients`, or functions and `connect=` | The test's               | The program's |
| 4    | A store, or functions for a model that `Clients` lack | The test's               | The system's  |
| 5    | The system's `Clients` have the model                 | Those, then the test's   | The system's  |

The model of a replication check is "eventual". `connect=` always replaces the connection. Where there are two
sets of functions, the test's replace those of the same name. If they replace all of `write`, `delete` and
`read` under rule 1, the store's `setup` is left out too. These calls are examples:

1. `check_replication("partition")` and `check("eventual", REDIS)` on `Redis`
2. `check_replication("partition")` on the default cluster
3. `check("register", http_route("/keys/{key}"))` on `Wsgi` nodes
4. `check("set", REDIS)` on `RedisSentinel`
5. `check("set")` on `RedisSentinel`

A *system* is a `DistributedSystem`, such as `Etcd`, whose nodes in a cluster are a `Part`. Its `Clients` have
a connection, functions for some models, and perhaps a `ReplicatedStore`. nodecore is the default program.
"""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any, NamedTuple

from cutheal.execution.coroutines import resolve_awaitable
from cutheal.harness.checkers.model_registry import EVENTUAL
from cutheal.harness.checkers.promises import Promises
from cutheal.harness.cluster.nodes.node import Node
from cutheal.harness.cluster.parts import ClusterParts
from cutheal.harness.cluster.roster import Roster
from cutheal.harness.cluster.systems.failover import several_systems
from cutheal.harness.plan.group import Part
from cutheal.harness.plan.replicas import guess_replicas
from cutheal.harness.programs.distributed import Clients, NotInstalled
from cutheal.harness.programs.node_plan import NodePlan
from cutheal.harness.programs.protocol import Unsupported
from cutheal.harness.programs.replicated_store import FUNCTIONS, ReplicatedStore
from cutheal.harness.workload.clients import FunctionClient, Functions, Store
from cutheal.output.excerpt import join_words

__tracebackhide__ = True  # errors point at the test's own line; --full-trace shows these frames too

Connect = Callable[[NodePlan], Any]

REPLICATION_CALL = "check_replication"


class StoreArguments(NamedTuple):
    """The arguments with which a test describes its store. `is_replication` selects the messages."""

    model: str
    store: Store | None
    nodes: Sequence[Node | str]
    connect: Connect | None
    functions: Functions
    replicas: Sequence[Node | str] = ()
    is_replication: bool = False

    @property
    def all_functions(self) -> Functions:
        """The functions of the test's store for the model, and its single functions on top."""
        return {**((self.store or {}).get(self.model) or {}), **self.functions}


@dataclass(frozen=True, slots=True)
class StoreChoice:
    """The store of one check, and the way to reach it.

    Args:
        nodes: The nodes that the clients send their operations to. Further nodes may replicate those.
        connect: Opens a connection to a node.
        functions: The function for each operation.
        is_log: Whether each read replays all data, as the system's `Clients` say.
        is_durable: Whether the data survives a kill, unless the test says otherwise.
        declared: What the system declares about its store. It is None unless rule 1 has applied.
        uses_declared_client: Whether the test has replaced neither the connection nor an operation of that.
        setup_connect: Opens the connection for `setup`, if that differs from the others.
        system_store: What the nodes' system declares about its store of keys, whichever rule has applied.
        named_replicas: The nodes that the test has named with `replicas=`.
    """

    nodes: list[Node]
    connect: Connect
    functions: Functions
    is_log: bool = False
    is_durable: bool = True
    declared: ReplicatedStore | None = None
    uses_declared_client: bool = False
    setup_connect: Connect | None = None
    system_store: ReplicatedStore | None = None
    named_replicas: tuple[str, ...] = ()

    @property
    def guaranteed(self) -> list[str]:
        """The promises that the system itself makes, and that no advice may weaken."""
        store = self.system_store
        holds = {
            "durable": store and store.durable,
            "conflicts": store and store.conflicts == "latest" and self.uses_declared_client,
        }
        return [promise for promise, is_made in holds.items() if is_made]

    @property
    def known_losses(self) -> Mapping[str, str]:
        """How the system's design or settings lose changes, for each event."""
        return self.system_store.known_losses if self.system_store else {}

    @property
    def routes_by_key(self) -> bool:
        """Whether the client of a sharded system rightly reads the keys of other shards on other nodes."""
        part = self.nodes[0].state.part
        return self.uses_declared_client and part is not None and part.has_leader_per_key

    def replicas(self, roster: Roster) -> list[Node]:
        """Return all nodes that hold the store's data at present."""
        if self.named_replicas:
            return [node for node in roster.nodes if _is_among(node, self.named_replicas, roster)]
        if self.declared and (part := self.nodes[0].state.part):
            return _data_nodes(roster, roster.present(part), self.declared)  # That node may have left.
        guess = guess_replicas(roster.plan, [node.name for node in self.nodes])
        if guess.is_uncertain:
            roster.replica_guess = f"replicas: {', '.join(guess.names)} (guessed; name them with replicas=)"
        return roster.nodes_named(guess.names)

    def takes_writes(self, added: Node, roster: Roster) -> bool:
        """Return whether a node that has been added is like one of those to which the clients connect."""
        return _is_among(added, [node.name for node in self.nodes], roster)

    def promises(self, roster: Roster, conflicts: str | None, durable: bool | None) -> Promises:
        """Return the promises of the store, with defaults for those that the test has left out."""
        # A system cannot vouch for the order in which another client's writes take effect.
        usual_conflicts = self.declared.conflicts if self.declared and self.uses_declared_client else "any"
        return Promises(
            conflicts=usual_conflicts if conflicts is None else conflicts,
            durable=self.is_durable if durable is None else durable,
            replicas=tuple(node.name for node in self.replicas(roster)),
        )

    def factory(
        self,
        cluster: ClusterParts,
        no_answer: Sequence[type[Exception]],
        client_type: type[FunctionClient] = FunctionClient,
    ) -> Callable[[Node], FunctionClient]:
        """Return a function that creates a client for a node."""
        errors = (*cluster.deployment.plan.no_answer, *no_answer)
        names_by_address: dict[str, str] = {}

        def make_client(node: Node) -> FunctionClient:
            for each in cluster.nodes:  # The earlier clients thus learn of a node that has been added, too.
                addresses = (each.address, each.plan.address, *each.plan.ports.values())
                names_by_address.update(dict.fromkeys(addresses, each.name))
            return client_type(
                self.functions,
                node.plan,
                self.connect,
                errors,
                short_timeouts=cluster.mode.takes_shortcuts,
                names_by_address=names_by_address,
            )

        return make_client


def _is_among(node: Node, names: Sequence[str], roster: Roster) -> bool:
    """Return whether a node has one of some names, or has been added like a node that has one."""
    models = {roster.plan.spec_of(name).like or name for name in names}
    return node.name in names or node.state.spec.like in models


def choose_store(roster: Roster, arguments: StoreArguments) -> StoreChoice:
    """Combine the test's arguments with what its nodes offer, by the table at the top of this module."""
    roster.replica_guess = None
    replicas = roster.with_systems_expanded(as_list(arguments.replicas))
    names = tuple(dict.fromkeys(roster.node(replica).name for replica in replicas))
    if not names:
        return _apply_rules(roster, arguments)
    if arguments.model != EVENTUAL:
        raise ValueError(f'cluster.check: replicas= needs the model "eventual", got {arguments.model!r}')
    choice = _apply_rules(roster, arguments._replace(nodes=arguments.nodes or arguments.replicas))
    if others := [node.name for node in choice.nodes if node.name not in names]:
        raise ValueError(f"nodes: expected some of the replicas {join_words(names)}, got {others[0]!r}")
    return replace(choice, named_replicas=names)


def _apply_rules(roster: Roster, arguments: StoreArguments) -> StoreChoice:
    model, connect, given = arguments.model, arguments.connect, arguments.all_functions
    named = _named_nodes(roster, arguments)
    targets = roster.nodes_for_clients(named or list(roster.systems)) or list(roster.nodes)
    part = _system_of(roster, targets, has_test_functions=bool(given))
    clients = _clients_of(part, arguments) if part else None
    program_connect = connect or roster.connect

    if model == EVENTUAL and part and clients and clients.replicated:  # Rule 1
        arguments = _with_clients_of_subclass(part, clients, arguments)
        return _declared_choice(roster, part, clients, named, arguments)

    own_store = roster.plan.group_of(targets[0].name).store
    if model == EVENTUAL and own_store and not given:  # Rule 2
        return StoreChoice(targets, program_connect, own_store.functions, is_durable=own_store.durable)

    if clients is None or (connect and given):  # Rule 3
        return StoreChoice(targets, program_connect, given)

    if arguments.store or (given and model not in clients.store):  # Rule 4
        return StoreChoice(targets, clients.connect, given, system_store=clients.replicated)

    if model in clients.store:  # Rule 5
        functions = {**clients.store[model], **given}
        return StoreChoice(
            targets,
            connect or clients.connect,
            functions,
            is_log=clients.is_log,
            system_store=clients.replicated,
        )

    if arguments.is_replication:
        other_check = 'use cluster.check("set"), or ' if "set" in clients.store else ""
        reason = f"{part} has no ready-made store of keys; {other_check}pass write=, delete= and read="
        raise Unsupported(reason, call=REPLICATION_CALL)
    reason = f"{part} has ready-made clients for {', '.join(clients.store)}; for others, pass functions"
    raise Unsupported(reason, call=f"cluster.check({model!r})")


def as_list(nodes: Sequence[Node | str] | Node | None) -> list[Node | str]:
    """Return `nodes=` or `replicas=` as a list, also if the test has passed a single one."""
    return list(filter(None, [nodes] if isinstance(nodes, str | Node) else nodes or ()))


def _named_nodes(roster: Roster, arguments: StoreArguments) -> list[Node | str]:
    """Return `nodes=` as a list. Raises Unsupported if it is needed to choose one of several systems."""
    named, keys = as_list(arguments.nodes), list(roster.systems)
    if named or len(keys) < 2:
        return named
    if arguments.is_replication:
        reason = f"the cluster has the systems {', '.join(keys)}; choose one, as in nodes=[{keys[0]!r}]"
        raise Unsupported(reason, call=REPLICATION_CALL)
    raise several_systems(keys, "check(...)")


def _system_of(roster: Roster, nodes: Sequence[Node], *, has_test_functions: bool) -> Part | None:
    """Return the one system to which some nodes belong, if there is one."""
    first, *others = {node.state.part for node in nodes}
    if first is None and not has_test_functions and nodes[0].state.spec.variant.election:
        # nodecore with Raft is a program, but also offers itself as a system, which has clients.
        return roster.plan.implied_part()
    return None if others else first


def _clients_of(part: Part, arguments: StoreArguments) -> Clients | None:
    """Return a system's clients. A test with a client of its own does not need their library."""
    has_own_client = arguments.connect and arguments.all_functions
    if has_own_client and arguments.model != EVENTUAL:
        return None
    try:
        return resolve_awaitable(part.system.clients())
    except NotInstalled:
        if has_own_client:
            return None
        raise


def _with_clients_of_subclass(part: Part, clients: Clients, arguments: StoreArguments) -> StoreArguments:
    """Return the arguments with the store and the connection that a subclass of a ready-made system has set.

    Such a subclass returns `replace(super().clients(), ...)`, and so inherits the `ReplicatedStore`. What it
    has replaced counts as if the test had passed it. Its connection is only for functions of its own or the
    test's, because the inherited ones may need another kind.
    """
    declared = clients.replicated
    if not (part.is_ready_made and declared and _is_built_in(declared.functions["read"])):
        return arguments
    if EVENTUAL in clients.store and not arguments.store:
        arguments = arguments._replace(store=clients.store)
    if arguments.all_functions and not arguments.connect and not _is_built_in(clients.connect):
        return arguments._replace(connect=clients.connect)
    return arguments


def _is_built_in(function: object) -> bool:
    return str(getattr(getattr(function, "func", function), "__module__", "")).startswith("cutheal.")


def _declared_choice(
    roster: Roster, part: Part, clients: Clients, named: Sequence[Node | str], arguments: StoreArguments
) -> StoreChoice:
    """Return the store that a system declares, with the test's own arguments on top."""
    declared, connect, given = clients.replicated, arguments.connect, arguments.all_functions
    assert declared is not None, "rule 1 applies only to a system that declares a store"
    data_nodes = _data_nodes(roster, part, declared)
    writers = data_nodes if not named or part.key in named else list(map(roster.node, named))
    if helpers := [node.name for node in writers if node not in data_nodes]:
        expected = join_words([node.name for node in data_nodes], "or")
        raise ValueError(f"nodes: expected nodes that hold data, such as {expected}, got {helpers[0]!r}")

    # The test's own functions do not know which shard has a key, so they need the client that does.
    needs_routing = given and part.has_leader_per_key
    usual_connect = clients.connect if needs_routing else declared.connect or clients.connect
    # The test's setup may be a migration, for which the store's connection has too short a timeout.
    needs_patience = "setup" in given and all(node.name in part.writers for node in writers)
    return StoreChoice(
        writers,
        connect or usual_connect,
        given if given.keys() >= set(FUNCTIONS) else {**declared.functions, **given},
        is_durable=declared.durable,
        declared=declared,
        system_store=declared,
        uses_declared_client=not connect and given.keys().isdisjoint(FUNCTIONS),
        setup_connect=clients.connect if needs_patience and not connect else None,
    )


def _data_nodes(roster: Roster, part: Part, declared: ReplicatedStore) -> list[Node]:
    """Return the nodes of a system without its helpers, such as sentinels and routers."""
    holds_data = declared.holds_data or part.writers.__contains__
    return [node for node in roster.nodes_of(part) if holds_data(node.name)]

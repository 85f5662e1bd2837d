"""Validates the arguments of `cluster.check_replication`, and runs the check with its clients and history."""

from collections.abc import Iterator, Mapping, Sequence
from contextlib import closing, contextmanager, suppress
from dataclasses import dataclass, replace
from functools import partial
from typing import cast

from cutheal.harness.checkers.history.live import LiveHistory
from cutheal.harness.checkers.model_registry import EVENTUAL
from cutheal.harness.cluster.check_log import Checks
from cutheal.harness.cluster.checks.recording import Recording
from cutheal.harness.cluster.checks.replicas import Replicas, poll_until, why_not_whole
from cutheal.harness.cluster.checks.store_choice import (
    Connect,
    StoreArguments,
    StoreChoice,
    as_list,
    choose_store,
)
from cutheal.harness.cluster.crash_points.node_restarts import require_own_disks
from cutheal.harness.cluster.crash_points.selection import WHOLE, PointSelection
from cutheal.harness.cluster.nodes.host_sockets import outside_hosts
from cutheal.harness.cluster.nodes.node import Node
from cutheal.harness.cluster.parts import ClusterParts
from cutheal.harness.cluster.progress import Progress
from cutheal.harness.cluster.replication.clients.large_values import LargeValueClient
from cutheal.harness.cluster.replication.clients.store_client import StoreClient
from cutheal.harness.cluster.replication.judging.check import Check
from cutheal.harness.cluster.replication.judging.failure import explain_broken_node
from cutheal.harness.cluster.replication.judging.wipes import expecting_refusal
from cutheal.harness.cluster.replication.preflight import set_up
from cutheal.harness.cluster.replication.results import CannotGoOn, ReplicationResult, ResultBuilder
from cutheal.harness.cluster.replication.rounds.own_scenario import OwnScenario
from cutheal.harness.cluster.replication.rules.contents import Contents
from cutheal.harness.cluster.replication.rules.keys import Keys
from cutheal.harness.cluster.replication.rules.stories import LAST_DELETE
from cutheal.harness.cluster.replication.scenarios import BY_NAME, Scenario, scenario_of
from cutheal.harness.cluster.replication.selection import Selection, selected_names
from cutheal.harness.cluster.replication.staging.stage import BACKLOG_KEYS, Stage
from cutheal.harness.cluster.replication.staging.store_members import StoreMembers
from cutheal.harness.cluster.replication.steps import run_check
from cutheal.harness.cluster.replication.store.checked_store import CALL, CheckedStore
from cutheal.harness.cluster.replication.timing import Timing
from cutheal.harness.cluster.systems.failover import ELECTION_WITHIN_S
from cutheal.harness.cluster.waiting.waits import NodeDied
from cutheal.harness.plan.growth import why_fixed
from cutheal.harness.programs.protocol import Capability, Capable, Unsupported, require
from cutheal.harness.programs.replicated_store import FUNCTIONS
from cutheal.harness.workload.clients import FunctionClient, Functions, Store
from cutheal.outcomes.verdicts import Case
from cutheal.output.excerpt import join_words

__tracebackhide__ = True  # errors point at the test's own line; --full-trace shows these frames too

MIN_NODES = 3

FOR_NODE_S = 3.0
WITHIN_NODE_S = 30.0
"""The defaults of `for_s` and `within_s`, in seconds on the nodes' own clocks."""


@dataclass(frozen=True, slots=True)
class ReplicationPlan:
    """The arguments of `cluster.check_replication`. Only the benchmark changes the size of the backlog."""

    scenario: str | OwnScenario
    store: Store | None
    functions: Functions
    conflicts: str | None = None
    durable: bool | None = None
    nodes: Sequence[Node | str] = ()
    for_s: float | None = None
    within_s: float | None = None
    connect: Connect | None = None
    no_answer: Sequence[type[Exception]] = ()
    stories: Selection | None = None
    refills: bool | None = None
    budget_real_s: float | None = None
    part: tuple[int, int] = WHOLE
    replicas: Sequence[Node | str] = ()
    backlog_keys: int = BACKLOG_KEYS

    @property
    def name(self) -> str:
        """The name of the scenario or of the function."""
        function = getattr(self.scenario, "func", self.scenario)  # It may be a `partial`.
        return function if isinstance(function, str) else getattr(function, "__name__", "function")


def check_replication(parts: ClusterParts, plan: ReplicationPlan) -> ReplicationResult:
    """Run a check. `Cluster.check_replication` documents what it promises and raises."""
    parts.deployment.require(CALL)
    scenario = _scenario_of(plan.scenario)
    if not isinstance(plan.refills, bool | None):
        raise ValueError(f"refills: expected True or False, got {plan.refills!r}")  # noqa: TRY004 - as for durable=
    verdict = ResultBuilder(plan.name)
    choice = _choose_store(parts, plan)
    with outside_hosts(), _open(parts, plan, scenario, choice, verdict) as stage:
        if reason := _why_not_applicable(stage, scenario, plan.scenario):
            verdict.observe(Case.NOT_APPLICABLE, reason)
        else:
            _run(stage, scenario)
        # These may also be why the scenario is not applicable, and say how to change that.
        left_out = choice.declared.left_out if choice.declared else ()
        parts.observations.add(Case.DETAIL, *(f"not tested: {text}" for text in left_out))
    return verdict.result


def _scenario_of(given: object) -> Scenario:
    if callable(given):
        return scenario_of(given)
    if given not in tuple(BY_NAME):
        expected = f"a function, or one of {', '.join(BY_NAME)}"
        raise ValueError(f"{CALL}: unknown scenario {given!r}; expected {expected}")
    return BY_NAME[str(given)]


def _run(stage: Stage, scenario: Scenario) -> None:
    """Set up the store, and take it through a scenario that applies to it."""
    store = stage.store
    if scenario.records_disks or (scenario.fails_disks and stage.is_durable):
        require_own_disks(store.parts, f"{CALL}({stage.verdict.result.scenario!r})")
    if setup := store.choice.functions.get("setup"):
        set_up(stage.check, setup, store.choice.setup_connect)
    try:
        with suppress(CannotGoOn), expecting_refusal(store, stage.course, stage.verdict):
            run_check(stage, scenario)
    except NodeDied as error:
        explain_broken_node(stage.check, error)
        raise


def _choose_store(parts: ClusterParts, plan: ReplicationPlan) -> StoreChoice:
    """Return the store of a check. Raises ValueError unless it can be written, deleted from and read."""
    example = 'a store such as http_route("/keys/{key}")'
    store: object = plan.store  # An untyped test may pass anything.
    if store is not None and not (isinstance(store, Mapping) and EVENTUAL in store):
        raise ValueError(f"{CALL}: expected {example}, got {store!r:.80}")
    for name, function in plan.functions.items():
        if name not in (*FUNCTIONS, "setup") or not callable(function):
            expected = "the functions write=, delete= and read="
            raise ValueError(f"{CALL}: expected {expected}, got {name}={function!r}")
    arguments = StoreArguments(
        EVENTUAL, plan.store, plan.nodes, plan.connect, plan.functions, plan.replicas, is_replication=True
    )
    choice = choose_store(parts.deployment, arguments)
    if missing := [f"{name}=" for name in FUNCTIONS if name not in choice.functions]:
        raise ValueError(f"{CALL}: pass {join_words(missing)}, or {example}")
    return choice


def _why_not_applicable(stage: Stage, scenario: Scenario, name: object) -> str | None:
    """Return why the store's design or the test's arguments rule a scenario out, if they do."""
    store, declared = stage.store, stage.store.choice.declared
    if declared and isinstance(name, str) and name in declared.ruled_out:
        return declared.ruled_out[name]
    if scenario.wipes and store.refills is False:
        return "a node cannot return without its data, as refills=False states"
    if scenario.records_disks and not stage.is_durable:
        return "the store is not durable, so it promises nothing after a crash of all nodes"
    if scenario.needs_successor and len(store.writers) == 1:
        return f"{store.writers[0]} can have no successor, because no other node takes writes"
    if not stage.keys.select((*scenario.stories, LAST_DELETE)):
        return "stories= selects no story that this scenario plays under the store's promises"
    return stage.leadership.why_no_failover() if scenario.needs_successor else _why_fixed(store, scenario)


def _why_fixed(store: CheckedStore, scenario: Scenario) -> str | None:
    """Return why a store cannot change its members, if a scenario needs that."""
    reasons = (why_fixed(store.parts.deployment.plan, name) for name in store.names)
    return next(filter(None, reasons), None) if scenario.changes_members else None


@contextmanager
def _open(
    parts: ClusterParts,
    plan: ReplicationPlan,
    scenario: Scenario,
    choice: StoreChoice,
    verdict: ResultBuilder,
) -> Iterator[Stage]:
    """Create the history and the clients for a block, and pass the verdict to the summary however it ends."""
    points = PointSelection(plan.budget_real_s, plan.part)
    store = _describe_store(parts, plan, scenario, choice)
    selected = selected_names(plan.stories, store.promises.conflicts)
    timing = Timing(
        usual_for_real_s=_real_s(parts, "for_s", plan.for_s, FOR_NODE_S),
        within_real_s=_real_s(parts, "within_s", plan.within_s, WITHIN_NODE_S),
        election_real_s=_real_s(parts, "within_s", plan.within_s, ELECTION_WITHIN_S),
        speed=parts.deployment.speed,
        time_scale=parts.time_scale,
        poll_until=partial(poll_until, parts),
        progress=Progress(plan.name, store.nodes[0].state.on_progress),
    )
    _require_fit(parts, plan.name, scenario, store.nodes)

    parts.keys.replication_checks += 1
    keys = Keys(parts.keys.replication_checks, selected)
    recording = Recording(parts, EVENTUAL, store.promises, writer_type=LiveHistory)
    client_type = LargeValueClient if scenario.has_large_data else FunctionClient
    client_for = choice.factory(parts, plan.no_answer, client_type)
    replicas = Replicas(store.nodes, client_for, recording.writer, in_parallel=_are_our_own(plan, store))
    client = StoreClient(replicas, cast("LiveHistory", recording.writer), keys, timing)
    check = Check(store, timing, client, verdict, Contents(keys))
    members = StoreMembers(check, recording)
    parts.members.watchers.append(members)
    has_raised = True
    try:
        with recording, closing(replicas):
            yield Stage(check, members, points, plan.backlog_keys)
        has_raised = False
    except AssertionError as error:
        # A wait for a node, or a function of the test, names no problem.
        verdict.failure = verdict.failure or str(error).partition("\n")[0]
        raise
    finally:
        parts.members.watchers.remove(members)
        verdict.result.keys = len(keys.stories)
        parts.observations.extend(verdict.conclude(has_raised=has_raised))
        parts.result_rows.append(verdict.row)
        if verdict.result.verdict != "not applicable":
            parts.features[Checks].latest_began = timing.began


def _describe_store(
    parts: ClusterParts, plan: ReplicationPlan, scenario: Scenario, choice: StoreChoice
) -> CheckedStore:
    promises = choice.promises(parts.deployment, plan.conflicts, plan.durable)
    if scenario.skews and promises.conflicts == "latest":
        promises = replace(promises, conflicts="any")  # With a wrong clock, no store knows which is later.
    return CheckedStore(
        parts=parts,
        choice=choice,
        nodes=choice.replicas(parts.deployment),
        writers=list(dict.fromkeys(node.name for node in choice.nodes)),
        promises=promises,
        # A system states with `ruled_out` which wipes it does not allow.
        refills=True if choice.declared and plan.refills is None else plan.refills,
        arguments=_describe_arguments(plan),
    )


def _require_fit(parts: ClusterParts, name: str, scenario: Scenario, nodes: Sequence[Node]) -> None:
    """Raise Unsupported unless the nodes of a store can go through a scenario."""
    if len(nodes) < MIN_NODES:
        part = nodes[0].state.part
        raise Unsupported(
            f"the scenarios need {MIN_NODES} nodes or more, and the store has {len(nodes)}; "
            f"create {type(part.system).__name__ if part else 'the cluster'} with nodes={MIN_NODES}",
            call=CALL,
        )
    for capability in scenario.needs:
        is_of_cluster = capability is Capability.DIAL_MAP
        programs: list[Capable] = (
            [parts.deployment.plan] if is_of_cluster else [node.program for node in nodes]
        )
        for program in programs:
            require(program, capability, f"{CALL}({name!r})")
    if obstacle := why_not_whole(parts, nodes):
        raise Unsupported(f"{obstacle}; call cluster.restore() first", call=CALL)


def _are_our_own(plan: ReplicationPlan, store: CheckedStore) -> bool:
    """Return whether no code of the test takes part in a call, so that calls cannot share any state."""

    def is_ours(value: object) -> bool:
        return str(getattr(getattr(value, "func", value), "__module__", "")).startswith("cutheal.harness.")

    connects = [getattr(node.program.connect, "function", node.program.connect) for node in store.nodes]
    return plan.connect is None and all(map(is_ours, [*store.choice.functions.values(), *connects]))


def _describe_arguments(plan: ReplicationPlan) -> list[str]:
    """Return the scenario, and the arguments that are plain values and that differ from their defaults."""

    def names(nodes: Sequence[Node | str] | Node) -> list[str] | None:
        return [node.name if isinstance(node, Node) else node for node in as_list(nodes)] or None

    values = {
        "conflicts": plan.conflicts,
        "durable": plan.durable,
        "refills": plan.refills,
        "nodes": names(plan.nodes),
        "replicas": names(plan.replicas),
        "for_s": plan.for_s,
        "within_s": plan.within_s,
        "budget_real_s": plan.budget_real_s,
        "part": None if plan.part == WHOLE else plan.part,
    }
    keywords = [f"{name}={value!r}".replace("'", '"') for name, value in values.items() if value is not None]
    return [f'"{plan.name}"' if isinstance(plan.scenario, str) else plan.name, "...", *keywords]


def _real_s(parts: ClusterParts, name: str, scaled_s: float | None, default_node_s: float) -> float:
    """Convert the argument of a name to wall-clock seconds, or else its default on the nodes' clocks."""
    if scaled_s is None:
        return default_node_s / parts.deployment.speed
    parts.deployment.timeouts.real_s(scaled_s, name)  # This rejects anything but a duration.
    if not scaled_s:
        raise ValueError(f"{name}: expected more than 0 seconds, got {scaled_s}")
    return scaled_s * parts.time_scale

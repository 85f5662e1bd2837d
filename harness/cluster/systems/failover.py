"""Implements `cluster.fail_over()` with the faults and waits that a test could use itself."""

from collections.abc import Callable, Sequence
from contextlib import nullcontext
from enum import StrEnum
from math import inf

from cutheal.execution.clock import monotonic
from cutheal.harness.cluster.check_log import Histories
from cutheal.harness.cluster.cut_scope import CutScope
from cutheal.harness.cluster.leaders.leader_finder import AmbiguousLeader
from cutheal.harness.cluster.nodes.node import Node
from cutheal.harness.cluster.nodes.startup import boot_timeout_s
from cutheal.harness.cluster.parts import ClusterParts
from cutheal.harness.cluster.systems.client_traffic import ClientTraffic
from cutheal.harness.cluster.systems.failover_audit import FailoverAudit, Failovers, PastFailover
from cutheal.harness.cluster.systems.formation import Formation, NotYet
from cutheal.harness.cluster.waiting.waits import ConditionNotMet
from cutheal.harness.faults.active import ActiveFault
from cutheal.harness.faults.catalog import SwitchOver
from cutheal.harness.faults.cause import maintenance
from cutheal.harness.faults.cut import Cut
from cutheal.harness.faults.facts import FaultFacts, FaultKind
from cutheal.harness.plan.cluster_plan import ClusterPlan
from cutheal.harness.plan.group import Part
from cutheal.harness.programs.protocol import Unsupported

__tracebackhide__ = True  # errors point at the test's own line; --full-trace shows these frames too

CALL = "cluster.fail_over()"

ELECTION_WITHIN_S = 120.0
"""By default, a failover gets these scaled seconds for its timers, and as long as a start for its work."""

HANDOVER_RETRY_REAL_S = 10.0
"""A handover can time out, or the old leader can win the election. It is then asked for again."""

LEADER_WITHIN_REAL_S = 15.0
"""Without an election, a queue that has just been created or a leader that is starting gets this long."""


class FailoverKind(StrEnum):
    """The ways in which a leader is removed, as `by=` names them."""

    KILL = "kill"
    PARTITION = "partition"
    SILENCE = "silence"
    SWITCHOVER = "switchover"


class Failover:
    """One failover, of the system or group that a target selects.

    Raises:
        ValueError: `by` is unknown, or the target is a node although there is a leader.
        Unsupported: There is no single leader to remove, or no node that could succeed it.
    """

    def __init__(
        self,
        cluster: ClusterParts,
        target: Node | str | None,
        by: str,
        key: str | None,
        within_s: float | None,
    ) -> None:
        if by not in tuple(FailoverKind):
            raise ValueError(f"by: expected one of {', '.join(FailoverKind)}, got {by!r}")
        self._cluster, self._roster, self._waits = cluster, cluster.deployment, cluster.waits
        self._by, self._key = FailoverKind(by), key
        self._within_s = step_timeout_s(cluster) if within_s is None else within_s
        is_system = target is None or (isinstance(target, str) and target in self._roster.systems)
        self._named = None if target is None or is_system else self._roster.node(target)
        self._leader: Node | None = None
        self._group = self._candidates(target)
        part = self._group[0].state.part
        self._formation = Formation(self._roster, cluster.leaders, part) if part else None
        self._primary = self._roster.primaries.get(part.key) if part else None
        self.removed_at = inf
        """By this CLOCK_MONOTONIC time, `replace` had removed the node."""

    def run(self) -> Node:
        """Remove the leader, and return its successor once that accepts writes."""
        old = self.prepare()
        audit = self._begin_audit(old)
        began = monotonic()
        new = self.replace(old, audit.on_return if audit else lambda: None)
        if audit:
            audit.on_successor()
        self._cluster.features[Failovers].past.append(
            PastFailover(
                old=old.name,
                new=new.name,
                began=began,
                ended=monotonic(),
                audit=audit,
                is_counted=bool(audit),
            )
        )
        return new

    def prepare(self) -> Node:
        """Return the node to remove, once it can be. Raises Unsupported if no other could take over."""
        return self._prepare(self._formation) if self._formation else self._find_old()

    def replace(
        self,
        old: Node,
        on_return: Callable[[], None] = lambda: None,
        on_removal: Callable[[], None] = lambda: None,
    ) -> Node:
        """Remove a node, and return the leader of the others. The callbacks concern the old node."""
        with self._primary.held() if self._primary else nullcontext():
            self._remove(old, on_return)
            self.removed_at = monotonic()
            on_removal()
            return self.await_successor(old)

    def await_successor(self, old: Node) -> Node:
        """Return the leader of the other nodes, once it accepts writes in place of one that is removed."""
        new = self._wait_for_successor(old)
        self._cluster.leaders.note_failover(old, new, self._key)
        if self._by is FailoverKind.SWITCHOVER:
            self._rejoin(old)
        if self._primary:
            self._primary.aim(self._primary.find_leader(new.name) or new.name)
        return new

    def _begin_audit(self, old: Node) -> FailoverAudit | None:
        traffic = ClientTraffic(self._roster, self._formation.part) if self._formation else None
        return (
            FailoverAudit(traffic, old.name, self._cluster.features[Histories].was_recording)
            if traffic and traffic.is_known
            else None
        )

    def _remove(self, old: Node, on_return: Callable[[], None]) -> None:
        match self._by:
            case FailoverKind.KILL:
                old.kill()
            case FailoverKind.SILENCE:
                old.injector.silence()
            case FailoverKind.PARTITION:
                cut = self._cluster.faults.isolate(old, Cut.BLACKHOLE, CutScope(None, None, None, None))
                cut.is_exempt = True  # A successor shows its effect, and the audit looks at the clients.
                cut.watchers.append(lambda _: on_return())
            case FailoverKind.SWITCHOVER:
                on_return()  # Clients may rightly go on using it as a replica.
                self._step_down(old)
        old.watchers.append(lambda _: on_return())

    def _step_down(self, old: Node) -> None:
        """The stop and the start that may be needed are part of one fault, which a schedule can repeat."""
        formation = self._formation
        value = SwitchOver(target=(formation.part.key or None) if formation else None)
        fault = ActiveFault(f"switchover from {old.name}", value=value)
        fault.facts = FaultFacts(FaultKind.OTHER, nodes=(old.name,))
        self._cluster.faults.record(fault)
        try:
            has_handed_over = (
                formation
                and old is self._leader
                and self._waits.repeat_step(
                    f"{old.name} to hand over", lambda: formation.hand_over(old, self._key), self._within_s
                )
            )
            if not has_handed_over:
                with maintenance():
                    old.injector.shut_down()
        finally:
            fault.record_end()

    def _rejoin(self, old: Node) -> None:
        if not old.is_running:
            old.injector.start_again()
            self._waits.wait_back(old, self._within_s)
        if self._formation and self._cluster.leaders.is_undisturbed(self._formation.nodes):
            self._waits.wait_formed(self._formation.part, self._within_s)

    def _prepare(self, formation: Formation) -> Node:
        """Return the node to remove, once the replicas that it can reach have all earlier writes."""
        can_form = self._cluster.leaders.is_undisturbed(formation.nodes)
        if can_form:
            self._waits.wait_formed(formation.part, self._within_s)
        if can_form and self._key is not None:
            self._require_leader_soon(f"no node of {formation.part} leads {self._key!r}; create it first")
        elif not can_form and formation.part.needs_operator:
            self._require_leader_soon(
                f"{formation.part} has lost its leader already; restart or heal that first"
            )
        old = self._find_old()
        problem = self._waits.repeat_step(
            f"{formation.part} to respond", lambda: formation.failover_problem(old, self._key), self._within_s
        )
        if problem:
            raise Unsupported(problem, call=CALL)
        self.wait_for_replicas(formation, old)  # Even a replica that counts as in sync can be behind.
        return old

    def _require_leader_soon(self, reason: str) -> None:
        """Do not wait for the whole deadline where no election is to be expected."""
        if self._named:
            return
        within_s = min(self._within_s, LEADER_WITHIN_REAL_S / self._cluster.time_scale)
        try:
            self._waits.wait_leader(within_s=within_s, among=self._group, key=self._key)
        except ConditionNotMet as error:
            raise ConditionNotMet(f"{CALL}: {reason}") from error

    def wait_for_replicas(self, formation: Formation, leader: Node) -> None:
        """Wait until the replicas have all that a leader has now."""
        goal: int | None = None

        def require_caught_up() -> None:
            nonlocal goal
            positions = formation.log_positions(leader, self._key)
            if goal is None:  # It is read only once, because busy clients keep a slow replica behind.
                goal = positions.get(leader, 0)
            for node, position in positions.items():
                if position < goal:
                    raise NotYet(f"{node.name} is at position {position} of {goal}")

        self._waits.repeat_step(
            f"the replicas of {leader.name} to catch up", require_caught_up, self._within_s
        )

    def _find_old(self) -> Node:
        """Return the node to remove. Raises Unsupported if it is the last one."""
        if sum(node.is_running or node is self._named for node in self._group) < 2:
            remedy = "use more nodes" if len(self._group) == 1 else "restart one, or call cluster.restore()"
            raise Unsupported(f"no other node is running that could take over; {remedy}", call=CALL)
        if self._named:
            return self._named
        self._leader = self._find_leader()
        return self._leader

    def _candidates(self, target: Node | str | None) -> list[Node]:
        """Return the nodes that can lead or, where none does, that accept writes."""
        if self._named:
            part = self._named.state.part
            if part is None or part.voters:
                raise ValueError(
                    f"{CALL} finds the leader itself; to stop {self._named.name}, use its kill()"
                )
            return self._roster.nodes_of(part)
        if target is None and len(self._roster.systems) > 1:
            raise several_systems(list(self._roster.systems), "fail_over()")
        parts = [part for key, part in self._roster.systems.items() if target in (None, key)]
        names = list(parts[0].members) if parts else self._waits.names_of(None)
        self._cluster.leaders.require(CALL, names)
        groups = self._cluster.leaders.candidates(names)
        if len(groups) > 1:
            raise AmbiguousLeader(groups)
        return [self._roster.node(name) for name in groups[0]]

    def _find_leader(self) -> Node:
        """Return the leader, and fix the key, because the default one may change along with it."""
        # A leader that an earlier failover has cut off may still claim to lead.
        group = self._cluster.leaders.connected(self._group)
        self._waits.wait_leader(within_s=self._within_s, among=group, key=self._key)
        self._key = self._cluster.leaders.key_or_default([node.name for node in group], self._key)
        return self._waits.wait_leader(within_s=self._within_s, among=group, key=self._key)

    def _wait_for_successor(self, old: Node) -> Node:
        formation = self._formation
        if formation is None:
            others = [node for node in self._group if node is not old]
            return self._waits.wait_leader(within_s=self._within_s, among=others, key=self._key)
        is_handover = self._by is FailoverKind.SWITCHOVER and old.is_running
        if not is_handover:
            name = f"{formation.part} to replace {old.name}"
            self._waits.repeat_step(name, lambda: formation.promote(old), self._within_s)
        asked_at = monotonic()

        def require_writer() -> Node:
            nonlocal asked_at
            if is_handover and monotonic() > asked_at + HANDOVER_RETRY_REAL_S:
                asked_at = monotonic()
                formation.hand_over(old, self._key)
            return formation.writer(formation.survivors(old), self._key)

        return self._waits.repeat_step(
            f"a successor of {old.name} to accept writes",
            require_writer,
            self._within_s,
        )


def step_timeout_s(cluster: ClusterParts) -> float:
    """Return the scaled seconds that each step of a failover or a drill gets by default."""
    return ELECTION_WITHIN_S + boot_timeout_s(cluster.deployment.plan, cluster.time_scale)


def only_system(plan: ClusterPlan, member: str, remedy: str = "use node.address instead") -> Part:
    """Return the system that a member of `Cluster` means. Raises Unsupported unless there is just one."""
    if len(plan.parts) > 1:
        raise several_systems(list(plan.parts), member)
    if part := next(iter(plan.parts.values()), None) or plan.implied_part():
        return part
    reason = f"only a system such as those in cutheal.systems has this; {remedy}"
    raise Unsupported(reason, call=f"cluster.{member}")


def several_systems(keys: Sequence[str], member: str) -> Unsupported:
    """Return the error for a member of `Cluster` that could mean any of these systems."""
    return Unsupported(
        f"the cluster has the systems {', '.join(keys)}; choose one, as in cluster[{keys[0]!r}].{member}",
        call=f"cluster.{member}",
    )

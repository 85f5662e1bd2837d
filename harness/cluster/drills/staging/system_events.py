"""Stages the five events of a system with failovers, clean stops and starts."""

from collections.abc import Callable
from dataclasses import replace
from math import inf

from cutheal.execution.clock import monotonic
from cutheal.execution.coroutines import resolve_awaitable
from cutheal.harness.cluster.drills.application import Application
from cutheal.harness.cluster.drills.staging import hard_moments
from cutheal.harness.cluster.drills.staging.usage import Usage
from cutheal.harness.cluster.drills.verdict.observations import Hold, Period, Staged
from cutheal.harness.cluster.nodes.node import Node
from cutheal.harness.cluster.parts import ClusterParts
from cutheal.harness.cluster.systems.client_traffic import ClientTraffic
from cutheal.harness.cluster.systems.failover import Failover, FailoverKind, step_timeout_s
from cutheal.harness.cluster.systems.formation import Formation
from cutheal.harness.cluster.systems.restoration import restore_system, start_all, wait_all_back
from cutheal.harness.plan.group import Part
from cutheal.outcomes.verdicts import Case, Observation

OUTAGE_REAL_S = 2.0

NAME_CACHE_S = 5.0
"""Go reads /etc/hosts only this often, although it would see a change in DNS at once."""

MISSED_REPLICA = (
    "The drill can therefore miss a client that reconnects to a replica and stays there. "
    "Make that client retry sooner, or stop it if the operation does not need it."
)


def outage_s(parts: ClusterParts, for_s: float | None) -> float:
    """Return the length of an outage in scaled seconds."""
    return for_s or OUTAGE_REAL_S / parts.time_scale


class Stage:
    """The system of one drill."""

    def __init__(self, parts: ClusterParts, system: Part, application: Application) -> None:
        self.traffic = ClientTraffic(parts.deployment, system)
        self.key: str | None = None
        """The key whose leader is meant, if each has its own. The first calls may have to create it."""
        self.usage = Usage((), is_by_primary_address=True)
        self._parts, self._system, self._waits, self._application = parts, system, parts.waits, application
        self._formation = Formation(parts.deployment, parts.leaders, system)
        self._primary = parts.deployment.primaries.get(system.key)
        self._within_s = step_timeout_s(parts)

    def target(self) -> Node:
        """Return the leader or, if the application writes through another node, that one."""
        leader = self._wait_for_writes()
        used = [node for node in self._formation.nodes if node.name in self.usage.nodes]
        return used[0] if self._system.any_node_takes_writes and used and leader not in used else leader

    def run(self, event: str, target: Node, for_s: float | None = None) -> Staged:
        """Stage an event, and return when it is over and the system takes writes again."""
        if event == "outage":
            return self._outage(target, for_s)
        if event == "rolling_restart":
            return self._rolling_restart(target)
        return self._fail_over(FailoverKind(event), target)

    def _fail_over(self, by: FailoverKind, target: Node) -> Staged:
        failover, leader = self._prepare(by, target)
        old = target if self._system.any_node_takes_writes else leader
        self._aim()
        with self._application.without_readings():
            if by is FailoverKind.SWITCHOVER:
                return self._switch_over(failover, old)
            return self._crash(failover, by, old)

    def _crash(self, failover: Failover, by: FailoverKind, old: Node) -> Staged:
        began, is_silence = monotonic(), by is FailoverKind.SILENCE
        hold = self._hold_writes(failover, old) if is_silence or self._application.ledger else None
        new = failover.replace(old, on_removal=(lambda: None) if is_silence else self.traffic.reset_half_open)
        ended, away = self._wait_for_address(), None
        if self._primary and self.usage.is_only_by_primary_address and self._system.needs_operator:
            away = Period(failover.removed_at, self._primary.moved_at)
        return Staged(
            event=by.value,
            description=f"{new.name} took over from the {'silent' if is_silence else 'killed'} {old.name}",
            began=began,
            ended=ended,
            down=Period(began, ended),
            away=away,
            old=old.name,
            new=new.name,
            hold=hold and hold._replace(removed_at=failover.removed_at),
        )

    def _hold_writes(self, failover: Failover, leader: Node) -> Hold | None:
        """Make the leader apply and replicate the next writes without responding, if the server can.

        A client that repeats such a write duplicates it. And no acknowledged write is left to lose.
        """
        name, began = f"{leader.name} to hold writes", monotonic()
        held = self._waits.repeat_step(name, lambda: self._formation.hold_writes(leader), self._within_s)
        if not held:
            return None
        held_since = monotonic()
        waiting_since = hard_moments.wait_for_held_calls(
            self._application, self.traffic, leader.name, self.usage
        )
        has_held_work = hard_moments.has_held_work(self._application, self.traffic, leader.name, began)
        if callable(held):
            self.traffic.lose_replies(leader.name)
            resolve_awaitable(held())
        # A write that escapes the hold, as with synchronous_commit=off, may not even be in the log yet.
        replicated_at = monotonic() if waiting_since else began
        if callable(held) or self._application.ledger:
            failover.wait_for_replicas(self._formation, leader)
        return Hold(waiting_since, has_held_work, replicated_at, inf, held_since)

    def _switch_over(self, failover: Failover, old: Node) -> Staged:
        began, missing = monotonic(), set[str]()
        if self._primary and self._primary.delay_real_s and not self._system.any_node_takes_writes:
            with self._primary.pinned():
                new = failover.replace(old)
                missing = hard_moments.wait_for_visits(self._application, self.traffic, old.name, self.usage)
        else:
            new = failover.replace(old)
        ended = self._wait_for_address()
        return Staged(
            event="switchover",
            description=f"a switchover from {old.name} to {new.name}",
            began=began,
            ended=ended,
            down=Period(began, ended),
            old=old.name,
            new=new.name,
            doubts=tuple(
                Observation(
                    Case.MISSED_ROUND,
                    f"No request came from {client} while the primary address still led to {old.name}, "
                    f"which had become a replica. {MISSED_REPLICA}",
                )
                for client in sorted(missing)
            ),
        )

    def _prepare(self, by: FailoverKind, target: Node) -> tuple[Failover, Node]:
        failover = Failover(
            self._parts, self._system.key if self._system.voters else target, by, self.key, None
        )
        return failover, failover.prepare()

    def _aim(self) -> None:
        if self._application.ledger:
            self._application.wait_for_mid_work()

    def _rolling_restart(self, target: Node) -> Staged:
        self._prepare(FailoverKind.SWITCHOVER, target)  # This refuses a system that cannot do without a node.
        began = monotonic()
        for node in self._formation.nodes:
            if node is not target:
                node.injector.shut_down()
                restore_system(self._parts, self._system)
        switchover = self._fail_over(FailoverKind.SWITCHOVER, target)
        if self.usage.is_from_host and self._primary:
            self._waits.run_for(NAME_CACHE_S)  # Otherwise its clients would return to it as a replica.
        target.injector.shut_down()
        new, ended = self._start_again(restore_system)
        return replace(
            switchover,
            event="rolling_restart",
            description="a rolling restart",
            began=began,
            new=new.name,
            ended=ended,
        )

    def _outage(self, target: Node, for_s: float | None) -> Staged:
        self._aim()
        began = monotonic()
        # The leader goes first, so that the replicas get its last writes, whichever of them leads afterwards.
        for node in sorted(self._formation.nodes, key=lambda node: node is not target):
            node.injector.shut_down()
        stopped_at = monotonic()
        self._application.request_calls(1)
        self._waits.run_for(outage_s(self._parts, for_s))
        away = Period(stopped_at, monotonic())
        new, ended = self._start_again(wait_all_back)
        return Staged(
            event="outage",
            description=f"an outage of {self._system}",
            began=began,
            ended=ended,
            down=Period(began, ended),
            away=away,
            old=target.name,
            new=new.name,
            data_loss=self._system.system.outage_loss,
        )

    def _start_again(self, wait_for_all: Callable[[ClusterParts, Part], None]) -> tuple[Node, float]:
        """Start the stopped nodes. Return the leader, and since when the application has been able to work.

        A slow replica must not extend the limit of an application that needs only the leader. Where any node
        takes writes, a client may choose the last one to return, and a node that joins may block its peers.
        """
        start_all(self._parts, self._system)
        writable_since: dict[Node, float] = {}
        if len(self.usage.nodes) == 1 and not self._system.any_node_takes_writes:
            first = self._wait_for_writes()
            writable_since[first] = self._wait_for_address()
        wait_for_all(self._parts, self._system)
        leader = self._wait_for_writes()
        return leader, writable_since.get(leader) or self._wait_for_address()

    def _wait_for_writes(self) -> Node:
        formation = self._formation
        return self._waits.repeat_step(
            f"{self._system} to accept writes",
            lambda: formation.writer(formation.nodes, self.key),
            self._within_s,
        )

    def _wait_for_address(self) -> float:
        if self.usage.is_by_primary_address:
            self._waits.wait_primary(self._system, self._within_s)
        return monotonic()

"""Stages the event of a drill with failovers, clean stops and starts."""

from collections.abc import Callable
from contextlib import suppress
from typing import NamedTuple

from cutheal.clock import monotonic
from cutheal.harness.cluster.nodes.node import Node
from cutheal.harness.cluster.parts import ClusterParts
from cutheal.harness.cluster.systems.failover import Failover, FailoverKind, step_timeout_s
from cutheal.harness.cluster.systems.formation import Formation
from cutheal.harness.cluster.systems.restoration import restore_system, start_all, wait_all_back
from cutheal.harness.machine.waits.waiting import WaitTimeout, wait_for
from cutheal.harness.programs.part import Part

OUTAGE_REAL_S = 2.0

HOLD_REAL_S = 1.0
"""How long writes are held at most. An operation that only reads, or has a short timeout, never waits."""

NAME_CACHE_S = 5.0
"""Go reads /etc/hosts only this often, although it would see a change in DNS at once."""


class Usage(NamedTuple):
    """The nodes that the operation talks to, and how it may find them."""

    nodes: set[str]
    is_by_primary_address: bool
    is_from_host: bool = False
    """Whether it runs in a namespace, where the primary address is a name in /etc/hosts."""


class Hold(NamedTuple):
    """The CLOCK_MONOTONIC times between which a leader that was holding writes fell silent."""

    all_waiting_at: float
    silent_at: float


class Staged(NamedTuple):
    """An event that is over. `description` follows "after", and the times are CLOCK_MONOTONIC."""

    description: str
    began: float
    ended: float
    """From then on, the system takes writes at the address that the clients have."""
    system_downtime_real_s: float
    old: Node
    new: Node
    hold: Hold | None = None
    """It is set if all callers were waiting for a write just before a silence."""


class Stage:
    """The system of one drill.

    Args:
        cluster: The cluster.
        part: The system.
        key: The key whose leader is meant, if each has its own.
        usage: How the application uses it.
        are_callers_waiting: Returns whether every caller has been in one call for a while.
    """

    def __init__(
        self,
        cluster: ClusterParts,
        part: Part,
        key: str | None,
        usage: Usage,
        are_callers_waiting: Callable[[], bool],
    ) -> None:
        self._cluster, self._part, self._waits = cluster, part, cluster.waits
        self._formation = Formation(cluster.deployment, cluster.leaders, part)
        self._key = cluster.leaders.key_or_default(list(part.programs), key)
        self._used = [node for node in self._formation.nodes if node.name in usage.nodes]
        self._usage, self._are_callers_waiting = usage, are_callers_waiting
        self._within_s = step_timeout_s(cluster)

    def target(self) -> Node:
        """Return the leader or, if the application writes through another node, that one."""
        leader = self._wait_for_writes()
        return self._used[0] if self._part.any_node_takes_writes and leader not in self._used else leader

    def run(self, event: str, target: Node) -> Staged:
        """Stage an event, and return when it is over and the system takes writes again."""
        if event == "outage":
            return self._outage(target)
        if event == "rolling_restart":
            return self._rolling_restart(target)
        return self._fail_over(FailoverKind(event), target)

    def _fail_over(self, by: FailoverKind, target: Node) -> Staged:
        failover, leader = self._prepare(by, target)
        old = target if self._part.any_node_takes_writes else leader
        began = monotonic()
        all_waiting_at = self._catch_writes(old) if by is FailoverKind.SILENCE else None
        new = failover.replace(old)
        ended = self._wait_for_address()
        descriptions = {
            FailoverKind.KILL: f"{new.name} took over from the killed {old.name}",
            FailoverKind.SILENCE: f"{new.name} took over from the silent {old.name}",
            FailoverKind.SWITCHOVER: f"a switchover from {old.name} to {new.name}",
        }
        hold = None if all_waiting_at is None else Hold(all_waiting_at, failover.removed_at)
        return Staged(descriptions[by], began, ended, ended - began, old, new, hold)

    def _catch_writes(self, leader: Node) -> float | None:
        """Return the time at which all callers are waiting for a write, if the server can make them.

        A request that the kernel has acknowledged is never sent again, so neither a connect timeout nor
        TCP_USER_TIMEOUT ends that wait. Left to chance, a client that has only those would often pass.
        """
        name = f"{leader.name} to hold writes"
        if self._waits.repeat_step(name, lambda: self._formation.hold_writes(leader), self._within_s):
            with suppress(WaitTimeout):
                wait_for(
                    "the callers to wait for a write",
                    self._are_callers_waiting,
                    bool,
                    HOLD_REAL_S,
                    stalled_s_since=self._cluster.deployment.timeouts.stalled_s_since,
                )
                return monotonic()
        return None

    def _prepare(self, by: FailoverKind, target: Node) -> tuple[Failover, Node]:
        failover = Failover(
            self._cluster, self._part.key if self._part.voters else target, by, self._key, None
        )
        return failover, failover.prepare()

    def _rolling_restart(self, target: Node) -> Staged:
        self._prepare(FailoverKind.SWITCHOVER, target)  # This refuses a system that cannot do without a node.
        began = monotonic()
        for node in self._formation.nodes:
            if node is not target:
                node.injector.shut_down()
                restore_system(self._cluster, self._part)
        switchover = self._fail_over(FailoverKind.SWITCHOVER, target)
        if self._usage.is_from_host and self._part.key in self._cluster.deployment.primaries:
            self._waits.run_for(NAME_CACHE_S)  # Otherwise its clients would return to it as a replica.
        target.injector.shut_down()
        new, ended = self._start_again(restore_system)
        return switchover._replace(description="a rolling restart", began=began, new=new, ended=ended)

    def _outage(self, target: Node) -> Staged:
        began = monotonic()
        # The leader goes first, so that the replicas get its last writes, whichever of them leads afterwards.
        for node in sorted(self._formation.nodes, key=lambda node: node is not target):
            node.injector.shut_down()
        self._waits.run_for(OUTAGE_REAL_S / self._cluster.time_scale)
        new, ended = self._start_again(wait_all_back)
        return Staged(f"an outage of {self._part}", began, ended, ended - began, target, new)

    def _start_again(self, wait_for_all: Callable[[ClusterParts, Part], None]) -> tuple[Node, float]:
        """Start the stopped nodes. Return the leader, and since when the application has been able to work.

        A slow replica must not extend the limit of an application that needs only the leader. Where any node
        takes writes, a client may choose the last one to return, and a node that joins may block its peers.
        """
        start_all(self._cluster, self._part)
        writable_since: dict[Node, float] = {}
        if len(self._used) == 1 and not self._part.any_node_takes_writes:
            first = self._wait_for_writes()
            writable_since[first] = self._wait_for_address()
        wait_for_all(self._cluster, self._part)
        leader = self._wait_for_writes()
        return leader, writable_since.get(leader) or self._wait_for_address()

    def _wait_for_writes(self) -> Node:
        formation = self._formation
        return self._waits.repeat_step(
            f"{self._part} to accept writes",
            lambda: formation.writer(formation.nodes, self._key),
            self._within_s,
        )

    def _wait_for_address(self) -> float:
        if self._usage.is_by_primary_address:
            self._waits.wait_primary(self._part, self._within_s)
        return monotonic()

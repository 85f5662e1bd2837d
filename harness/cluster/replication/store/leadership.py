"""Finds the leader of a store and its replicas, and replaces the leader of a whole system."""

from collections.abc import Sequence
from contextlib import suppress
from functools import cached_property, partial

from cutheal.harness.cluster.checks.replicas import Replicas
from cutheal.harness.cluster.nodes.node import Node
from cutheal.harness.cluster.replication.store.checked_store import CheckedStore
from cutheal.harness.cluster.systems.failover import Failover, FailoverKind, step_timeout_s
from cutheal.harness.cluster.systems.formation import Formation
from cutheal.harness.cluster.waiting.waits import ConditionNotMet
from cutheal.harness.programs.protocol import Unsupported

__tracebackhide__ = True  # errors point at the test's own line; --full-trace shows these frames too


class Leadership:
    """The roles in a store. Where each shard has a leader, a check follows the same shard throughout."""

    def __init__(self, store: CheckedStore, replicas: Replicas) -> None:
        self._store = store
        self._replicas = replicas
        self._parts = store.parts
        self._system = store.system if store.system and store.system.voters else None
        self.is_of_system = self._system is not None
        """Whether the store is a whole system with a leader, which fails over by its own description."""
        self.has_operator = bool(self._system and self._system.needs_operator)
        """Whether the nodes hold no election, so that cutheal promotes a replica."""
        self.has_shards = bool(self._system and self._system.has_leader_per_key)
        """Whether the store is a whole system in which each key has a leader of its own."""
        self.irreplaceable: set[str] = set()
        """The nodes without which no other has accepted a write in a round of `failover`."""
        self.has_seen_election = False
        """Whether the other nodes have ever needed some time to accept a write without one of them."""

    @cached_property
    def _key(self) -> str | None:
        """A key of the shard that the check follows, or None if there are no shards."""
        return self._parts.leaders.key_or_default(list(self._store.names), None) if self.has_shards else None

    @property
    def is_declared(self) -> bool:
        """Whether the program or its system says who leads, as opposed to a guess from the logs."""
        leaders = self._parts.leaders
        return self.is_of_system or (leaders.is_supported and leaders.is_reported)

    def leader(self, among: Sequence[Node], key: str | None = None) -> Node | None:
        """Return the leader, if the program names one."""
        with suppress(Unsupported):
            find = partial(self._parts.waits.leader, among=among, key=key or self._key)
            return self._replicas.guarded("leader=", find)
        return None

    def shard_of(self, leader: Node | None) -> list[Node]:
        """Return the leader and its replicas, or all nodes if these are not known. No fault may be active."""
        if not (self._system and self.has_shards and leader):
            return list(self._store.nodes)
        formation = Formation(self._parts.deployment, self._parts.leaders, self._system)
        positions = self._parts.waits.repeat_step(
            f"the replicas of {leader.name} to respond",
            partial(formation.log_positions, leader, self._key),
            step_timeout_s(self._parts),
        )
        return [node for node in self._store.nodes if node in positions or not positions]

    def why_no_failover(self) -> str | None:
        """Return why the settings of a whole system allow no failover, if they do not."""
        try:
            if self.is_of_system:
                self._failover(within_real_s=None).prepare()
        except Unsupported as error:
            return error.reason
        return None

    def why_no_writes_without(self, killed: Node) -> str | None:
        """Return what in a whole system's design keeps the other nodes from taking writes, if it says so."""
        if not (system := self._store.system):
            return None
        formation = Formation(self._parts.deployment, self._parts.leaders, system)
        try:
            return formation.failover_problem(killed, self._key)
        except Exception:  # noqa: BLE001 - a system may query the killed node, and then has no explanation
            return None

    def fail_over(self, old: Node, within_real_s: float) -> Node | None:
        """Replace a whole system's leader, which is cut off or down. Return the successor, if one comes."""
        try:
            return self._failover(within_real_s).await_successor(old)
        except ConditionNotMet:
            return None

    def _failover(self, within_real_s: float | None) -> Failover:
        assert self._system is not None, "only a whole system describes its failover"
        within_s = within_real_s and within_real_s / self._parts.time_scale
        return Failover(self._parts, self._system.key, FailoverKind.PARTITION, self._key, within_s)

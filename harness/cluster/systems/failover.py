"""Implements `cluster.fail_over()` with the faults and waits that a test could use itself."""

from collections.abc import Sequence

from cutheal.harness.cluster.cut_scope import CutScope
from cutheal.harness.cluster.leaders.leader_finder import AmbiguousLeader
from cutheal.harness.cluster.nodes.node import Node
from cutheal.harness.cluster.nodes.startup import boot_timeout_s
from cutheal.harness.cluster.parts import ClusterParts
from cutheal.harness.cluster.systems.formation import Formation
from cutheal.harness.cluster.waiting.waits import FORM_POLL_REAL_S
from cutheal.harness.faults.cut import Cut
from cutheal.harness.programs.part import Part
from cutheal.harness.programs.protocol import Unsupported

__tracebackhide__ = True  # errors point at the test's own line; --full-trace shows these frames too

CALL = "cluster.fail_over()"

ELECTION_WITHIN_S = 120.0
"""By default, a failover gets these scaled seconds for its timers, and as long as a start for its work."""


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
        if by not in ("kill", "partition"):
            raise ValueError(f"by: expected 'kill' or 'partition', got {by!r}")
        self._cluster, self._roster, self._waits = cluster, cluster.deployment, cluster.waits
        self._by, self._key = by, key
        if within_s is None:
            within_s = ELECTION_WITHIN_S + boot_timeout_s(self._roster.spec.program, cluster.time_scale)
        self._within_s = within_s
        is_system = target is None or (isinstance(target, str) and target in self._roster.parts)
        self._named = None if target is None or is_system else self._roster.node(target)
        self._group = self._candidates(target)
        self._part = self._group[0].state.part

    def run(self) -> Node:
        """Remove the leader, and return its successor once that accepts writes."""
        if self._part and self._roster.links.no_faults_active():  # A replica may still be catching up.
            self._waits.wait_formed(self._part, self._within_s)
        old = self._named or self._find_leader()
        successors = [node for node in self._group if node is not old]
        if not any(node.is_running for node in successors):
            raise Unsupported(f"no other node is running that could take over from {old.name}", call=CALL)
        if self._by == "kill":
            old.kill()
        else:
            self._cluster.faults.isolate(old, Cut.BLACKHOLE, CutScope(None, None, None, None))
        if self._part:
            return self._wait_for_writes(self._part, old)
        return self._waits.wait_leader(within_s=self._within_s, among=successors, key=self._key)

    def _candidates(self, target: Node | str | None) -> list[Node]:
        """Return the nodes that can lead or, where none does, that accept writes."""
        if self._named:
            part = self._named.state.part
            if part is None or part.voters:
                raise ValueError(
                    f"{CALL} finds the leader itself; to stop {self._named.name}, use its kill()"
                )
            return self._roster.nodes_of(part)
        if target is None and len(self._roster.parts) > 1:
            raise several_systems(list(self._roster.parts), "fail_over()")
        parts = [part for key, part in self._roster.parts.items() if target in (None, key)]
        names = list(parts[0].programs) if parts else self._waits.names_of(None)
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

    def _wait_for_writes(self, part: Part, old: Node) -> Node:
        formation = Formation(self._roster, self._cluster.leaders, part)
        connected = self._cluster.leaders.connected(formation.nodes)
        others = [node for node in connected if node is not old and node.is_running]
        self._waits.repeat_step(
            f"{part} to replace {old.name}", part, lambda: part.system.promote(old, others), self._within_s
        )
        successor = self._waits.wait(
            f"a successor of {old.name} to accept writes",
            lambda: formation.writer(others, self._key),
            lambda writer: isinstance(writer, Node),
            self._within_s,
            str,
            FORM_POLL_REAL_S,
        )
        assert isinstance(successor, Node), "the wait accepts only a node"
        return successor


def several_systems(keys: Sequence[str], member: str) -> Unsupported:
    """Return the error for a member of `Cluster` that could mean any of these systems."""
    return Unsupported(
        f"the cluster has the systems {', '.join(keys)}; choose one, as in cluster[{keys[0]!r}].{member}",
        call=f"cluster.{member}",
    )

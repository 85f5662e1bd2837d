"""A pool of at most one idle cluster, which the next test of the session gets if it has the same plan.

A cluster is kept only if no other worker is waiting for its slots, and it is checked again before it is
handed out. The previous test's `Cluster` object can no longer close it.

A *search* (`cutheal explore`, `replay` or `minimize`) runs one test many times, and uses the pool in two
more ways. It may take a cluster that still holds the data of earlier runs, and may accelerate its time. And
a replay first *ages* a new cluster, by repeating the runs that came before the failure (`AGING`).
"""

from collections.abc import Mapping
from contextlib import ExitStack, closing
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING
from weakref import WeakKeyDictionary

from cutheal.harness.cluster.cluster import Cluster
from cutheal.harness.cluster.deployment import Deployment
from cutheal.harness.cluster.reuse.modes import AGING, ReuseMode
from cutheal.harness.cluster.reuse.reset import ClusterReset
from cutheal.harness.cluster.reuse.search_speed import AcceleratedStarts, SpeedChoice, speed_in_search
from cutheal.harness.cluster.usage import CheckedKeys, RunMode
from cutheal.harness.machine.cpus.slots import Slots
from cutheal.harness.plan.cluster_plan import ClusterPlan
from cutheal.harness.programs.protocol import Capability, View

if TYPE_CHECKING:
    from cutheal.harness.cluster.reuse.search_reuse import SearchReuse


@dataclass(frozen=True, kw_only=True)
class PooledCluster:
    """Everything about a cluster that outlives the `Cluster` object of one test."""

    deployment: Deployment
    reset: ClusterReset | SearchReuse
    mode: RunMode
    keys: CheckedKeys
    release: ExitStack
    """Closing this stops the cluster and frees its resources."""


class ClusterPool:
    """Keeps the cluster of a finished test for the next one.

    Args:
        slots: The machine's slots, for which other workers may be waiting.
        accelerated_starts: How the starts of a search's accelerated clusters have gone so far.
    """

    def __init__(self, slots: Slots, accelerated_starts: AcceleratedStarts) -> None:
        self._slots = slots
        self.accelerated_starts = accelerated_starts
        self._in_use: WeakKeyDictionary[Cluster, PooledCluster] = WeakKeyDictionary()
        self._idle: PooledCluster | None = None
        self.mode = ReuseMode.RESET
        """The state in which the current test accepts the previous test's cluster."""
        self.keeps_speed_because: str | None = "only the `cluster` fixture is accelerated"
        """Why the next cluster must run at its test's own speed, or None if a search may accelerate it."""

    @property
    def _accepts_unreset_cluster(self) -> bool:
        """Whether the current test belongs to a search, and accepts a cluster that is not like new."""
        return self.mode is not ReuseMode.RESET

    def choose_reset(
        self, deployment: Deployment, views: Mapping[str, View], boot_real_s: float, keys: CheckedKeys
    ) -> ClusterReset | SearchReuse:
        """Return the strategy that will prepare a newly started cluster for the next test."""
        if not self._accepts_unreset_cluster or _resets_quickly(deployment.plan):
            return ClusterReset(deployment, views, keys)
        from cutheal.harness.cluster.reuse.search_reuse import SearchReuse  # noqa: PLC0415 - optional part

        return SearchReuse(deployment, boot_real_s, keys)

    def search_speed(self, plan: ClusterPlan, time_scale: float) -> SpeedChoice:
        """Return the speed at which a search runs the nodes of a test that has not set one."""
        if (age := AGING.age_to_reproduce) is not None:
            return SpeedChoice(age.speed if age.speed > 1 else None, "the run that failed had this speed")
        choice = speed_in_search(plan, time_scale)
        if choice.speed is None:
            return choice
        if self.keeps_speed_because is not None:
            return SpeedChoice(None, self.keeps_speed_because)
        if self.accelerated_starts.mostly_fail:
            return SpeedChoice(None, f"the cluster did not start at speed {choice.speed:g}")
        return choice

    def register(self, cluster: Cluster, pooled: PooledCluster) -> None:
        """Remember the parts of a cluster that is ready, so that it can be kept later."""
        self._in_use[cluster] = pooled

    def keep(self, cluster: Cluster) -> str | None:
        """Reset a cluster and keep it for the next test, or close it if that is not possible.

        Exceptions from the code of the user's program propagate, after the cluster has been closed.

        Returns:
            None if the cluster was kept. Otherwise the reason: something that the test did may still have an
            effect, the reset failed, or other workers are waiting for its slots.
        """
        pooled = self._in_use.pop(cluster, None)
        with closing(cluster):
            obstacle: str | None
            if pooled is None:
                obstacle = "it never became ready"
            elif self._slots.has_waiters and AGING.age_to_reproduce is None:
                obstacle = "other workers are waiting for slots"
            else:
                obstacle = pooled.reset.prepare_for_reuse(self.mode)
            if pooled is None or obstacle:
                cluster.check_alive()  # The test's last request may have crashed a node.
                return obstacle
            self.end()
            mode = replace(pooled.mode, reused=not isinstance(pooled.reset, ClusterReset))
            # Moving the callbacks to a new stack turns `close` on the old `Cluster` object into a no-op.
            self._idle = replace(pooled, mode=mode, release=pooled.release.pop_all())
            return None

    def take(self, plan: ClusterPlan, speed: float, environment: Mapping[str, str]) -> PooledCluster | None:
        """Return the idle cluster if it matches and is still intact. Otherwise close it and return None."""
        pooled = self._idle
        if pooled is None:
            return None
        matches = pooled.deployment.plan.origin == plan.origin and pooled.deployment.speed == speed
        matches = matches and pooled.deployment.suits(environment)
        is_acceptable = self._accepts_unreset_cluster or isinstance(pooled.reset, ClusterReset)
        if not matches or not is_acceptable or pooled.reset.health_problem():
            self.end()
            return None
        self._idle = None
        return pooled

    def end(self) -> None:
        """Close the idle cluster, if there is one."""
        pooled, self._idle = self._idle, None
        if pooled is not None:
            pooled.release.close()


def _resets_quickly(plan: ClusterPlan) -> bool:
    return Capability.RESET in plan.capabilities and all(spec.resets_quickly for spec in plan.specs)

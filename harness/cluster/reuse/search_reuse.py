"""Reuses a cluster for the next schedule of a search, either as it is or on a copy of its initial data.

Such a cluster differs from a new one, so the runs that it has been through are recorded as its age.
"""

from pathlib import Path
from typing import TYPE_CHECKING
from weakref import WeakKeyDictionary

from cutheal.harness.cluster.deployment import Deployment
from cutheal.harness.cluster.nemesis.nemesis import BLOCKS
from cutheal.harness.cluster.nodes.data_directory import copy_directory
from cutheal.harness.cluster.nodes.startup import boot_timeout_s
from cutheal.harness.cluster.nodes.state import UP
from cutheal.harness.cluster.reuse.age import (
    ClusterAge,
    EarlierRun,
    age_or_none,
    with_optional_triggers,
)
from cutheal.harness.cluster.reuse.modes import AGING, ReuseMode
from cutheal.harness.cluster.start_order import OrderedStart
from cutheal.harness.cluster.usage import CheckedKeys
from cutheal.harness.cluster.waiting.waits import ConditionNotMet, NodeDied, Waits
from cutheal.harness.machine.logs.logs import Mark
from cutheal.harness.machine.processes import LauncherDied, ProcessDied, ProcessesSurvived
from cutheal.harness.machine.processes.process import ProcessState
from cutheal.harness.machine.waits.waiting import WaitTimeout
from cutheal.harness.network.namespaces.namespace_network import NamespaceNetwork
from cutheal.harness.programs.protocol import Capability, Unsupported

if TYPE_CHECKING:
    from cutheal.harness.cluster.cluster import Cluster

MAX_USES = 20
"""A cluster is replaced after this many schedules, because its logs and data keep growing."""

SLOW_START_REAL_S = 5.0
"""If a cluster takes longer than this to start, restarting it on a copy of its initial data pays off."""

_REUSE_ERRORS = (
    Unsupported,
    LauncherDied,
    NodeDied,
    ConditionNotMet,
    OSError,
    ProcessDied,
    ProcessesSurvived,
    WaitTimeout,
)
"""After any of these errors, the cluster's state is unknown, so it is replaced."""


_EARLIER_RUNS: WeakKeyDictionary[Deployment, list[EarlierRun]] = WeakKeyDictionary()


def age_of(cluster: Cluster) -> ClusterAge | None:
    """Return how a cluster differs from a new one because of a search, or None if it does not."""
    deployment = cluster.parts.deployment
    return age_or_none(tuple(_EARLIER_RUNS.get(deployment, ())), cluster.parts.mode.speedup)


class SearchReuse:
    """Prepares one cluster for each further schedule of a search, and keeps a copy of its initial data."""

    def __init__(self, deployment: Deployment, boot_real_s: float, keys: CheckedKeys) -> None:
        self._keys = keys
        self._deployment = deployment
        self._within_s = max(1.0, boot_real_s) / deployment.timeouts.time_scale
        """Waiting longer than this would be slower than starting a new cluster."""
        self._boot_within_s = boot_timeout_s(deployment.plan, deployment.timeouts.time_scale)
        self._snapshot_dir = deployment.directory / "first-data"
        self._earlier = _EARLIER_RUNS[deployment] = []
        if AGING.age_to_reproduce is None:
            needs_snapshot = boot_real_s > SLOW_START_REAL_S
        else:
            needs_snapshot = any(run.restored for run in AGING.age_to_reproduce.earlier)
        self._why_no_snapshot = self._take_snapshot() if needs_snapshot else "a new cluster starts as quickly"

    def prepare_for_reuse(self, mode: ReuseMode) -> str | None:
        """Prepare the cluster for the next schedule. Return why that is impossible, or None on success.

        Raises:
            NodeDied: A node has exited unexpectedly, which is a failure of the previous test.
        """
        Waits(self._deployment).check_alive_now()
        planned = None if AGING.age_to_reproduce is None else AGING.age_to_reproduce.earlier
        uses = len(self._earlier) + 1
        max_uses = MAX_USES if planned is None else len(planned) + 1
        try:
            obstacles = self._deployment.reuse_obstacles()
            if self._deployment.hosts:
                obstacles.append("hosts were added")
            if obstacles:
                return ", ".join(obstacles)
            if uses >= max_uses:
                return f"it has run {uses} schedules"
            if isinstance(self._deployment.links, NamespaceNetwork):
                self._deployment.links.reset_half_open()
            must_restore = mode is not ReuseMode.KEEP_DATA or self._keys.fixed_by_test
            was_restored = planned is not None and planned[uses - 1].restored
            restores = must_restore or was_restored or not self._is_healthy()
            if restores:
                if self._why_no_snapshot:
                    return self._why_no_snapshot
                self._restore_snapshot()
            for node in self._deployment.nodes:
                node.state.clear_history()
        except _REUSE_ERRORS as error:
            return str(error) or type(error).__name__
        client_seed = BLOCKS.request.client_seed
        blocks = with_optional_triggers(BLOCKS.played)  # An earlier run only has to age the cluster.
        self._earlier.append(EarlierRun(blocks=blocks, client_seed=client_seed, restored=restores))
        return None

    def health_problem(self) -> str | None:
        """Wait until all nodes are ready. Return what went wrong, or None on success."""
        try:
            Waits(self._deployment).wait_ready(within_s=self._within_s)
        except _REUSE_ERRORS as error:
            return str(error) or type(error).__name__
        return None

    def _is_healthy(self) -> bool:
        """Return whether all nodes are running and ready."""
        return all(node.is_running for node in self._deployment.nodes) and self.health_problem() is None

    def _take_snapshot(self) -> str | None:
        """Copy the nodes' data while all are paused, which gives a crash-consistent snapshot.

        Return why that is impossible, or None on success.
        """
        deployment, plan = self._deployment, self._deployment.plan
        if plan.disk or any(spec.container for spec in plan.specs):
            return "its data is on separate disks or in containers"
        if any(step.form for step in plan.start_steps):
            return "what form= has done may not be in the nodes' data"
        needed = {Capability.PAUSE, Capability.KILL, Capability.RESTART}
        if not all(needed <= spec.program.capabilities for spec in plan.specs):
            return f"{plan.name} cannot be restarted"
        try:
            for node in deployment.nodes:
                node.pause()
            for node in deployment.nodes:
                copy_directory(node.data_dir, self._node_snapshot_dir(node.name))
        except _REUSE_ERRORS as error:
            return str(error) or type(error).__name__
        finally:
            for node in deployment.nodes:
                if node.condition is ProcessState.PAUSED:
                    node.resume()
                node.state.clear_history()
        return None

    def _node_snapshot_dir(self, name: str) -> Path:
        directory = self._snapshot_dir / name
        directory.mkdir(parents=True, exist_ok=True)
        return directory

    def _restore_snapshot(self) -> None:
        nodes = self._deployment.nodes
        for node in nodes:
            if node.condition in UP:
                node.kill()
        for node in nodes:
            node.log.cut_back(Mark(0))
            node.lifecycle.restore_data(self._node_snapshot_dir(node.name))
        plan = self._deployment.plan.start_steps
        for step in plan:
            if not step.needs_ready:
                self._deployment.node(step.names[0]).injector.start_again()
        order = OrderedStart(plan, nodes, Waits(self._deployment), self._boot_within_s)
        order.run(lambda node: node.injector.start_again(), lambda _form, _nodes: None)
        Waits(self._deployment).wait_ready(within_s=self._boot_within_s, converged=False)
        self._keys.used.clear()

"""The objects behind one `Cluster`, on which its features are built.

This module knows no feature. Each keeps its state in `features`, and has its end-of-test steps called there.
"""

from collections.abc import Callable
from contextlib import ExitStack
from typing import Any

from cutheal.harness.cluster.deployment import Deployment
from cutheal.harness.cluster.fault_review import FaultReview
from cutheal.harness.cluster.faults import ClusterFaults
from cutheal.harness.cluster.features import Features, ResultRow
from cutheal.harness.cluster.member_changes import MemberChanges
from cutheal.harness.cluster.nodes.node import Node
from cutheal.harness.cluster.stalls import short_stall_hint
from cutheal.harness.cluster.usage import CheckedKeys, RunMode
from cutheal.harness.cluster.waiting.waits import Waits
from cutheal.harness.faults.operation import MethodCall
from cutheal.harness.machine.logs.logs import LogFollower
from cutheal.harness.machine.sockets.allowed_users import take_refusals
from cutheal.harness.network.proxies.verification.matrix import FaultNotApplied
from cutheal.outcomes.verdicts import Case, Observation, Observations

__tracebackhide__ = True  # errors point at the test's own line; --full-trace shows these frames too


class ClusterParts:
    """The lifecycle, the faults and the waits of a cluster, for the time in which one test has it.

    Args:
        deployment: Starts and stops its nodes.
        mode: How the test uses it.
        keys: The keys that checked workloads have written.
        perform: Makes a call as a test would.
    """

    def __init__(
        self, deployment: Deployment, mode: RunMode, keys: CheckedKeys, perform: Callable[[MethodCall], Any]
    ) -> None:
        self.deployment = deployment
        self.mode = mode
        self.keys = keys
        self.perform = perform
        self.faults = ClusterFaults(deployment)
        self.observations = Observations()
        self.waits = Waits(deployment, self.observations)
        self.leaders = deployment.leaders = self.waits.leaders
        self.leaders.faults = self.faults.injected
        self.members = MemberChanges(deployment, self.faults, self.waits)
        self.features = Features(FaultReview(deployment, self.faults), self.waits)
        self.result_rows: list[ResultRow] = []
        """The rows that the run's summary does not have yet."""

    def disarm(self, *, requires_events: bool) -> None:
        """End what the test has left waiting for an event, and optionally observe that it never came."""
        try:
            with ExitStack() as steps:  # They run in reverse, and all of them even if one raises.
                for feature in reversed(list(self.features)):
                    steps.callback(feature.disarm, requires_events=requires_events)
        except FaultNotApplied as error:
            self.observations.add(Case.UNSTARTED_FAULT, str(error))

    def has_checked_since(self, since: float) -> bool:
        """Return whether any feature has checked the system since a CLOCK_MONOTONIC time."""
        return any(feature.has_checked_since(since) for feature in self.features)

    def review(self, since: float, *, has_passed: bool) -> None:
        """Observe what shows only when a test has ended. It began at the CLOCK_MONOTONIC time."""
        for feature in self.features:
            self.observations.extend(feature.review(since, has_passed=has_passed))

    def before_close(self) -> None:
        """End all features, while the nodes still run."""
        self.disarm(requires_events=False)
        for feature in self.features:
            self.observations.extend(feature.before_close())

    def take_observations(self) -> list[Observation]:
        """Return the observations that no test has been given yet, and forget them."""
        for node in self.all_nodes:
            if restarts := node.lifecycle.restarts.take_summary():
                self.observations.add(Case.DETAIL, restarts)
        self.observations.extend(take_refusals(self.deployment.directory.parent))
        return self.observations.take()

    def short_stall_since(self, since: float, at_least_real_s: float) -> str | None:
        """Describe a stall since a CLOCK_MONOTONIC time that is too short for `Cluster.stall_warning`."""
        return short_stall_hint(self.deployment, since, at_least_real_s)

    def flaw_advice(self) -> list[str]:
        """Return the advice for each known flaw of a program whose situation one of its nodes has logged."""
        return [
            advice
            for node in self.nodes
            for pattern, advice in node.state.spec.variant.known_flaws.items()
            if LogFollower(node.log.path, None).find(pattern)
        ]

    @property
    def nodes(self) -> list[Node]:
        """The current nodes."""
        return list(self.deployment.nodes)

    @property
    def all_nodes(self) -> list[Node]:
        """The current nodes, and those that have been removed."""
        return [*self.deployment.nodes, *self.deployment.removed]

    @property
    def names(self) -> list[str]:
        """The names of all endpoints that a fault can target."""
        return self.deployment.links.names

    @property
    def time_scale(self) -> float:
        """The number of wall-clock seconds in one scaled second."""
        return self.deployment.timeouts.time_scale

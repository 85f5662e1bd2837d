"""The objects behind one `Cluster`, on which the nemesis, triggers and checked workloads are built."""

from collections.abc import Callable
from typing import TYPE_CHECKING, Any

from cutheal.harness.cluster.deployment import Deployment
from cutheal.harness.cluster.faults import ClusterFaults
from cutheal.harness.cluster.nodes.node import Node
from cutheal.harness.cluster.usage import CheckedKeys, RunMode
from cutheal.harness.cluster.waiting.waits import Waits
from cutheal.harness.faults.operation import MethodCall

if TYPE_CHECKING:
    from pathlib import Path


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
        self.faults = ClusterFaults(deployment, is_strict=mode.strict)
        self.waits = Waits(deployment)
        self.leaders = self.waits.leaders
        self.leaders.faults = self.faults.injected
        self.histories: list[Path] = []
        """The history files that have been written, or are being written."""

    @property
    def nodes(self) -> list[Node]:
        """The current nodes."""
        return list(self.deployment.nodes)

    @property
    def names(self) -> list[str]:
        """The names of all endpoints that a fault can target."""
        return self.deployment.links.names

    @property
    def time_scale(self) -> float:
        """The number of wall-clock seconds in one scaled second."""
        return self.deployment.timeouts.time_scale

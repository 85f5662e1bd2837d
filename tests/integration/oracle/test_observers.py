"""The watcher vouches only for nodes that it has seen."""

import pytest

from cutheal import Cluster, Inconclusive, NodeApi, Unreachable
from tests.integration.oracle.observers import MISSES_MAX, Watcher

pytestmark = pytest.mark.cluster(nodes=1)


def test_a_node_needs_two_samples_to_compare(cluster: Cluster) -> None:
    watcher = Watcher(cluster, "services")
    for _ in range(2):
        with pytest.raises(Inconclusive, match="s1"):
            watcher.require_evidence()
        watcher.read(cluster["s1"])
    watcher.require_evidence()


def test_a_running_node_has_to_respond(cluster: Cluster) -> None:
    def time_out(_api):
        raise Unreachable("timed out")

    watcher = Watcher(cluster, "services")
    watcher.read(cluster["s1"])
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(NodeApi, "state", time_out)
        for _ in range(MISSES_MAX + 1):
            watcher.sample(cluster["s1"])
    watcher.read(cluster["s1"])
    with pytest.raises(Inconclusive, match="s1"):
        watcher.require_evidence()

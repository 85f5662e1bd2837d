"""Waits for a node's calls to its peers, so that a test knows that a mechanism has had its chance."""

from collections.abc import Sequence

from prometheus_client.parser import text_string_to_metric_families

from cutheal import Cluster, Node
from tests.integration.timing import HEAL_WITHIN_S


def count_calls(node: Node, **labels: str) -> float:
    """Return how many of a node's calls have ended with this `kind` and `outcome`."""
    families = text_string_to_metric_families(node.api.metrics())
    (calls,) = (family for family in families if family.name == "nodecore_calls")
    return sum(sample.value for sample in calls.samples if labels.items() <= sample.labels.items())


def wait_calls(cluster: Cluster, nodes: Sequence[Node], count: int, **labels: str) -> None:
    """Wait until each node has ended so many more of these calls."""
    goals = {node: count_calls(node, **labels) + count for node in nodes}

    def lagging() -> list[str]:
        cluster.run_for(1)  # The metrics are expensive to render.
        return [node.name for node, goal in goals.items() if count_calls(node, **labels) < goal]

    cluster.wait_until(lagging, [], within_s=HEAL_WITHIN_S)


def wait_verified(cluster: Cluster, senders: Sequence[Node]) -> None:
    """Wait until the peers have had the checksums of these nodes, and the time to act on them."""
    wait_calls(cluster, senders, len(cluster.nodes), kind="Verify", outcome="Accepted")


def calls_in_flight(node: Node) -> int:
    """Return how many of a node's calls that carry data are waiting for their response."""
    return node.api.state(data=False)["calls"]

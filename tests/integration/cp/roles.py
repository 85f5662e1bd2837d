"""Finds the Raft leader and its followers."""

from cutheal import Cluster, Node
from tests.inconclusive import require_situation


def by_role(cluster: Cluster) -> list[Node]:
    """Wait for a leader, and return all nodes with the leader first."""
    leader = cluster.wait_leader(within_s=120)
    return [leader, *(node for node in cluster.nodes if node is not leader)]


def require_stale_leader(node: Node) -> int:
    """Require that a node still acts as the leader, and return how many of its entries it cannot commit."""
    status = node.api.raft()
    uncommitted = status["last_index"] - status["commit_index"]
    require_situation(status["state"] == "leader" and uncommitted, f"{node.name} leads without a majority")
    return uncommitted

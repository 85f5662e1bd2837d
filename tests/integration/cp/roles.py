"""Finds the Raft leader and its followers."""

from cutheal import Cluster, Node


def by_role(cluster: Cluster) -> list[Node]:
    """Wait for a leader, and return all nodes with the leader first."""
    leader = cluster.wait_leader(within_s=120)
    return [leader, *(node for node in cluster.nodes if node is not leader)]

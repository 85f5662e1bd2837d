"""Finds the Raft leader and its followers, and checks the state of one member."""

from cutheal import Cluster, Node
from tests.inconclusive import require_situation
from tests.integration.oracle import RegistryOracle
from tests.integration.timing import HEAL_WITHIN_S


def by_role(cluster: Cluster) -> list[Node]:
    """Wait for a leader, and return all nodes with the leader first."""
    leader = cluster.wait_leader(within_s=120)
    return [leader, *(node for node in cluster.nodes if node is not leader)]


def restart_alone(cluster: Cluster, oracle: RegistryOracle, node: Node) -> None:
    """Restart a node as soon as it has caught up, and require that its own files restore all the data."""
    cluster.wait_converged(within_s=HEAL_WITHIN_S)
    with cluster.isolate(node, cut="refuse"):  # The leader would make up for what the files lack.
        before = node.api.raft()
        node.restart()

        def recovered() -> tuple[str, int, list[str]]:
            status = node.api.raft()
            return status["problem"], status["last_index"], status["members"]

        cluster.wait_until(recovered, ("", before["last_index"], before["members"]), within_s=60)
        assert node.raft.term >= before["term"]
        oracle.wait_all_held(by=[node])


def require_stale_leader(node: Node) -> int:
    """Require that a node still acts as the leader, and return how many of its entries it cannot commit."""
    status = node.api.raft()
    uncommitted = status["last_index"] - status["commit_index"]
    require_situation(status["state"] == "leader" and uncommitted, f"{node.name} leads without a majority")
    return uncommitted

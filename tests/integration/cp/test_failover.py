"""A new leader has every write that the old one acknowledged (R3). Each test spells out its requests."""

from concurrent.futures import ThreadPoolExecutor

import pytest

from cutheal import Cluster, Instance
from tests.inconclusive import require_situation
from tests.integration.cp.roles import by_role
from tests.integration.registrations import register, wait_listed
from tests.integration.timing import NEVER_S, NO_HEALTH_CHECKS, STEADY_LEADER

SETTINGS = STEADY_LEADER | NO_HEALTH_CHECKS

pytestmark = [pytest.mark.requirement("R3"), pytest.mark.cluster(cp=True, config=SETTINGS)]

FIRST, SECOND = Instance("127.0.0.1", 1), Instance("127.0.0.1", 2)


def test_acknowledged_writes_survive_a_kill_of_the_leader_and_of_all_nodes(cluster: Cluster) -> None:
    leader, *followers = by_role(cluster)
    register(cluster, leader, "orders", FIRST, ephemeral=False)
    leader.kill()
    successor = cluster.wait_leader(among=followers, within_s=120)
    register(cluster, successor, "orders", SECOND, ephemeral=False)
    assert successor.api.instances("orders") == [FIRST, SECOND]

    for node in followers:
        node.kill()
    for node in cluster.nodes:
        node.restart()
    wait_listed(cluster, "orders", [FIRST, SECOND])


@pytest.mark.cluster(
    config=SETTINGS | {"timings.raft_request_timeout_s": NEVER_S, "timings.raft_fallback_s": NEVER_S}
)
def test_a_new_leader_serves_no_read_before_it_knows_what_is_committed(cluster: Cluster) -> None:
    """The successor has stored the last write, but has not learned that it is committed.

    Its only follower lacks that write. The follower's first response therefore confirms the leadership, as a
    read requires, but commits nothing.
    """
    leader, successor, lagging = by_role(cluster)
    register(cluster, leader, "orders", FIRST, ephemeral=False)
    wait_listed(cluster, "orders", [FIRST])
    with ThreadPoolExecutor() as background, cluster.isolate(lagging, cut="refuse") as lag:
        require_situation(leader.raft.state == "leader", "the leader stays the same")
        # The delay leaves time to cut the leader off between its response and its notice of the commit.
        with cluster.cut(leader, successor, cut="slow(1000)"):
            leader.api.update("orders", FIRST, weight=2.0, ephemeral=False)
            cluster.isolate(leader, cut="refuse")
        cluster.wait_until(lambda: successor.raft.leader, None, within_s=60)
        applied = successor.api.instance("orders", FIRST, consistency="stale")
        require_situation(applied.weight == 1.0, "the successor has not applied the write")

        read = background.submit(successor.api.instance, "orders", FIRST)
        cluster.wait_until(lambda: successor.api.state(data=False)["requests"], 1, within_s=60)
        lag.heal()
    assert read.result().weight == 2.0

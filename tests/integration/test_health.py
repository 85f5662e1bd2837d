"""Every node sees an ephemeral instance become unhealthy, recover and expire, and members fail (R17, R18)."""

import time
from dataclasses import replace

import pytest

from cutheal import Cluster, Instance, Node
from tests.inconclusive import require_situation
from tests.integration.oracle.operations import BEAT_ACCEPTED
from tests.integration.peer_calls import wait_calls
from tests.integration.profiles import CORRECTED, DOCUMENTED, in_both_profiles
from tests.integration.registrations import (
    owned_in_turn,
    owned_throughout,
    register,
    wait_expired,
    wait_listed,
    wait_split,
)
from tests.integration.timing import (
    NEVER_S,
    NO_REPORTS,
    NO_SENDING,
    NO_VERIFICATION,
    STEADY_RING,
)

pytestmark = [
    pytest.mark.takes_long,
    pytest.mark.requirement("R18"),
    pytest.mark.cluster(config=STEADY_RING, profile=DOCUMENTED),
]

WEB = Instance("10.1.0.1", 8080)
"""An instance without an agent. It has no heartbeats unless the test sends them."""


def scaled_now(cluster: Cluster) -> float:
    return time.monotonic() / cluster.time_scale


def beat_for(cluster: Cluster, for_s: float, node: Node, service: str, instance: Instance) -> None:
    """Send light heartbeats. Unlike an agent's, they cannot hide a removal by registering again."""
    end_s = scaled_now(cluster) + for_s
    while scaled_now(cluster) < end_s:
        response = cluster.wait_until(lambda: node.api.beat(service, instance), bool, within_s=60)
        assert response["code"] == BEAT_ACCEPTED
        cluster.run_for(2)


@in_both_profiles
@pytest.mark.cluster(config=STEADY_RING | {"timings.remove_after_s": NEVER_S})
def test_all_nodes_see_a_client_become_unhealthy_and_recover(cluster: Cluster) -> None:
    """A change of health is no write, so only verification spreads it."""
    client = cluster.agent("C1", ["orders"])
    wait_listed(cluster, "orders", [client.instance])
    client.pause()
    wait_listed(cluster, "orders", [replace(client.instance, healthy=False)])
    assert [node.api.instances("orders", healthyOnly=True) for node in cluster.nodes] == [[], [], []]
    client.resume()
    wait_listed(cluster, "orders", [client.instance])


@pytest.fixture(
    params=[
        pytest.param(
            "by sending", marks=pytest.mark.cluster(config=NO_VERIFICATION | NO_REPORTS | STEADY_RING)
        ),
        pytest.param(
            "by verification", marks=pytest.mark.cluster(config=NO_SENDING | NO_REPORTS | STEADY_RING)
        ),
    ]
)
def each_mechanism_alone() -> None:
    """Run a test once for each of the two ways in which a change can reach another node."""


@pytest.mark.usefixtures("each_mechanism_alone")
def test_an_expiry_comes_no_earlier_than_specified_and_reaches_all_nodes(cluster: Cluster) -> None:
    owner = cluster["s1"]
    service = cluster.service_owned_by(owner)
    registered_s = scaled_now(cluster)
    owner.api.register(service, WEB)
    cluster.wait_until(lambda: cluster["s2"].api.instances(service), [WEB], within_s=30)
    cluster.wait_until(lambda: owner.api.instances(service, healthyOnly=True), [], within_s=60)
    assert scaled_now(cluster) - registered_s >= 15
    wait_expired(cluster, service, [owner])
    assert scaled_now(cluster) - registered_s >= 30
    wait_listed(cluster, service, [])


@in_both_profiles
def test_a_successor_restarts_the_timeout_and_then_expires_a_silent_client(cluster: Cluster) -> None:
    s1, s2, s3 = cluster.nodes
    service = cluster.service_owned_by(s3)
    register(cluster, s3, service, WEB)
    beat_for(cluster, 20, s3, service, WEB)
    killed_s = scaled_now(cluster)
    s3.kill()
    wait_expired(cluster, service, [s1, s2])
    assert scaled_now(cluster) - killed_s >= 30


@pytest.mark.requirement("R24")
def test_an_owner_that_gets_a_service_back_restarts_the_timeout(cluster: Cluster) -> None:
    """The last heartbeat that s1 has seen is then too old, because the later ones have gone to s2."""
    s1, s2, s3 = cluster.nodes
    service = owned_in_turn(cluster, s1, s2, [s1, s2], "orders")
    register(cluster, s1, service, WEB)
    cluster.wait_until(lambda: s2.api.instances(service), [WEB], within_s=30)
    s3.kill()
    wait_split(cluster, [s1, s2])
    beat_for(cluster, 30, s2, service, WEB)
    last_beat_s = scaled_now(cluster)
    beat_for(cluster, 1, s2, service, WEB)
    s3.restart()
    wait_expired(cluster, service, [s1])
    assert scaled_now(cluster) - last_beat_s >= 30


@in_both_profiles
def test_a_node_that_has_missed_an_expiry_drops_the_client_too(cluster: Cluster) -> None:
    s1, s2, s3 = cluster.nodes
    service = cluster.service_owned_by(s1)
    register(cluster, s1, service, WEB)
    cluster.wait_until(lambda: s3.api.instances(service), [WEB], within_s=30)
    s3.pause()
    wait_expired(cluster, service, [s1, s2])
    s3.resume()
    wait_split(cluster, cluster.nodes)
    wait_listed(cluster, service, [])


@pytest.mark.requirement("R23", "R24")
@pytest.mark.cluster(
    profile=CORRECTED,
    time_scale=0.1,
    config={"timings.report_timeout_s": 40, "timings.unhealthy_after_s": 29},
)
def test_a_heal_drops_no_client_that_the_other_side_has_expired(cluster: Cluster) -> None:
    """The heal comes in steps, so that s3 already regards s1 as the owner when it learns of the expiry."""
    s1, s2, s3 = cluster.nodes
    unchanged, updated = (owned_throughout(cluster, s1, [s1, s2], name) for name in ("unchanged", "updated"))
    client = cluster.agent("C1", [unchanged, updated])
    for service in (unchanged, updated):
        wait_listed(cluster, service, [client.instance])
    with cluster.cut(s2, s3, cut="refuse"), cluster.cut(s1, s3, cut="refuse") as owners_cut:
        with cluster.partition([s1, s2], [s3, client], cut="refuse"):
            wait_split(cluster, [s1, s2], [s3])
            s3.api.update(updated, client.instance, weight=2.0)
            for service in (unchanged, updated):
                wait_expired(cluster, service, [s1, s2])
            client.kill()  # No heartbeat may repair what the heal breaks.
        cluster.wait_members({s3: cluster.nodes}, within_s=60)
        with cluster.cut(s3, s1, cut="lose_requests"):  # Otherwise s1 may first learn of the client.
            require_situation(s1.view().pending, "s1 has yet to send the expiry")
            owners_cut.heal()
            cluster.wait_until(lambda: s1.view().pending, 0, within_s=60)
            require_situation(not s1.api.instances(unchanged), "s1 sends the client as expired")
            require_situation(s3.api.responsible(unchanged) == s1.address, "s3 regards s1 as the owner")
            assert s3.api.instances(unchanged) == [client.instance.exactly()]
        wait_listed(cluster, unchanged, [client.instance], [s1, s3])
    wait_listed(cluster, unchanged, [client.instance])
    wait_listed(cluster, updated, [replace(client.instance, weight=2.0)])


@pytest.mark.requirement("R10")
def test_forwarded_heartbeats_keep_a_client_on_all_nodes(cluster: Cluster) -> None:
    s1, s2, _ = cluster.nodes
    service = cluster.service_owned_by(s1)
    marks = {node: node.log.mark() for node in cluster.nodes}
    register(cluster, s2, service, WEB)
    beat_for(cluster, 40, s2, service, WEB)
    assert [node.api.instances(service) for node in cluster.nodes] == [[WEB]] * 3
    assert [
        node.name for node in cluster.nodes if "event=instance_removed" in node.log.since(marks[node])
    ] == []


@pytest.mark.requirement("R17")
@pytest.mark.cluster(nodes=2, config={})
def test_a_member_is_suspicious_after_one_failed_report_and_down_after_four(cluster: Cluster) -> None:
    """Neither the reports of s2, which keep arriving, nor a response after its timeout brings s2 back.

    The count begins anew when the member has answered in between.
    """
    s1, s2 = cluster.nodes
    for cut in ("reset", "slow(400)"):
        mark = s1.log.mark()
        with cluster.cut(s1, s2, cut=cut):
            s1.log.wait_for("state=SUSPICIOUS reports_failed=1 ", mark, within_s=60)
            assert s1.api.state()["ring"] == [s1.address]
            mark_in_cut = s1.log.mark()
            s1.log.wait_for("state=DOWN reports_failed=4 ", mark, within_s=120)
            wait_calls(cluster, [s2], 1, kind="Report")
            assert "state=UP" not in s1.log.since(mark_in_cut)
            assert s1.api.state()["ring"] == [s1.address]
        wait_split(cluster, [s1, s2])


@pytest.mark.cluster(nodes=1)
def test_instance_expires_by_its_own_timeouts(cluster: Cluster) -> None:
    """`Instance` takes scaled seconds, and the metadata has wall-clock milliseconds."""
    (node,) = cluster.nodes
    early = Instance("10.0.0.1", 1, unhealthy_after_s=2, remove_after_s=5)
    late = Instance("10.0.0.2", 1, unhealthy_after_s=2, remove_after_s=1000)
    node.api.register("orders", early)
    node.api.register("orders", late)
    cluster.wait_until(lambda: node.api.instances("orders"), [late], within_s=100)
    (remaining,) = node.api.instances("orders")
    assert not remaining.healthy
    metadata = dict(remaining.metadata)
    assert int(metadata["preserved.ip.delete.timeout"]) == 1000 * cluster.time_scale * 1000
    for invalid in (0, -1, float("nan"), float("inf")):
        with pytest.raises(ValueError, match=str(invalid)):
            node.api.register("orders", Instance("10.0.0.1", 1, remove_after_s=invalid))

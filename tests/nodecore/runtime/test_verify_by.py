"""The messages that real members exchange with each value of `verify_by` (R13)."""

import pytest
from prometheus_client.parser import text_string_to_metric_families

from cutheal import Cluster, Instance

INSTANCE = Instance("10.0.0.1", 8080, unhealthy_after_s=3600, remove_after_s=3600)
BY_CHECKSUMS = {"Verify", "Pull"}
BY_VERSIONS = {"VerifyDigest", "ListDigests", "PullLists"}
NO_SYNC = {"timings.sync_delay_s": 3600, "timings.call_timeout_min_real_s": 10}
"""Only verification can spread a write. The long timeout keeps the ring stable on a busy machine."""


def kinds_of_calls(cluster: Cluster) -> set[str]:
    """Return the kinds of messages that any member has sent, according to the metrics."""
    return {
        sample.labels["kind"]
        for node in cluster.nodes
        for family in text_string_to_metric_families(node.api.metrics())
        if family.name.endswith("_call_body_bytes")
        for sample in family.samples
    }


@pytest.mark.requirement("R13")
@pytest.mark.parametrize(
    "expected",
    [
        pytest.param(
            BY_CHECKSUMS,
            id="checksums",
            marks=pytest.mark.cluster(config=NO_SYNC | {"verify_by": "checksums"}),
        ),
        pytest.param(BY_VERSIONS, id="default", marks=pytest.mark.cluster(config=NO_SYNC)),
    ],
)
def test_write_spreads_only_by_the_chosen_kind_of_verification(cluster: Cluster, expected: set[str]) -> None:
    owner, *peers = cluster.nodes
    cluster.wait_until(
        lambda: [node.api.state()["merges_owed"] for node in cluster.nodes], [[], [], []], within_s=60
    )
    service = cluster.service_owned_by(owner)
    owner.api.register(service, INSTANCE)
    cluster.wait_until(lambda: [peer.api.instances(service) for peer in peers], [[INSTANCE]] * 2, within_s=60)
    assert kinds_of_calls(cluster) - {"Report", "FetchSnapshot"} == expected


@pytest.mark.requirement("R19")
@pytest.mark.cluster(cp=True, config={"verify_by": "checksums"})
def test_health_of_a_persistent_instance_spreads_without_versions(
    cluster: Cluster, closed_address: str
) -> None:
    host, port = closed_address.split(":")
    leader = cluster.wait_leader(within_s=200)
    cluster.wait_until(
        lambda: leader.api.register("db", Instance(host, int(port)), ephemeral=False), None, within_s=200
    )
    cluster.wait_until(
        lambda: [instance.healthy for node in cluster.nodes for instance in node.api.instances("db")],
        [False] * 3,
        within_s=200,
    )

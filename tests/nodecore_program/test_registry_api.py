"""The methods of nodecore's `node.api` that the integration suites do not need."""

from dataclasses import replace

import pytest

from cutheal import Cluster, Instance

UNKNOWN_INSTANCE = 20404


def test_a_heartbeat_says_whether_the_instance_is_known(cluster: Cluster) -> None:
    s1 = cluster["s1"]
    service = cluster.service_owned_by(s1)
    instance = Instance("10.0.0.1", 80, unhealthy_after_s=6000, remove_after_s=6000)
    assert s1.api.beat(service, instance)["code"] == UNKNOWN_INSTANCE
    s1.api.register(service, instance)
    assert s1.api.beat(service, instance)["code"] != UNKNOWN_INSTANCE


def test_an_update_replaces_the_metadata_of_a_service(cluster: Cluster) -> None:
    api = cluster["s1"].api
    api.create_service("orders", metadata="team=sales")
    api.update_service("orders", protect_threshold=0.5, owner="payments")
    service = api.service("orders")
    assert (service["metadata"], service["protectThreshold"]) == ({"owner": "payments"}, 0.5)


@pytest.mark.parametrize(
    "change",
    [{"healthy": False}, {"weight": 2.0}, {"enabled": False}, {"metadata": (("v", "2"),)}],
    ids=lambda change: next(iter(change)),
)
def test_only_an_exact_comparison_notices_another_field(change: dict) -> None:
    instance = Instance("10.0.0.1", 80, metadata=(("v", "1"),))
    changed = replace(instance, **change)
    assert changed == instance
    assert [changed] != [instance.exactly()]
    assert {instance.exactly()} != {changed}
    assert {changed.exactly()} == {changed}
    assert instance.exactly() != replace(instance, port=81)
    assert repr(changed.exactly()) == repr(changed)


def test_an_instance_is_listed_exactly_as_it_was_registered(cluster: Cluster) -> None:
    """Its metadata is unsorted and has separators in a value, and its timeouts add further keys."""
    s1 = cluster["s1"]
    service = cluster.service_owned_by(s1)
    metadata = (("zones", "a,b=c"), ("app", "shop"))
    instance = Instance("10.0.0.1", 80, metadata=metadata, unhealthy_after_s=6000, remove_after_s=6000)
    s1.api.register(f"dev##{service}", instance)
    assert s1.api.instances(service, namespaceId="dev") == [instance.exactly()]
    assert s1.api.instances(service) == []

"""The methods of nodecore's `node.api` that the integration suites do not need."""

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

"""All nodes agree on the owner of a service, and relay its responses unchanged (R9, R10)."""

import pytest

from cutheal import ApiError, Cluster, Node
from cutheal.harness.nodecore_program.ownership import owner_of
from tests.integration.timing import FAULTS_GO_UNNOTICED
from tests.messages import in_order

pytestmark = pytest.mark.cluster(config=FAULTS_GO_UNNOTICED | {"timings.forward_timeout_s": 60})


@pytest.mark.requirement("R9")
def test_nodes_and_harness_compute_the_same_owners(cluster: Cluster) -> None:
    """An empty ring has no owner, and a node outside the ring owns nothing."""
    s1, s2, s3 = cluster.nodes
    with pytest.raises(ValueError, match="empty ring"):
        owner_of("ServiceA0", [])
    with pytest.raises(ValueError, match=in_order(s3.address)):
        cluster.service_owned_by(s3, alive=[s1, s2])
    ring = [node.address for node in cluster.nodes]
    services = [f"Asked{number}" for number in range(40)]
    expected = {service: owner_of(service, ring) for service in services}
    for node in cluster.nodes:
        assert {service: node.api.responsible(service) for service in services} == expected


@pytest.mark.requirement("R10")
@pytest.mark.parametrize(
    ("method", "path", "status"),
    [
        ("POST", "instance", 200),
        ("DELETE", "instance", 200),
        ("PUT", "instance/beat", 200),
        ("PATCH", "instance", 400),
    ],
)
def test_a_forwarded_request_gets_the_owners_response(
    cluster: Cluster, method: str, path: str, status: int
) -> None:
    owner, other, _ = cluster.nodes
    query = {"serviceName": cluster.service_owned_by(owner), "ip": "10.1.0.1", "port": 80, "weight": 2}

    def response_of(node: Node) -> tuple[int, str]:
        try:
            response = node.api.ask(method, f"/nacos/v1/ns/{path}", query)
        except ApiError as error:
            return error.status, error.message
        return response.status, response.text

    direct = response_of(owner)
    assert direct[0] == status
    assert response_of(other) == direct

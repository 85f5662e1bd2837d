"""Service metadata and switches are replicated by Raft, and leave ephemeral instances alone (R6)."""

from concurrent.futures import ThreadPoolExecutor
from functools import partial

import pytest

from cutheal import ApiError, Cluster, Instance, Node
from tests.integration.cp.roles import by_role
from tests.integration.profiles import CORRECTED, both_profiles
from tests.integration.registrations import register, register_lasting, retry, wait_listed
from tests.integration.timing import HEAL_WITHIN_S, STEADY_LEADER, STEADY_RING

SETTINGS = STEADY_LEADER | STEADY_RING | {"timings.raft_request_timeout_s": 40}
"""A write outlasts an election, because repeating the creation or deletion of a service would be an error."""

pytestmark = [pytest.mark.requirement("R6"), pytest.mark.cluster(cp=True, config=SETTINGS, time_scale=0.1)]

NS = "/nacos/v1/ns"


def record_on(node: Node, service: str) -> tuple[float, dict[str, str]] | None:
    """Return the threshold and the metadata that a node has applied, or None if it has no such service."""
    try:
        record = node.api.service(service, consistency="stale")
    except ApiError as error:
        if error.status != 404:
            raise
        return None
    return record["protectThreshold"], record["metadata"]


@pytest.fixture(
    params=[
        "from the log",
        pytest.param(
            "from a snapshot", marks=pytest.mark.cluster(config=SETTINGS | {"limits.raft_compact_entries": 2})
        ),
    ]
)
def each_way_to_catch_up() -> None:
    """Run a test once for each way in which a member learns what it has missed."""


@pytest.mark.usefixtures("each_way_to_catch_up")
def test_an_isolated_node_catches_up_on_services_and_switches(cluster: Cluster) -> None:
    leader, follower, isolated = by_role(cluster)
    for service in ("updated", "deleted"):
        isolated.api.create_service(service, metadata="v=1")
    with cluster.isolate(isolated):
        follower.api.create_service("created", metadata="v=1")
        follower.api.update_service("updated", protect_threshold=0.5, team="sales")
        follower.api.delete_service("deleted")
        leader.api.put(f"{NS}/operator/switches", entry="lightBeatEnabled", value="false")
        for times in range(4, 10):
            leader.api.put(f"{NS}/operator/switches", entry="healthCheckTimes", value=times)
    cluster.wait_converged(within_s=HEAL_WITHIN_S)
    expected = {"created": (0.0, {"v": "1"}), "updated": (0.5, {"team": "sales"}), "deleted": None}
    for node in cluster.nodes:
        assert {service: record_on(node, service) for service in expected} == expected
        switches = node.api.get(f"{NS}/operator/switches").json()
        assert (switches["lightBeatEnabled"], switches["checkTimes"]) == (False, 9)


@pytest.mark.requirement("R3")
@pytest.mark.cluster(config={})
def test_an_isolated_node_neither_reads_nor_changes_services_and_switches(cluster: Cluster) -> None:
    """It has applied all that exists, but it cannot know that."""
    node = cluster["s3"]
    register(cluster, node, "db", Instance("127.0.0.1", 1), ephemeral=False)
    requests = [
        partial(node.api.service, "db"),
        partial(node.api.service, "unknown"),
        partial(node.api.create_service, "unknown"),
        partial(node.api.update_service, "db", team="sales"),
        partial(node.api.put, f"{NS}/operator/switches", entry="pushEnabled", value="false"),
    ]
    with cluster.isolate(node), ThreadPoolExecutor(len(requests)) as threads:
        results = [threads.submit(request) for request in requests]
    assert [getattr(result.exception(), "status", None) for result in results] == [503] * len(requests)


@both_profiles
@pytest.mark.requirement("R4", "R25", "R26")
def test_deleting_a_service_removes_both_kinds_of_instances(cluster: Cluster, profile: str) -> None:
    """Under `documented`, only the owner can delete the ephemeral ones."""
    s1, s2, s3 = cluster.nodes
    owned, foreign = cluster.service_owned_by(s1), cluster.service_owned_by(s2)
    ephemeral = register_lasting(cluster, [owned, foreign])
    persistent = Instance("127.0.0.1", 1, healthy=False)
    for service in (owned, foreign):
        register(cluster, s3, service, persistent, ephemeral=False)
        s3.api.update_service(service, team="sales")
        wait_listed(cluster, service, [*ephemeral, persistent])
        s1.api.delete_service(service)
    cluster.wait_converged(within_s=HEAL_WITHIN_S)
    assert [record_on(node, owned) for node in cluster.nodes] == [None] * 3
    wait_listed(cluster, foreign, [] if profile == CORRECTED else ephemeral)


def test_switch_change_reaches_all_nodes_and_survives_a_restart(cluster: Cluster) -> None:
    """It also takes effect immediately: a registration without `ephemeral` is now persistent."""
    s1, s2, s3 = cluster.nodes
    switch = {"entry": "defaultInstanceEphemeral", "value": "false"}

    def change() -> None:
        s1.api.call("PUT", f"{NS}/operator/switches", switch)

    def is_default_ephemeral(node: Node) -> bool:
        values = node.api.call("GET", f"{NS}/operator/switches", {}).json()
        return bool(values["defaultInstanceEphemeral"])

    retry(cluster, change)
    cluster.wait_until(
        lambda: [is_default_ephemeral(node) for node in cluster.nodes], [False] * 3, within_s=HEAL_WITHIN_S
    )
    instance = Instance("127.0.0.1", 1)
    parameters = {"serviceName": "ServiceA0", "ip": instance.ip, "port": instance.port}

    def register() -> None:
        s2.api.call("POST", f"{NS}/instance", parameters)

    retry(cluster, register)
    hosts = s2.api.call("GET", f"{NS}/instance/list", {"serviceName": parameters["serviceName"]}).json()[
        "hosts"
    ]
    assert [(host["ip"], host["ephemeral"]) for host in hosts] == [(instance.ip, False)]
    s3.restart()
    cluster.wait_until(lambda: is_default_ephemeral(s3), False, within_s=HEAL_WITHIN_S)
    cluster.wait_until(lambda: s3.api.instances("ServiceA0"), [instance], within_s=HEAL_WITHIN_S)

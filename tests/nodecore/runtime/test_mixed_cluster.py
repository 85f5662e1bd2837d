"""Real nodes and a fake Nacos 1.4 server form one cluster (R15).

The peer identity is unset, as a third-party member requires. The fake server is passive, so each test
triggers its actions and waits for the result.
"""

import json
import re
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import pytest

from cutheal.harness.machine.waits.waiting import wait_for
from tests.doubles.nacos_formats import key_of, md5_of, name_of
from tests.nodecore.runtime.mixed_cluster import INSTANCE, MixedCluster, instance_params
from tests.nodecore.runtime.node_process import START_REAL_S

pytestmark = pytest.mark.requirement("R15")


@pytest.fixture(scope="module")
def mixed(tmp_path_factory: pytest.TempPathFactory) -> Iterator[MixedCluster]:
    """Yield a cluster that the tests share. Each test uses its own services."""
    with ExitStack() as stack:
        yield MixedCluster(stack, tmp_path_factory.mktemp("mixed")).start_all()


@pytest.mark.requirement("R9")
@pytest.mark.requirement("R17")
def test_members_agree_on_service_ownership(mixed: MixedCluster) -> None:
    for number in range(30):
        service = f"group{number}@@Service{number}"
        for node in mixed.nodes:
            path = "/nacos/v1/ns/operator/distro/server"
            owner = node.request("GET", path, params={"serviceName": service}).json()["responsibleServer"]
            assert owner == mixed.nacos.owner(service)
    report = mixed.nacos.requests_to("POST", "/nacos/v1/core/cluster/report")[0]
    assert report.headers["nacos-server"] == "1.4.2"


def test_caller_and_callee_log_the_same_call_id(mixed: MixedCluster) -> None:
    def ids(event: str) -> set[str]:
        logs = "".join(node.log_text() for node in mixed.nodes)
        return set(re.findall(rf"event={event} call_id=(s\S+)", logs))

    received = ids("call_received")
    assert received
    assert received <= ids("call_sent")


@pytest.mark.requirement("R10")
def test_write_is_forwarded_to_a_nacos_owner_and_replicated(mixed: MixedCluster) -> None:
    """The forward has the headers that Nacos sends, and the owner's response is relayed."""
    service = mixed.service_of(mixed.nacos.address)
    response = mixed.nodes[0].request("POST", INSTANCE, params=instance_params(service, "10.0.0.1"))
    assert (response.status_code, response.text) == (200, "ok")
    forwarded = mixed.nacos.requests_to("POST", INSTANCE)[-1]
    assert forwarded.headers["user-agent"].startswith("Nacos-Server")
    assert forwarded.headers["request-source"] == mixed.addresses[0]
    mixed.wait_ips(service, ["10.0.0.1"])
    gone = mixed.nodes[1].request("DELETE", INSTANCE, params=instance_params(service, "10.0.0.1"))
    assert (gone.status_code, gone.text) == (200, "ok")
    mixed.wait_ips(service, [])


@pytest.mark.requirement("R10")
def test_write_forwarded_by_nacos_is_applied_and_replicated(mixed: MixedCluster) -> None:
    """Nacos puts all parameters in the query and copies the client's headers, including `Host`."""
    service = mixed.service_of(mixed.addresses[0])
    assert mixed.nacos.request("POST", instance_params(service, "10.0.0.1"), "Nacos-Java-Client:v1.4.6") == (
        200,
        "ok",
    )
    assert mixed.nacos.request("POST", instance_params(service, "10.0.0.2")) == (200, "ok")
    mixed.wait_ips(service, ["10.0.0.1", "10.0.0.2"])
    assert mixed.nacos.request("DELETE", instance_params(service, "10.0.0.1")) == (200, "ok")
    mixed.wait_ips(service, ["10.0.0.2"])


@pytest.mark.requirement("R10")
def test_second_forwarding_hop_is_rejected_in_both_directions(mixed: MixedCluster) -> None:
    service = mixed.service_of(mixed.addresses[1])
    theirs = mixed.service_of(mixed.nacos.address)
    whole_ring = mixed.nacos.ring
    mixed.nacos.ring = [mixed.addresses[0]]
    status, message = mixed.nacos.request("POST", instance_params(service, "10.0.0.1"))
    refused = mixed.nodes[0].request("POST", INSTANCE, params=instance_params(theirs, "10.0.0.1"))
    mixed.nacos.ring = whole_ring
    assert (status, message.startswith("receive invalid redirect request from peer")) == (400, True)
    assert (refused.status_code, "receive invalid redirect" in refused.text) == (400, True)


@pytest.mark.requirement("R13")
def test_checksums_match_those_of_nacos(mixed: MixedCluster) -> None:
    """They cover health, weight and metadata, so that Nacos has no reason to pull. It raises tiny weights."""
    service = mixed.service_of(mixed.addresses[0])
    for number, weight in [(1, "1"), (2, "2.5"), (10, "0.005"), (3, "0")]:
        sent = instance_params(service, f"10.0.0.{number}") | {"weight": weight}
        assert mixed.nodes[0].request("POST", INSTANCE, params=sent).text == "ok"
    mixed.wait_ips(service, ["10.0.0.1", "10.0.0.10", "10.0.0.2", "10.0.0.3"])
    sums = wait_for(
        "a checksum of four instances",
        lambda: last_checksums(mixed, mixed.addresses[0]),
        lambda sums: sums.get(key_of(service)) == md5_of(mixed.nacos.data[key_of(service)]),
        START_REAL_S,
    )
    assert all(mixed.nacos.owner(name_of(key)) == mixed.addresses[0] for key in sums)


@pytest.mark.requirement("R13")
def test_verify_repairs_data_lost_on_either_side(mixed: MixedCluster) -> None:
    """Nacos pulls with a GET that has a JSON body and no Nacos headers."""
    owners = mixed.addresses[0], mixed.nacos.address, mixed.nacos.address
    ours, theirs, kept = map(mixed.service_of, owners)
    mixed.nodes[0].request("POST", INSTANCE, params=instance_params(ours, "10.0.0.1"))
    mixed.nacos.request("POST", instance_params(theirs, "10.0.0.2"))
    mixed.nacos.request("POST", instance_params(kept, "10.0.0.4"))
    for service, ip in [(ours, "10.0.0.1"), (theirs, "10.0.0.2"), (kept, "10.0.0.4")]:
        mixed.wait_ips(service, [ip])
    del mixed.nacos.data[key_of(ours)]
    mixed.nacos.data[key_of(theirs)][0]["ip"] = "10.0.0.3"
    mixed.wait_ips(ours, ["10.0.0.1"])
    mixed.wait_ips(theirs, ["10.0.0.3"])
    del mixed.nacos.data[key_of(theirs)]  # Our nodes drop it once the ring is stable.
    mixed.wait_ips(theirs, [])
    mixed.wait_ips(kept, ["10.0.0.4"])


@pytest.mark.requirement("R18")
@pytest.mark.endpoint("POST /nacos/v1/ns/service/status", "GET /nacos/v1/ns/instance/statuses")
def test_health_changes_propagate_to_nacos(mixed: MixedCluster) -> None:
    """Nacos ignores health in pulled lists.

    It requests statuses after we respond to its checksums with ours.
    """
    service = mixed.service_of(mixed.addresses[0])
    short_timeout = '{"preserved.heart.beat.timeout":"100","preserved.ip.delete.timeout":"3600000"}'
    mixed.nodes[0].request(
        "POST", INSTANCE, params=instance_params(service, "10.0.0.1") | {"metadata": short_timeout}
    )
    mixed.nodes[0].request("POST", INSTANCE, params=instance_params(service, "10.0.0.2"))
    wait_health(mixed, service, {"10.0.0.1": False, "10.0.0.2": True})
    long_lived = instance_params(service, "10.0.0.1")
    mixed.nodes[0].request("POST", INSTANCE, params=long_lived)
    wait_health(mixed, service, {"10.0.0.1": True, "10.0.0.2": True})


@pytest.mark.requirement("R24")
def test_client_that_only_nacos_has_timed_out_becomes_healthy_there(mixed: MixedCluster) -> None:
    service = mixed.service_of(mixed.addresses[0])
    mixed.nodes[0].request("POST", INSTANCE, params=instance_params(service, "10.0.0.1"))
    mixed.wait_ips(service, ["10.0.0.1"])
    mixed.nacos.time_out_clients(service)
    wait_health(mixed, service, {"10.0.0.1": True})


def test_service_writes_succeed_although_their_nacos_owner_has_no_majority(mixed: MixedCluster) -> None:
    params = {"serviceName": mixed.service_of(mixed.nacos.address)}
    for method in ("POST", "DELETE"):
        assert mixed.nodes[0].request(method, "/nacos/v1/ns/service", params=params).text == "ok"


@pytest.mark.requirement("R14")
def test_snapshots_load_in_both_directions(tmp_path: Path) -> None:
    service = "DEFAULT_GROUP@@before"
    with ExitStack() as stack:
        mixed = MixedCluster(stack, tmp_path)
        mixed.nacos.members = [mixed.nacos.address]
        mixed.nacos.request("POST", instance_params(service, "10.0.0.1"))
        mixed.nacos.members = mixed.addresses
        node = mixed.start("s1")
        node.await_state("loaded", lambda s: s["loaded"] and f"public##{service}" in s["services"])
        mixed.nacos.data.clear()
        mixed.nacos.load_from(mixed.addresses[0])
        assert mixed.nacos.ips(service) == ["10.0.0.1"]


def wait_health(mixed: MixedCluster, service: str, expected: dict[str, bool]) -> None:
    """Wait until the fake server lists this health, sending its status messages meanwhile."""

    def after_status() -> dict[str, bool]:
        mixed.nacos.status_to_all()
        return mixed.nacos.health(service)

    wait_for(f"Nacos lists {expected}", after_status, lambda h: h == expected, START_REAL_S)


def last_checksums(mixed: MixedCluster, source: str) -> dict[str, Any]:
    """Return the checksums that this member sent most recently."""
    received = mixed.nacos.requests_to("PUT", "/nacos/v1/ns/distro/checksum")
    return next((json.loads(h.body) for h in reversed(received) if h.query["source"] == source), {})

"""Deletes between real nodes and a fake Nacos server, which has no delete message and names no ring."""

import time
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest

from cutheal.harness.machine.waits.waiting import wait_for
from tests.doubles.nacos_formats import key_of
from tests.nodecore.runtime.mixed_cluster import INSTANCE, TIME_SCALE, MixedCluster, instance_params
from tests.nodecore.runtime.node_process import START_REAL_S

pytestmark = pytest.mark.requirement("R15")


@pytest.fixture
def mixed(tmp_path: Path) -> Iterator[MixedCluster]:
    """Yield a cluster whose nodes the test still has to start."""
    with ExitStack() as stack:
        yield MixedCluster(stack, tmp_path)


@pytest.mark.requirement("R13")
def test_checksums_without_a_ring_delete_only_after_two_periods_of_a_stable_ring(mixed: MixedCluster) -> None:
    """Until then, a list may be missing from the checksums only because the server has another ring."""
    verify_s = 30
    started_real_s = time.monotonic()
    s1, _ = mixed.start_all("--set", f"timings.verify_s={verify_s}").nodes
    deleted, kept = (mixed.service_of(mixed.nacos.address) for _ in range(2))
    for service in (deleted, kept):
        s1.request("POST", INSTANCE, params=instance_params(service, "10.0.0.1"))
        mixed.wait_ips(service, ["10.0.0.1"])
    del mixed.nacos.data[key_of(deleted)]
    mixed.wait_ips(deleted, [])
    assert time.monotonic() - started_real_s >= 2 * verify_s * TIME_SCALE
    mixed.wait_ips(kept, ["10.0.0.1"])


@pytest.mark.requirement("R12")
def test_verify_propagates_a_delete_that_nacos_does_not_support(mixed: MixedCluster) -> None:
    """The delete must not stay pending, and our next checksums make Nacos drop the key."""
    node = mixed.start_all().nodes[0]
    service = mixed.service_of(mixed.addresses[0])
    node.request("POST", INSTANCE, params=instance_params(service, "10.0.0.1"))
    mixed.wait_ips(service, ["10.0.0.1"])
    assert node.request("DELETE", "/nacos/v1/ns/service", params={"serviceName": service}).text == "ok"
    node.await_state("no pending writes", lambda s: s["pending"] == 0)
    wait_for(
        "Nacos to receive the delete",
        lambda: mixed.nacos.requests_to("DELETE", "/nacos/v1/ns/distro/datum"),
        lambda received: any(service in h.body.decode() for h in received),
        START_REAL_S,
    )
    mixed.wait_ips(service, [])
    assert key_of(service) not in mixed.nacos.data

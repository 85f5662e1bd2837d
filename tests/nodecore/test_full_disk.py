"""A node whose disk has no space for the Raft log stays up, reports it, and recovers later (R3)."""

import os
import resource
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from cutheal.harness.cluster import Cluster
from cutheal.harness.cluster.nodes.node import Node
from cutheal.harness.http.client import ApiError
from cutheal.harness.machine.sockets.ports import Reservations
from cutheal.harness.machine.waits.waiting import wait_for
from cutheal.harness.nodecore_program.client import Instance, NodeApi
from tests.nodecore.runtime.node_process import START_REAL_S, node_process

DISK_BYTES = 2_000_000
"""Enough for the log's reserved space and a few records."""
LARGE_VALUE = "x" * 80_000
WITHIN_S = 600.0

pytestmark = pytest.mark.requirement("R3")


@pytest.fixture
def instance() -> Iterator[Instance]:
    """Yield an instance on a reserved port, because nodes send health checks to persistent instances."""
    with Reservations() as ports:
        host, _, port = ports.reserve(1)[0].rpartition(":")
        yield Instance(host, int(port))


def write_services(api: NodeApi, instance: Instance, count: int) -> Iterator[str]:
    """Register an instance in `count` services, retrying indeterminate writes.

    Yield each acknowledged name.
    """
    for number in range(count):
        acknowledged = False
        while not acknowledged:
            try:
                api.register(f"much{number}", instance, ephemeral=False, metadata=f"much={LARGE_VALUE}")
                acknowledged = True
            except ApiError as error:
                if error.is_definite:
                    raise
        yield f"much{number}"


def fill(api: NodeApi, instance: Instance) -> list[str]:
    """Write until the node refuses, and return the acknowledged services."""
    confirmed: list[str] = []
    with pytest.raises(ApiError) as refused:
        confirmed.extend(write_services(api, instance, 2 * DISK_BYTES // len(LARGE_VALUE)))
    assert (refused.value.status, refused.value.is_definite) == (503, True)
    assert "disk" in refused.value.message
    return confirmed


def assert_all_listed(api: NodeApi, instance: Instance, services: list[str]) -> None:
    for service in services:
        assert api.instances(service) == [instance], service


@contextmanager
def file_size_limit(node: Node) -> Iterator[None]:
    """Limit the node's file size, so that larger writes fail with EFBIG."""
    soft, hard = resource.prlimit(node.pid, resource.RLIMIT_FSIZE)
    resource.prlimit(node.pid, resource.RLIMIT_FSIZE, (DISK_BYTES, hard))
    try:
        yield
    finally:
        resource.prlimit(node.pid, resource.RLIMIT_FSIZE, (soft, hard))


@pytest.mark.cluster(nodes=3, cp=True)
def test_leader_with_a_full_disk_rejects_writes_and_keeps_acknowledged_ones(
    cluster: Cluster, instance: Instance
) -> None:
    """Writes resume once there is space, and a SIGKILL loses nothing."""
    leader = cluster.wait_leader(within_s=WITHIN_S)
    follower = next(node for node in cluster.nodes if node is not leader)
    with file_size_limit(leader):
        confirmed = fill(follower.api, instance)
        assert "disk" in leader.raft.problem
        assert_all_listed(leader.api, instance, confirmed)
    follower.api.register("after", instance, ephemeral=False)
    leader.kill()
    leader.restart()
    cluster.wait_until(lambda: leader.api.instances("after"), [instance], within_s=WITHIN_S)
    assert_all_listed(leader.api, instance, confirmed)


@pytest.mark.cluster(nodes=3, cp=True)
def test_follower_with_a_full_disk_does_not_block_writes(cluster: Cluster, instance: Instance) -> None:
    """The other nodes form a majority, and the follower catches up once there is space."""
    leader = cluster.wait_leader(within_s=WITHIN_S)
    follower = next(node for node in cluster.nodes if node is not leader)
    with file_size_limit(follower):
        services = list(write_services(leader.api, instance, DISK_BYTES // len(LARGE_VALUE)))
        assert follower.api.instances(services[-1]) == []
        assert (follower.raft.leader, "disk" in follower.raft.problem) == (leader.name, True)
    cluster.wait_until(lambda: follower.api.instances(services[-1]), [instance], within_s=WITHIN_S)
    assert_all_listed(follower.api, instance, services)


def test_node_recovers_from_enospc_when_the_filesystem_grows(tmp_path: Path, instance: Instance) -> None:
    """The node runs on a small private tmpfs."""
    directory = tmp_path / "disk"
    directory.mkdir()
    mount = ["mount", "-t", "tmpfs", "-o", f"size={DISK_BYTES}", "none", str(directory)]
    private = ["unshare", "--user", "--map-root-user", "--mount"]
    if os.geteuid() or subprocess.run([*private, *mount], capture_output=True, check=False).returncode:
        pytest.skip("this user may not mount anything that grows")
    inside = [*private, "sh", "-c", f'{" ".join(mount)} && exec "$@"', "sh"]
    flags = ["--client-port", "0", "--raft-port", "0", "--data-dir", str(directory), "--time-scale", "0.05"]
    with node_process(tmp_path, *flags, prefix=inside) as node:
        api = NodeApi(node.ready["client_url"])
        wait_for("a leader", lambda: api.raft()["leader"], bool, START_REAL_S)
        confirmed = fill(api, instance)
        assert_all_listed(api, instance, confirmed)
        grow = ["mount", "-o", f"remount,size={10 * DISK_BYTES}", str(directory)]
        subprocess.run(["nsenter", "-t", str(node.process.pid), "--user", "--mount", *grow], check=True)
        api.register("after", instance, ephemeral=False)
        assert_all_listed(api, instance, [*confirmed, "after"])
        api.close()

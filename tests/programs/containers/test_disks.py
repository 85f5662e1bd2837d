"""A container's volumes lose their unsynced writes in a power loss."""

import os
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress

import pytest
import redis

from cutheal import Container, ExternalProgram, Unsupported
from cutheal.harness.machine.containers.reaper import disk_mount_point
from cutheal.harness.machine.disks.mount import can_attach_for
from tests.pages import ROOT
from tests.programs.containers.conftest import users_with_subordinate_ids

pytestmark = pytest.mark.takes_long  # they mostly wait for the engine

MIN_WRITES = 20
REDIS_USER = ("--user", "999")
"""The user of the official image, who must own the directories that Redis creates."""


def store(image, sync):
    arguments = ["--save", "", "--appendonly", "yes", "--appendfsync", sync]
    return ExternalProgram(
        Container(image, arguments, options=REDIS_USER),
        connect=lambda node: redis.Redis(node.host, node.port),
    )


@pytest.fixture
def can_attach(engine, several_users):
    if not can_attach_for(engine):
        pytest.skip(f"{engine} does not find what this user mounts")


def write_until_it_dies(node):
    """Return how many writes were acknowledged."""
    acknowledged = 0
    with redis.Redis(node.host, node.port) as client, suppress(redis.ConnectionError):
        while client.set(f"key {acknowledged}", "acknowledged"):
            acknowledged += 1
    return acknowledged


@pytest.mark.usefixtures("can_attach")
@pytest.mark.parametrize(("sync", "are_lost"), [("everysec", True), ("always", False)])
def test_redis_in_a_container_keeps_only_synced_writes(cluster_factory, redis_image, sync, are_lost):
    cluster = cluster_factory(program=store(redis_image, sync), nodes=1, disk=True)
    s1 = cluster["s1"]
    assert not disk_mount_point(s1.plan.container).exists()  # only the container still has the disk mounted
    with ThreadPoolExecutor(1) as client:
        acknowledged = client.submit(write_until_it_dies, s1)
        cluster.wait_until(s1.api.dbsize, lambda keys: keys > MIN_WRITES, within_s=60)
        cluster.lose_power()
    s1.restart()
    assert (s1.api.dbsize() < acknowledged.result()) is are_lost


@pytest.mark.usefixtures("can_attach")
def test_root_in_a_container_keeps_write_access_to_read_only_files(cluster_factory, redis_image):
    cluster = cluster_factory(program=ExternalProgram(Container(redis_image)), nodes=1, disk=True)
    settings = cluster["s1"].data_dir / "data/settings"
    settings.write_text("first\n")
    settings.chmod(0o444)
    result = cluster.host("s1").run(["sh", "-c", "echo second >>/data/settings; cat /data/settings"])
    assert result.stdout == "first\nsecond\n"


@pytest.fixture
def podman_user():
    """Return an unprivileged user for rootless Podman, which is how most developers run it."""
    if os.geteuid() != 0:
        pytest.skip("the tests above already run as an unprivileged user")
    users = users_with_subordinate_ids()
    if not users:
        pytest.skip("no ordinary user has subordinate ids: `useradd -m somebody` makes one")
    return users[0]


def test_disks_work_with_rootless_podman(podman_user):
    try:
        done = subprocess.run(
            [sys.executable, "-m", "pytest", "-rs", "-n0", "-pno:cacheprovider", __file__, "-kkeeps"],
            check=False,
            capture_output=True,
            text=True,
            cwd=ROOT,
            user=podman_user.pw_uid,
            group=podman_user.pw_gid,
            extra_groups=[],
            env={"HOME": podman_user.pw_dir, "PATH": os.environ["PATH"], "CUTHEAL_CONTAINERS": "podman"},
        )
    except PermissionError as refused:
        pytest.skip(f"{podman_user.pw_name} may not read this clone: {refused}")
    assert done.returncode == 0, done.stdout + done.stderr
    if " skipped" in done.stdout:
        pytest.skip(done.stdout)


@pytest.mark.usefixtures("several_users")
def test_power_loss_is_refused_if_the_engine_cannot_see_the_disk(cluster_factory, redis_image, monkeypatch):
    monkeypatch.setattr("cutheal.harness.machine.disks.mount.can_attach_for", lambda _: False)
    cluster = cluster_factory(program=store(redis_image, "always"), nodes=1, disk=True)
    with pytest.raises(Unsupported, match="root"):
        cluster.lose_power()

"""Fixtures for container tests: an engine, Docker Compose, and images built from this machine's programs."""

import os
import pwd
from pathlib import Path

import pytest

from cutheal import NoContainers
from cutheal.harness.machine.containers.engine import find_engine
from cutheal.harness.programs.compose import find_tool
from tests.programs.containers import images


@pytest.fixture(scope="session")
def engine():
    return _find_or_skip(find_engine)


@pytest.fixture(scope="session")
def compose_tool():
    return _find_or_skip(find_tool)


def _find_or_skip(find):
    try:
        return find()
    except NoContainers as error:
        pytest.skip(str(error))


@pytest.fixture(scope="session")
def redis_image(engine):
    return images.make_redis(engine)


def users_with_subordinate_ids():
    """Return the unprivileged users whose containers can have more than one user."""
    names = {line.partition(":")[0] for line in Path("/etc/subuid").read_text().splitlines()}
    return [user for user in pwd.getpwall() if user.pw_uid and user.pw_name in names]


@pytest.fixture(scope="session")
def several_users(engine):
    """Skip the test if root is the only user that a container can have."""
    if engine.is_rootless and os.getuid() not in [user.pw_uid for user in users_with_subordinate_ids()]:
        pytest.skip("this user has no subordinate ids: see `man subuid`")


@pytest.fixture(scope="session")
def can_pause(engine):
    is_podman = engine.is_podman and engine.is_rootless
    if is_podman and engine.output_of("info", "--format", "{{.Host.CgroupsVersion}}") == "v1":
        pytest.skip("rootless Podman can pause containers only with cgroups v2")


@pytest.fixture(scope="session")
def shop_images(engine, redis_image, several_users):
    images.make_postgresql(engine)
    images.make_python(engine)

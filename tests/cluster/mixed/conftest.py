"""Runs each test of this directory on the system of `system.py`, in every way that cutheal can run it."""

import os
from collections.abc import Iterator
from contextlib import ExitStack
from shutil import which
from typing import Any, NamedTuple

import pytest

from cutheal import Cluster
from cutheal.harness.machine.clocks.dilation import dilation_problem
from cutheal.harness.machine.disks.mount import DEVICE, can_attach_for
from tests.cluster.mixed import system
from tests.cluster.mixed.observations import wait_healthy
from tests.fixtures.conftest import inner, link_server
from tests.programs.containers import images
from tests.programs.containers.conftest import can_pause, compose_tool, engine

__all__ = ["can_pause", "compose_tool", "engine", "inner", "link_server"]

SPEED = 2


class Mode(NamedTuple):
    """A way to run the system. `nodes` is the name of its description in `system.py`."""

    nodes: str
    speed: int | None = None
    has_disks: bool = False

    @property
    def has_namespaces(self) -> bool:
        return self.nodes != "PROXIED"

    @property
    def has_containers(self) -> bool:
        return self.nodes == "COMPOSED"

    @property
    def keywords(self) -> dict[str, Any]:
        return {"nodes": getattr(system, self.nodes), "speed": self.speed, "disk": self.has_disks}


MODES = {
    "proxies": Mode("PROXIED"),
    "namespaces": Mode("NAMESPACED"),
    "speed": Mode("NAMESPACED", SPEED),
    "compose": Mode("COMPOSED"),
}


@pytest.fixture(scope="module", params=MODES)
def mode(request: pytest.FixtureRequest) -> Mode:
    mode = MODES[request.param]
    if missing := [name for name in ("etcd", "redis-server") if not which(name)]:
        pytest.skip(f"no {missing[0]} on PATH")
    if mode.speed and (problem := dilation_problem()):
        pytest.skip(problem)
    has_disks = os.access(DEVICE, os.R_OK | os.W_OK)
    if mode.has_containers:
        found, *_ = map(request.getfixturevalue, ("engine", "compose_tool", "can_pause"))
        for make_image in (images.make_etcd, images.make_redis, images.make_python):
            make_image(found)
        has_disks = has_disks and can_attach_for(found)
    return mode._replace(has_disks=has_disks)


@pytest.fixture(scope="module")
def idle_clusters(mode: Mode) -> Iterator[list[Cluster]]:
    """Holds the cluster that a test has left healthy for the next one."""
    clusters = []
    yield clusters
    for cluster in clusters:
        cluster.close()  # The next mode needs its slots.


@pytest.fixture
def mixed(mode: Mode, idle_clusters: list[Cluster], cluster_factory_module) -> Iterator[Cluster]:
    """The running system, with store1 as its leader. A test that does not leave it so fails."""
    is_new = not idle_clusters
    cluster = cluster_factory_module(**mode.keywords) if is_new else idle_clusters.pop()
    with ExitStack() as unless_healthy:
        unless_healthy.callback(cluster.close)  # Otherwise every later test would wait for it in vain.
        if is_new:
            wait_healthy(cluster)
        yield cluster
        wait_healthy(cluster)
        unless_healthy.pop_all()
    idle_clusters.append(cluster)

"""Upgrading a container replaces it with one of the new image, which gets the same volumes."""

import pytest
import redis

from cutheal import Container, ExternalProgram, ProgramError
from cutheal.harness.machine.disks.mount import can_attach_for
from tests.programs.containers import images

DURABLE = ["--appendonly", "yes", "--appendfsync", "always"]


@pytest.fixture(scope="module")
def next_image(engine):
    return images.make_redis(engine, "redis:next", ["ENV RELEASE=next"])


def redis_in(image, **settings):
    return ExternalProgram(
        Container(image, DURABLE, **settings),
        connect=lambda node: redis.Redis(node.host, node.port, socket_timeout=5),
        ready=lambda api: api.ping(),
        no_answer=(redis.RedisError,),
    )


def image_of(engine, node):
    return engine.output_of("inspect", "--format", "{{.Config.Image}}", node.plan.container).strip()


@pytest.mark.slow
@pytest.mark.parametrize(
    ("volumes", "disk"),
    [([], False), (["data:/data"], False), ([], True)],
    ids=["declared by the image", "named", "on a simulated disk"],
)
def test_the_new_image_gets_the_volume(cluster_factory, engine, redis_image, next_image, volumes, disk):
    if disk and not can_attach_for(engine):
        pytest.skip("mounting a disk for a container needs root or rootless Podman")
    cluster = cluster_factory(program=redis_in(redis_image, volumes=volumes), nodes=1, disk=disk)
    (s1,) = cluster.nodes
    s1.api.set("key", "kept")
    s1.restart(program=redis_in(next_image, volumes=volumes))
    assert (image_of(engine, s1), s1.api.get("key")) == (next_image, b"kept")
    s1.restart(wipe=True)
    assert (image_of(engine, s1), s1.api.get("key")) == (next_image, None)
    cluster.close()
    assert engine.names_of("volume", s1.plan.container) == []


def test_an_image_that_would_miss_the_data_or_the_port_is_rejected(cluster_factory, redis_image, next_image):
    (s1,) = cluster_factory(program=redis_in(redis_image, volumes=["data:/data"]), nodes=1).nodes
    s1.api.set("key", "kept")
    with pytest.raises(ProgramError, match="data:/data"):
        s1.restart(program=redis_in(next_image))
    with pytest.raises(ProgramError, match="6380"):
        s1.restart(program=redis_in(next_image, volumes=["data:/data"], port=6380))
    assert s1.api.get("key") == b"kept"
    assert {condition for _, condition in s1.conditions} == {"running"}
    s1.restart(program=redis_in(next_image), wipe=True)
    assert s1.api.get("key") is None

"""Simulated clusters in which all or some members have `verify_by=checksums` (R13)."""

from dataclasses import replace

import pytest

from cutheal.nodecore.config import VerifyBy
from cutheal.nodecore.core.model.messages import FetchSnapshot, VerifyDigest, VersionedMessage
from cutheal.nodecore.core.model.operations import DeleteService, DeregisterInstance
from tests.nodecore.core.simulated_client import instance
from tests.nodecore.core.world import World
from tests.nodecore.core.world_helpers import A, B, C, both_ways, lists, register

pytestmark = pytest.mark.requirement("R13")

CHECKSUMS, VERSIONS = VerifyBy.CHECKSUMS, VerifyBy.VERSIONS
REGISTERED = ["10.1.0.1"]

each_mixture = pytest.mark.parametrize(
    "settings",
    [
        (CHECKSUMS, CHECKSUMS, CHECKSUMS),
        (CHECKSUMS, VERSIONS, VERSIONS),
        (VERSIONS, VERSIONS, CHECKSUMS),
        (CHECKSUMS, CHECKSUMS, VERSIONS),
    ],
    ids="-".join,
)


def start(world: World, address: str, verify_by: VerifyBy) -> None:
    world.start(address, replace(world.config(address), verify_by=verify_by))


def world_with_three_services(*settings: VerifyBy) -> World:
    world = World(boot=False)
    for address, verify_by in zip(world.addresses, settings, strict=True):
        start(world, address, verify_by)
    world.run(1.0)
    for service in (A, B, C):
        register(world, world.addresses[0], service)
    world.run(2.0)
    assert_all_list(world, A, B, C)
    return world


def assert_all_list(world: World, *services: str) -> None:
    for node in world.addresses:
        assert lists(world, node) == dict.fromkeys(services, REGISTERED), node


def delete(world: World, node: str, service: str) -> None:
    world.ask(node, DeleteService(namespace="public", service=service))


@each_mixture
def test_versions_travel_only_between_members_that_both_use_them(settings: tuple[VerifyBy, ...]) -> None:
    world = world_with_three_services(*settings)
    world.run(10.0)
    versioned = [node for node, own in zip(world.addresses, settings, strict=True) if own is VERSIONS]
    pairs = {
        (source, call.target) for _, source, call in world.calls if isinstance(call.message, VersionedMessage)
    }
    assert pairs == {(source, target) for source in versioned for target in versioned if source != target}
    versioned_load = FetchSnapshot(supports_versions=True)
    assert {source for _, source, call in world.calls if call.message == versioned_load} == set(versioned)


@each_mixture
def test_deletes_on_both_sides_of_a_partition_hold_after_the_heal(settings: tuple[VerifyBy, ...]) -> None:
    world = world_with_three_services(*settings)
    s1, s2, s3 = world.addresses
    world.cut(both_ways([s1, s2], [s3]))
    world.run(30.0)
    delete(world, s1, C)
    delete(world, s3, A)
    world.run(30.0)
    world.heal()
    world.run(20.0)
    assert_all_list(world, B)


@each_mixture
def test_member_that_restarts_empty_behind_a_cut_deletes_nothing(settings: tuple[VerifyBy, ...]) -> None:
    world = world_with_three_services(*settings)
    s1, s2, s3 = world.addresses
    world.refuse(both_ways([s1, s2], [s3]))
    world.kill(s3)
    start(world, s3, settings[2])
    world.run(30.0)
    world.heal()
    world.run(20.0)
    assert_all_list(world, A, B, C)


@pytest.mark.parametrize(("old", "new"), [(VERSIONS, CHECKSUMS), (CHECKSUMS, VERSIONS)])
def test_rolling_restart_changes_the_setting_and_keeps_the_data(old: VerifyBy, new: VerifyBy) -> None:
    world = world_with_three_services(old, old, old)
    remaining = [A, B, C]
    for node in world.addresses:
        world.kill(node)
        start(world, node, new)
        world.run(1.0)
        delete(world, node, remaining.pop(0))
        world.run(20.0)
        assert_all_list(world, *remaining)


def test_members_stop_settling_with_a_peer_that_restarts_without_versions() -> None:
    """Members settle only if they name the same peers, and one that starts later cannot name this peer."""
    world = world_with_three_services(VERSIONS, VERSIONS, VERSIONS)
    s1, s2, s3 = world.addresses
    world.run(10.0)
    world.kill(s3)
    start(world, s3, CHECKSUMS)
    world.run(20.0)
    digests = [call.message for _, _, call in world.calls if isinstance(call.message, VerifyDigest)]
    assert digests[-1].members == (s1, s2)


@pytest.mark.parametrize(("verify_by", "after_heal"), [(VERSIONS, []), (CHECKSUMS, REGISTERED)])
def test_only_versions_keep_a_deregistration_whose_node_dies_before_the_heal(
    verify_by: VerifyBy, after_heal: list[str]
) -> None:
    """This is the manual's reason for the default."""
    world = world_with_three_services(verify_by, verify_by, verify_by)
    s1, s2, s3 = world.addresses
    world.cut(both_ways([s1, s2], [s3]))
    world.run(30.0)
    listed = instance(A, REGISTERED[0])
    world.ask(
        s2,
        DeregisterInstance(
            namespace="public", service=A, ip=listed.ip, port=listed.port, cluster=listed.cluster
        ),
    )
    world.run(2.0)
    assert lists(world, s1)[A] == []
    world.kill(s2)
    world.heal()
    world.run(20.0)
    assert lists(world, s1)[A] == lists(world, s3)[A] == after_heal


def test_versioned_list_from_a_peer_that_has_missed_the_restart_is_refused_and_sent_again() -> None:
    world = world_with_three_services(VERSIONS, VERSIONS, VERSIONS)
    s1, _, s3 = world.addresses
    world.kill(s3)
    start(world, s3, CHECKSUMS)
    world.run(0.2)
    delete(world, s1, A)
    world.run(1.2)
    assert world.state(s1).pending == 1
    world.run(6.0)
    assert world.state(s1).pending == 0
    assert_all_list(world, B, C)

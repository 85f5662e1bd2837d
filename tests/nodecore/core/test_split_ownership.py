"""What happens to instances while several nodes consider themselves the owner of a service (R23b)."""

from collections.abc import Callable, Sequence

import pytest

from cutheal.nodecore.config import Profile, Timings
from tests.nodecore.core import simulated_client
from tests.nodecore.core.simulated_client import Agent
from tests.nodecore.core.world import Edge
from tests.nodecore.core.world_helpers import (
    IPS,
    A,
    B,
    C,
    both_ways,
    lists,
    missing,
    owner,
    register,
    with_agents,
)

ALL = sorted(IPS.values())

# Each of these cuts leaves a node that reaches two nodes that cannot reach each other.

CUTS: dict[str, Callable[[Sequence[str]], list[Edge]]] = {
    "only S2 and S3": lambda nodes: both_ways([nodes[1]], [nodes[2]]),
    "S1 to S3 one way": lambda nodes: [(nodes[0], nodes[2])],
    "S3 to S1 one way": lambda nodes: [(nodes[2], nodes[0])],
    "halves of five bridged by the third": lambda nodes: both_ways(nodes[:2], nodes[3:]),
    "five in a ring": lambda nodes: [
        edge for number in range(5) for edge in both_ways([nodes[number]], [nodes[(number + 2) % 5]])
    ],
}


@pytest.mark.requirement("R23b")
@pytest.mark.parametrize("cut", CUTS)
@pytest.mark.parametrize("profile", Profile)
def test_lists_are_complete_after_a_non_transitive_cut_heals(cut: str, profile: Profile) -> None:
    """The heartbeats are spread over several owners, so lists may flap, except under `corrected`."""
    world = with_agents(0, 5 if "five" in cut else 3, profile)
    world.cut(CUTS[cut](world.addresses))
    for second in range(115):
        if second == 90:
            world.heal()
        world.run(1.0)
        if profile is Profile.CORRECTED:
            assert missing(world, world.addresses, [A, B, C], *ALL) == [], second
    for node in world.addresses:
        assert lists(world, node) == dict.fromkeys((A, B, C), ALL)


@pytest.mark.requirement("R23b")
@pytest.mark.parametrize("seed", range(5, 10))
def test_corrected_profile_expires_nothing_while_a_cut_is_undetected(
    seed: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Reports fail slowly, as on a busy machine, and the cut-off nodes absorb heartbeats meanwhile."""
    monkeypatch.setattr(simulated_client, "REQUEST_TIMEOUT_S", 6.0)
    world = with_agents(seed, 5, Profile.CORRECTED, Timings(report_timeout_s=14.0, forward_timeout_s=14.0))
    world.cut(CUTS["halves of five bridged by the third"](world.addresses))
    world.run(60.0)
    assert [log for _, _, log in world.logs if log.event == "instance_unhealthy"] == []


@pytest.mark.requirement("R18", "R23b")
def test_corrected_profile_expires_a_dead_client_only_after_the_rings_agree() -> None:
    """The timeouts start at the heal."""
    world = with_agents(1, profile=Profile.CORRECTED)
    _, s2, s3 = world.addresses
    lasting, dying = (Agent(world, name, f"10.2.0.{name[1]}", [A]) for name in ("C7", "C8"))
    world.run(5.0)
    world.cut(both_ways([s2], [s3]))
    dying.stop()
    world.run(100.0)
    assert missing(world, world.addresses, [A], dying.ip) == []
    world.heal()
    world.run(50.0)
    assert [lists(world, node)[A] for node in world.addresses] == [[*ALL, lasting.ip]] * 3


@pytest.mark.requirement("R11")
def test_documented_profile_loses_one_of_two_registrations_during_a_failover() -> None:
    """S1 and S2 both act as the owner, and one whole list overwrites the other."""
    world = with_agents(2)
    s1, s2, s3 = world.addresses
    world.kill(s3)
    world.run_until("S2 has noticed", lambda: owner(world, s2, A) == s2, within_s=6.0)
    assert owner(world, s1, A) == s1
    register(world, s1, A, "10.1.0.8")
    register(world, s2, A, "10.1.0.9")
    world.run(30.0)
    assert [lists(world, node)[A] for node in (s1, s2)] == [[*ALL, "10.1.0.9"]] * 2

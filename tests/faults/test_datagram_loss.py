"""At each cut and heal, whatever forwards datagrams is notified of the edges on which to drop them."""

from pathlib import Path

import pytest

from cutheal import Cut
from cutheal.harness.faults.topology import (
    Edge,
    groups,
)
from cutheal.harness.network.proxies.verification.matrix import FaultNotApplied
from tests.doubles.world import DEAF, LinkWorld, world_fixture


class Relay:
    """A loss observer that records its notifications."""

    def __init__(self) -> None:
        self.notifications: list[frozenset[Edge]] = []

    def on_loss(self, edges_lost: frozenset[Edge]) -> None:
        self.notifications.append(edges_lost)


world = world_fixture(scope="function", nodes=2, agents=["C1"])


def test_datagrams_are_dropped_while_any_cut_covers_their_edge(world: LinkWorld) -> None:
    links = world.links
    relay = Relay()
    links.observe_loss(relay)
    first = links.cut(groups(["s1"], ["C1"]).edges, Cut.BLACKHOLE)
    second = links.cut([("s1", "s2"), ("C1", "s1")], Cut.REFUSE)
    links.heal(first)
    links.heal(second)
    both = {("s1", "C1"), ("C1", "s1")}
    assert relay.notifications == [
        frozenset(),
        frozenset(both),
        frozenset({*both, ("s1", "s2")}),
        frozenset({("s1", "s2"), ("C1", "s1")}),
        frozenset(),
    ]


def test_cut_that_fails_verification_is_rolled_back_for_datagrams_too(tmp_path: Path) -> None:
    """This proxy backend ignores toxics, so the cut cannot be verified."""
    with LinkWorld(tmp_path, nodes=2, path=DEAF) as world:
        relay = Relay()
        world.links.observe_loss(relay)
        with pytest.raises(FaultNotApplied):
            world.links.cut([("s1", "s2")], Cut.BLACKHOLE)
    assert relay.notifications == [frozenset(), frozenset({("s1", "s2")}), frozenset()]

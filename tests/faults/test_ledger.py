"""The effects that a cut has on each link, and how the effects of overlapping cuts combine."""

from random import Random

import pytest
from hypothesis import given
from hypothesis import strategies as st

from cutheal import Cut
from cutheal.harness.faults.active import ActiveCut
from cutheal.harness.faults.effects import NO_EFFECTS
from cutheal.harness.faults.ledger import Ledger, effects_of
from cutheal.harness.faults.node_links import Channel, Link
from cutheal.harness.faults.topology import (
    Edge,
)
from tests.doubles.composition import SOME_CUTS, expected_effects

LISTEN, UPSTREAM = "127.0.0.1:1", "127.0.0.1:2"


def make_link(source: str, target: str, channel: Channel = Channel.PEER) -> Link:
    return Link(source=source, target=target, channel=channel, listen=LISTEN, upstream=UPSTREAM)


AB, BA = make_link("a", "b"), make_link("b", "a")
CLIENT = make_link("C1", "a", Channel.CLIENT)
LINKS = {("a", "b"): [AB], ("b", "a"): [BA], ("C1", "a"): [CLIENT]}

some_faults = st.lists(
    st.tuples(st.sampled_from(SOME_CUTS), st.sampled_from([("a", "b"), ("b", "a")])), max_size=6
)


@given(some_faults, st.randoms(use_true_random=False))
def test_effect_lasts_while_any_fault_requires_it_in_any_order_of_healing(
    faults: list[tuple[Cut, Edge]], shuffler: Random
) -> None:
    ledger = Ledger()
    live = [add_cut(ledger, cut, edge) for cut, edge in faults]
    shuffler.shuffle(live)
    while live:
        assert ledger.desired_effects([AB, BA]) == {
            link.name: expected_effects(live, link) for link in (AB, BA)
        }
        gone = live.pop()
        ledger.end([gone])
        ledger.end([gone])
    assert ledger.desired_effects([AB, BA]) == {AB.name: NO_EFFECTS, BA.name: NO_EFFECTS}


@pytest.mark.parametrize(
    ("cuts", "expected"),
    [
        ([Cut.slow(100), Cut.BLACKHOLE], "requests lost"),
        ([Cut.HOLD, Cut.BLACKHOLE, Cut.RESET], "requests lost"),
        ([Cut.HOLD, Cut.RESET, Cut.slow(5)], "requests held"),
        ([Cut.slice(10), Cut.slice(10, 5), Cut.slice(20, 9)], "replies sliced(10,5)"),
        ([Cut.rate(20), Cut.LOSE_REPLIES, Cut.cut_after(9)], "replies lost"),
        ([Cut.REFUSE, Cut.slow(5), Cut.rate(7)], "requests slow(5,0), replies at rate(7), refused"),
    ],
    ids=str,
)
def test_strongest_effect_wins_and_blocking_effects_mask_degrading_ones(
    cuts: list[Cut], expected: str
) -> None:
    for order in (cuts, cuts[::-1]):
        ledger = Ledger()
        for cut in order:
            add_cut(ledger, cut, ("a", "b"))
        assert ledger.describe(AB, ledger.desired_effects([AB])[AB.name]) == f"peer-a-b: {expected}"


def test_link_to_a_dead_endpoint_refuses_in_addition_to_other_effects() -> None:
    ledger = Ledger()
    add_cut(ledger, Cut.slow(5), ("a", "b"))
    ledger.dead.add("b")
    wanted = ledger.desired_effects([AB, BA])
    assert ledger.describe(AB, wanted[AB.name]) == "peer-a-b: requests slow(5,0), refused (b is dead)"
    assert ledger.describe(BA, wanted[BA.name]) == "peer-b-a: replies slow(5,0)"


def add_cut(ledger: Ledger, cut: Cut, edge: Edge) -> ActiveCut:
    """Add a cut to the ledger and return it. Its `heal` does nothing."""
    fault = ActiveCut(cut, [edge], effects_of(cut, edge, LINKS), heal=lambda _: None)
    ledger.begin(fault)
    return fault


@pytest.mark.parametrize(
    ("cut", "expected"),
    [(Cut.BLACKHOLE, "refused"), (Cut.HOLD, "refused"), (Cut.slow(5), "requests slow(5,0)")],
    ids=str,
)
def test_blackhole_or_hold_refuses_the_connections_of_health_checks(cut: Cut, expected: str) -> None:
    """A TCP health check only connects, and a proxy would accept that connection."""
    probed = make_link("a", "i1", Channel.PROBE)
    effects = effects_of(cut, ("a", "i1"), {("a", "i1"): [probed]})
    assert Ledger().describe(probed, frozenset(effect for _, effect in effects)) == f"probe-a-i1: {expected}"


@pytest.mark.parametrize("name", ["", "a b", "a/b", "a#b"])
def test_name_that_is_unsafe_in_a_url_path_is_rejected(name: str) -> None:
    """Toxiproxy does not unescape names."""
    with pytest.raises(ValueError, match="invalid name"):
        make_link(name, "b")

"""Cuts between programs that take no probes, where only opening a connection can be observed."""

from pathlib import Path

import pytest

from cutheal import Cut
from cutheal.harness.faults.topology import groups, one_way
from cutheal.harness.network.proxies.links import Links
from cutheal.harness.network.proxies.verification.matrix import Evidence, FaultNotApplied
from cutheal.harness.network.proxies.verification.targets import TargetNotAnswering
from tests.doubles.world import DEAF, LinkWorld, world_fixture
from tests.messages import in_order

CONNECTED = "o**"

unprobed_world = world_fixture(nodes=2, agents=["C1"], probing=None)


@pytest.fixture
def unprobed_links(unprobed_world: LinkWorld) -> Links:
    return unprobed_world.renewed().links


@pytest.mark.parametrize(
    ("cut", "expected"),
    [
        (Cut.BLACKHOLE, f"{CONNECTED}(oss)"),
        (Cut.slow(100), f"{CONNECTED}(olo)"),
        (Cut.REFUSE, "rrr"),
        (Cut.rate(10), f"{CONNECTED}(oo*)"),
    ],
    ids=str,
)
def test_connecting_verifies_only_the_connect_step_of_a_cut(
    unprobed_links: Links, cut: Cut, expected: str
) -> None:
    fault = unprobed_links.cut(one_way(["s1"], ["s2"]).edges, cut)
    reading = unprobed_links.verify().reading("s1", "s2")
    assert (reading.code, reading.evidence) == (expected, Evidence.CONNECT)
    assert unprobed_links.describe_cut_links() != ()
    unprobed_links.heal(fault)
    assert {cell.reading.code for cell in unprobed_links.verify()} == {CONNECTED}
    assert unprobed_links.describe_cut_links() == ()


def test_no_connection_is_kept_between_verifications(unprobed_links: Links) -> None:
    """A server that sends unsolicited data would block on a connection that is never read."""
    refused = unprobed_links.cut([("s1", "s2")], Cut.REFUSE)
    unprobed_links.cut([("s2", "s1")], Cut.BLACKHOLE)
    seen = unprobed_links.verify()
    assert [cell.reading.existing for cell in seen] == [None] * len(tuple(seen))
    unprobed_links.heal(refused)
    assert seen.as_json()[0]["evidence"] == "connect"


def test_a_refusal_without_effect_is_detected(tmp_path: Path) -> None:
    with LinkWorld(tmp_path, nodes=2, path=DEAF, probing=None) as world:
        world.links.verify()
        with pytest.raises(FaultNotApplied, match="expected connect refused") as caught:
            world.links.cut(groups(["s1"], ["s2"]).edges, Cut.REFUSE)
        found = caught.value.seen.reading("s1", "s2")
        assert [trip.connect for trip in (found.new, found.existing) if trip] == ["ok", "ok"]
        assert "* configured, not probed" in str(caught.value)
        fault = world.links.cut(groups(["s1"], ["s2"]).edges, Cut.BLACKHOLE)
        assert world.links.verify().reading("s1", "s2").code == f"{CONNECTED}(oss)"
        world.links.heal(fault)


def test_a_node_that_does_not_listen_is_named_in_the_error(unprobed_world: LinkWorld) -> None:
    world = unprobed_world.renewed()
    world.nodes["s2"][0].kill()
    with pytest.raises(TargetNotAnswering, match=in_order("s2 at", "refused")):
        world.links.cut([("s1", "s2")], Cut.BLACKHOLE)
    assert world.links.describe_cut_links() == ()

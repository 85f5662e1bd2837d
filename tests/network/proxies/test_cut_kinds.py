"""Every kind of cut has its documented matrix, toxics and effect on clients, with both backends."""

from collections.abc import Iterator

import pytest

from cutheal import Cut
from cutheal.harness.cluster.secret import cluster_secret
from cutheal.harness.faults.node_links import Channel
from cutheal.harness.faults.topology import groups, one_way
from cutheal.harness.network.proxies.links import Links
from cutheal.harness.network.proxies.toxic_mapping import is_parked
from cutheal.harness.network.proxies.verification.matrix import Evidence
from tests.doubles.peer import SILENCE_REAL_S, Caller
from tests.doubles.world import EMBEDDED, REAL, LinkWorld, world_fixture

pytestmark = pytest.mark.takes_long

WORKING = "ooo"

ROWS = [
    # The columns are: the cut from s1 to s2; the codes of the links s1->s2 and s2->s1; the toxic on s1->s2
    # with its attribute values; and the outcome of a call from s1 on an existing and on a new connection.
    ("blackhole", "oss oos", "timeout upstream 0", "silent silent"),
    ("hold", "oss oos", "latency upstream 0 3600000", "silent silent"),
    ("slow(100,20)", "olo ool", "latency upstream 20 100", "answered answered"),
    ("slow(5)", "o*o oo*", "latency upstream 0 5", "answered answered"),
    ("slow(60000)", "o** oo*", "latency upstream 0 60000", "silent silent"),
    ("refuse", "rrr ooo", "", "closed refused"),
    ("lose_requests", "oss ooo", "timeout upstream 0", "silent silent"),
    ("lose_replies", "oos ooo", "timeout downstream 0", "silent silent"),
    ("reset", "oxx ooo", "reset_peer upstream 0", "closed reset"),
    ("rate(100)", "oo* ooo", "bandwidth downstream 100", "answered answered"),
    ("slow_close(50)", "oo* ooo", "slow_close downstream 50", "answered answered"),
    ("slice(10,5)", "oo* ooo", "slicer downstream 10 5 0", "answered answered"),
    ("cut_after(10)", "oo* ooo", "limit_data downstream 10", "closed closed"),
]


world = world_fixture(REAL, EMBEDDED, nodes=3, agents=["C1"], secret=cluster_secret(1))


@pytest.fixture
def links(world: LinkWorld) -> Iterator[Links]:
    world.links.verify()
    yield world.links
    world.links.heal_all()


@pytest.mark.parametrize(("cut", "codes", "toxic", "calls"), ROWS, ids=[row[0] for row in ROWS])
def test_each_kind_of_cut_has_its_documented_effect(
    world: LinkWorld, links: Links, cut: str, codes: str, toxic: str, calls: str
) -> None:
    """The cut affects the peer and Raft links of that pair only, and the heal restores them."""
    existing, new = calls.split()
    with Caller(world.address()) as old, Caller(world.address("s2", "s1")) as other:
        for caller in (old, other):
            caller.ask("before")
            assert caller.outcome() == "answered"
        fault = links.cut(one_way(["s1"], ["s2"]).edges, Cut.parse(cut))
        seen = links.verify()
        for channel in (Channel.PEER, Channel.RAFT):
            forward, backward = (seen.reading(*pair, channel) for pair in (("s1", "s2"), ("s2", "s1")))
            assert f"{forward.code} {backward.code}" == codes
            assert forward.evidence is Evidence.PROBE
        assert {cell.reading.code for cell in seen if {cell.source, cell.target} != {"s1", "s2"}} == {WORKING}
        assert toxics_on(links) == toxic
        assert call_outcome(old, existing) == existing
        assert new_call_outcome(world, new) == new
        returned = "answered" if codes.endswith(WORKING) else existing
        assert call_outcome(other, returned) == returned
        links.heal(fault)
    assert new_call_outcome(world, "answered") == "answered"
    assert {cell.reading.code for cell in links.verify()} == {WORKING}
    assert toxics_on(links) == ""


@pytest.mark.parametrize(("cut", "expected"), [(Cut.slow(100), "oll"), (Cut.REFUSE, "rrr")], ids=str)
def test_a_partition_between_agent_and_node_acts_on_the_client_link(
    links: Links, cut: Cut, expected: str
) -> None:
    """Both directions use the one connection that the agent opens."""
    fault = links.cut(groups(["C1"], ["s1"]).edges, cut)
    seen = links.verify()
    cut_links = {
        f"{cell.source}->{cell.target}": cell.reading.code for cell in seen if cell.reading.code != WORKING
    }
    assert cut_links == {"C1->s1": expected}
    assert seen.reading("C1", "s1", Channel.CLIENT).code == expected
    links.heal(fault)


def test_connections_close_normally_after_a_reset_is_healed(world: LinkWorld, links: Links) -> None:
    """A connection that was opened under the cut would keep its SO_LINGER, so the heal closes it."""
    fault = links.cut([("s1", "s2")], Cut.RESET)
    with Caller(world.address()) as caller:
        links.heal(fault)
        assert caller.end() in ("closed", "reset")
    with Caller(world.address()) as caller:
        caller.ask("after")
        assert caller.outcome() == "answered"
        port = world.nodes["s2"][0]
        port.kill()
        assert caller.end() == "closed", "with linger it would be reset"
        port.start()


def call_outcome(caller: Caller, expected: str) -> str:
    caller.ask("under the cut")
    return caller.outcome(**timeout_for(expected))


def new_call_outcome(world: LinkWorld, expected: str) -> str:
    try:
        with Caller(world.address()) as caller:
            caller.ask("anew")
            return caller.outcome(**timeout_for(expected))
    except ConnectionRefusedError:
        return "refused"


def timeout_for(expected: str) -> dict[str, float]:
    return {"within_real_s": SILENCE_REAL_S} if expected == "silent" else {}


def toxics_on(links: Links) -> str:
    """Describe the active toxics from s1 to s2, ignoring parked ones."""
    acting = [toxic for toxic in links.server.proxies()["w1-peer-s1-s2"].toxics if not is_parked(toxic)]
    assert {toxic.toxicity for toxic in acting} <= {1.0}
    return ", ".join(
        " ".join([toxic.type, toxic.stream, *(str(value) for _, value in sorted(toxic.attributes.items()))])
        for toxic in acting
    )

"""Every cut and heal is verified. These tests use the real Toxiproxy and nodes that respond to probes."""

import pickle
from collections.abc import Callable
from pathlib import Path
from types import SimpleNamespace

import pytest

from cutheal.harness.faults.cut import Cut
from cutheal.harness.faults.effects import Effect, EffectKind, Stream
from cutheal.harness.faults.node_links import Channel, Link, Target
from cutheal.harness.faults.topology import groups, halves, one_way
from cutheal.harness.machine.sockets.ports import Reservations
from cutheal.harness.machine.waits.waiting import wait_for
from cutheal.harness.network.proxies.links import Links
from cutheal.harness.network.proxies.verification.comparison import VerificationResult
from cutheal.harness.network.proxies.verification.expectations import blocks_replies, expected_reading
from cutheal.harness.network.proxies.verification.matrix import LEGEND, Evidence, FaultNotApplied, StepOutcome
from cutheal.harness.network.proxies.verification.prober import LinkCheck, Prober
from cutheal.harness.network.proxies.verification.targets import Targets
from tests.doubles.standin import StandIn
from tests.doubles.world import DEAF, LinkWorld, codes, world_fixture
from tests.messages import in_order

WORKING = "ooo"


used_world = world_fixture(nodes=3, agents=["C1"])


def test_cutting_a_node_from_an_agent_drops_only_replies(links: Links) -> None:
    links.cut([("s1", "C1")], Cut.BLACKHOLE)
    assert codes(links, Channel.CLIENT) == {"C1->s1": "oos"}


def test_heal_all_ends_every_fault_and_healing_again_has_no_effect(links: Links) -> None:
    fault = links.cut(halves(["s1", "s2", "s3"]).edges, Cut.BLACKHOLE)
    links.cut(one_way(["s2"], ["s3"]).edges, Cut.REFUSE)
    assert links.describe_cut_links() == (
        "peer-s1-s2: requests lost, replies lost",
        "peer-s1-s3: requests lost, replies lost",
        "peer-s2-s1: requests lost, replies lost",
        "peer-s2-s3: refused",
        "peer-s3-s1: requests lost, replies lost",
    )
    links.heal_all()
    links.heal(fault)
    assert links.describe_cut_links() == ()
    assert codes(links) == {}


@pytest.mark.parametrize(
    ("cut", "values"),
    [
        (
            lambda links: links.cut([("s1", "s9")], Cut.BLACKHOLE),
            in_order("s9", "s1, s2, s3, C1"),
        ),
        (lambda links: links.cut([("s1", "C1")], Cut.REFUSE), in_order("refuse", "s1->C1")),
        (lambda links: links.cut([], Cut.REFUSE), in_order("refuse", "no edge")),
    ],
)
def test_a_cut_that_affects_no_link_is_rejected(
    links: Links, cut: Callable[[Links], object], values: str
) -> None:
    with pytest.raises(ValueError, match=values):
        cut(links)


def test_toxics_changed_by_the_test_fail_the_next_verification(links: Links) -> None:
    """The probes all succeed, so the error omits the two identical tables."""
    proxy = links.toxiproxy().get_proxy("w1-peer-s1-s2")
    proxy.add_toxic(name="mine", type="latency", attributes={"latency": 1})
    with pytest.raises(FaultNotApplied, match=in_order("peer-s1-s2", "mine")) as caught:
        links.verify()
    assert caught.value.expected.lines() == caught.value.seen.lines()
    assert LEGEND not in str(caught.value)
    with pytest.raises(FaultNotApplied, match="mine"):
        links.cut([("s2", "s3")], Cut.BLACKHOLE)
    assert links.describe_cut_links() == ()
    proxy.destroy_toxic("mine")
    fault = links.cut([("s1", "s2")], Cut.rate(kb=7))
    proxy.destroy_toxic("cut_rate_downstream")
    proxy.add_toxic(type="bandwidth", stream="downstream", name="cut_rate_downstream", attributes={"rate": 8})
    with pytest.raises(FaultNotApplied, match=in_order("rate(8)", "rate(7)")):
        links.heal(fault)
    links.verify()


def test_the_error_shows_both_matrices_side_by_side(tmp_path: Path) -> None:
    with LinkWorld(tmp_path, nodes=2, agents=["C1"]) as world:
        world.links.verify()
        world.links.toxiproxy().get_proxy("w1-peer-s1-s2").disable()
        with pytest.raises(FaultNotApplied) as caught:
            world.links.cut([("C1", "s1")], Cut.BLACKHOLE)
    assert pickle.loads(pickle.dumps(caught.value)).wrong == caught.value.wrong, "xdist pickles the error"
    assert str(caught.value).splitlines() == [
        "cutting blackhole C1->s1: 1 link is not as intended",
        "  peer-s1-s2: the proxy backend reports refused, expected no fault; on a new connection expected "
        "connect ok, request ok, reply ok, seen connect refused, request refused, reply refused",
        "  expected            seen",
        "  peer  s1   s2       peer  s1   s2",
        "  s1         ooo      s1         rrr",
        "  s2    ooo           s2    ooo",
        "  client  s1   s2     client  s1   s2",
        "  C1      oss  ooo    C1      oss  ooo",
        LEGEND,
    ]


INTENDED = {
    "blackhole": "oss",
    "hold": "oss",
    "slow(100)": "oll",
    "lose_requests": "oss",
    "lose_replies": "oos",
    "refuse": "rrr",
    "reset": "oxx",
}


def test_a_backend_that_only_pretends_to_cut_is_detected(tmp_path: Path) -> None:
    with LinkWorld(tmp_path, nodes=2, agents=["C1"], path=DEAF) as world:
        world.links.verify()
        for cut, expected in INTENDED.items():
            with pytest.raises(FaultNotApplied) as caught:
                world.links.cut(groups(["s1"], ["s2", "C1"]).edges, Cut.parse(cut))
            wrong = {line.partition(":")[0] for line in caught.value.wrong}
            assert {"peer-s1-s2", "peer-s2-s1", "client-C1-s1"} == wrong
            assert caught.value.expected.reading("s1", "s2").code.startswith(expected)
            assert caught.value.seen.reading("s1", "s2").code.startswith("ooo")
            assert world.links.describe_cut_links() == ()
            world.links.verify()


def test_probe_connections_that_the_target_closed_are_reopened(world: LinkWorld) -> None:
    for port in world.nodes["s2"]:
        port.kill()
        port.start()
    assert {cell.reading.code for cell in world.links.verify()} == {WORKING}
    for port in world.nodes["s2"]:
        port.kill()
        port.start()
    fault = world.links.cut(groups(["s1"], ["s2"]).edges, Cut.BLACKHOLE)
    world.links.heal(fault)


def test_a_cut_that_ended_early_raises_at_the_heal_and_is_still_healed(links: Links) -> None:
    fault = links.cut(one_way(["s1"], ["s2"]).edges, Cut.BLACKHOLE)
    links.toxiproxy().get_proxy("w1-peer-s1-s2").destroy_toxic("cut_lost_upstream")
    with pytest.raises(FaultNotApplied, match=in_order("before healing", "s1->s2", "1 link")):
        links.heal(fault)
    assert {cell.reading.code for cell in links.verify()} == {WORKING}


def slow(*amounts: int) -> Effect:
    return Effect(EffectKind.SLOW, Stream.UPSTREAM, amounts)


@pytest.mark.parametrize(
    ("effects", "evidence", "expected", "is_blocked"),
    [
        ({Effect(EffectKind.SLOW, Stream.DOWNSTREAM, (1900, 100))}, Evidence.PROBE, "ool", False),
        ({slow(1900, 101)}, Evidence.PROBE, "o**", True),
        ({slow(5, 0), Effect.REPLIES_LOST}, Evidence.ANSWER, "o*s", True),
        ({slow(100, 0), Effect.REPLIES_LOST}, Evidence.CONNECT, "o**(ols)", True),
    ],
)
def test_only_the_observable_part_of_combined_effects_is_expected(
    effects: set[Effect], evidence: Evidence, expected: str, is_blocked: bool
) -> None:
    assert expected_reading(frozenset(effects), evidence).code == expected
    assert blocks_replies(frozenset(effects)) == is_blocked


def test_a_missing_or_redirected_proxy_is_named(links: Links) -> None:
    links.toxiproxy().get_proxy("w1-peer-s1-s2").destroy()
    with pytest.raises(FaultNotApplied, match=in_order("peer-s1-s2", "no such proxy")):
        links.verify()
    links.toxiproxy().create(name="w1-peer-s1-s2", upstream="127.0.0.1:9")
    with pytest.raises(FaultNotApplied, match=in_order("peer-s1-s2", "127.0.0.1:9")):
        links.verify()


def test_udp_mismatches_and_bypasses_fail_the_verification(
    links: Links, monkeypatch: pytest.MonkeyPatch
) -> None:
    fakes = {
        "datagrams": SimpleNamespace(inspect=lambda: VerificationResult(mismatches=("push-s1-C1",))),
        "bypass_monitor": SimpleNamespace(sync_cuts=lambda *_: ("push-s1-C1",)),
    }
    for name, seen in fakes.items():
        with monkeypatch.context() as patch:
            patch.setattr(links, name, seen)
            with pytest.raises(FaultNotApplied, match="push-s1-C1"):
                links.verify()


def test_a_reply_that_leaks_during_a_cut_is_seen_as_late() -> None:
    """An unanswered probe stays open, so that a later arrival or reply is noticed."""
    with Reservations() as ports:
        slow, quick = ports.reserve(2)
        with StandIn(slow) as link_end, StandIn(quick) as target:
            targets = Targets()
            targets.add(Target(endpoint="s2", channel=Channel.PEER, upstream=quick, control=quick))
            prober = Prober(targets)
            link = Link(source="s1", target="s2", channel=Channel.PEER, listen=slow, upstream=quick)
            check = LinkCheck(link=link, effects=frozenset({Effect.REQUESTS_LOST}), needs_new_connection=True)
            link_end.pause()
            assert prober.read([check], 5.0)[link.name].code == "oss"
            target.seen |= dict.fromkeys([prober._silent_probes[link.name][0].probe_id], 1.0)
            recheck = LinkCheck(link=link, effects=check.effects, needs_new_connection=False)
            assert prober.read([recheck], 5.0)[link.name].code == "oos", "the request arrived after all"
            link_end.resume()
            reading = wait_for(
                "the late answer",
                lambda: prober.read([recheck], 5.0)[link.name],
                lambda seen: seen.code != "oos",
                10.0,
            )
            assert reading.new.reply is StepOutcome.LATE
            prober.close()

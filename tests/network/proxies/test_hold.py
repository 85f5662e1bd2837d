"""A hold delays data without losing it. Everything arrives after the heal, even if its sender has gone."""

import pytest

from cutheal import Cut
from cutheal.harness.faults.active import ActiveFault
from cutheal.harness.faults.topology import groups, one_way
from cutheal.harness.machine.processes.process import ProcessState
from cutheal.harness.machine.waits.waiting import wait_for
from cutheal.harness.network.proxies.links import Links
from cutheal.harness.network.proxies.toxic_mapping import parked_toxic_names
from cutheal.harness.network.proxies.verification.matrix import FaultNotApplied
from tests.doubles.peer import SILENCE_REAL_S, Caller
from tests.doubles.world import EMBEDDED, REAL, LinkWorld, world_fixture

WORKING = "ooo"
ARRIVAL_REAL_S = 60.0
MEGABYTES = 4_000_000


used_world = world_fixture(REAL, EMBEDDED, nodes=2)


def test_abandoned_requests_arrive_after_the_heal(world: LinkWorld, links: Links) -> None:
    hold = links.cut(groups(["s1"], ["s2"]).edges, Cut.HOLD)
    for number in range(20):
        with Caller(world.address()) as caller:
            caller.ask(f"abandoned-{number}")
            assert number or caller.outcome(within_real_s=SILENCE_REAL_S) == "silent"
    with Caller(world.address()) as waiting:
        waiting.ask("waited-for")
        assert not received_ids(world), "nothing gets through"
        links.heal(hold)
        assert waiting.outcome() == "answered"
    wait_for("what was held", lambda: received_ids(world), lambda seen: len(seen) == 21, ARRIVAL_REAL_S)


def test_replies_are_held_too(world: LinkWorld, links: Links) -> None:
    hold = links.cut(one_way(["s2"], ["s1"]).edges, Cut.HOLD)
    with Caller(world.address()) as caller:
        caller.ask("question")
        assert caller.outcome(within_real_s=SILENCE_REAL_S) == "silent"
        assert received_ids(world) == ["question"]
        links.heal(hold)
        assert caller.outcome() == "answered"
        caller.ask("next")
        assert caller.outcome() == "answered"


def test_large_replies_to_closed_clients_do_not_hang_the_heal(world: LinkWorld, links: Links) -> None:
    """Toxiproxy 2.12 hangs if a toxic with a full queue is removed."""
    hold = links.cut(one_way(["s2"], ["s1"]).edges, Cut.HOLD)
    for _ in range(5):
        with Caller(world.address()) as caller:
            caller.ask_for(2000)
            caller.ask_for(2000)
            caller.ask_for(2000)
            assert caller.outcome(within_real_s=SILENCE_REAL_S) == "silent"
    links.heal(hold)
    assert all_links_work(links)


@pytest.mark.parametrize("how", ["killed and started again", "paused"])
def test_a_restarted_or_paused_target_does_not_hang_the_heal(
    world: LinkWorld, links: Links, how: str
) -> None:
    hold = links.cut(groups(["s1"], ["s2"]).edges, Cut.HOLD)
    with Caller(world.address()) as caller:
        caller.send(b"x" * MEGABYTES)
        restart_or_pause_s2(world, how)
        links.heal(hold)
        assert caller.end() in ("closed", "reset")
    if how == "paused":
        for port in world.nodes["s2"]:
            port.resume()
        world.links.set_condition("s2", ProcessState.RUNNING)
    assert all_links_work(links)


def test_a_refusal_during_a_hold_drops_the_held_data(world: LinkWorld, links: Links) -> None:
    hold = links.cut([("s1", "s2")], Cut.HOLD)
    with Caller(world.address()) as first:
        first.ask("closed")
        refuse = links.cut([("s1", "s2")], Cut.REFUSE)
        assert first.outcome() in ("closed", "reset")
    links.heal(refuse)
    assert links.verify().reading("s1", "s2").code == "oss"
    links.heal(hold)
    assert all_links_work(links)
    assert received_ids(world) == []


def test_a_blackhole_during_a_hold_drops_the_held_data(world: LinkWorld, links: Links) -> None:
    for black_hole_ends_first in (True, False):
        hold = links.cut([("s1", "s2")], Cut.HOLD)
        with Caller(world.address()) as caller:
            caller.ask(f"swallowed-{black_hole_ends_first}")
            lost = links.cut([("s1", "s2")], Cut.BLACKHOLE)
            assert caller.outcome() in ("closed", "reset")
        for item in (lost, hold) if black_hole_ends_first else (hold, lost):
            assert links.verify().reading("s1", "s2").code == "oss"
            links.heal(item)
        assert all_links_work(links)
    assert received_ids(world) == []


def test_held_data_is_released_into_a_remaining_slow_cut(world: LinkWorld, links: Links) -> None:
    slow = links.cut([("s1", "s2")], Cut.slow(ms=100))
    hold = links.cut([("s1", "s2")], Cut.HOLD)
    with Caller(world.address()) as caller:
        caller.ask("held")
        assert caller.outcome(within_real_s=SILENCE_REAL_S) == "silent"
        links.heal(hold)
        assert links.verify().reading("s1", "s2").code == "olo"
        assert caller.outcome() == "answered"
    links.heal(slow)
    assert all_links_work(links)


def test_held_data_passes_the_parked_toxics_of_earlier_delays(world: LinkWorld, links: Links) -> None:
    """The second hold reuses the toxic of the first, which has a parked `slow` toxic behind it."""
    for earlier in (Cut.HOLD, Cut.slow(ms=50)):
        links.heal(links.cut([("s1", "s2")], earlier))
    hold = links.cut([("s1", "s2")], Cut.HOLD)
    with Caller(world.address()) as caller:
        caller.ask("held")
        assert caller.outcome(within_real_s=SILENCE_REAL_S) == "silent"
        links.heal(hold)
        assert caller.outcome() == "answered"
    proxy = links.server.proxies()["w1-peer-s1-s2"]
    assert parked_toxic_names(proxy) == {"cut_held_upstream", "cut_slow_upstream"}
    assert all_links_work(links)


def test_a_hold_that_leaked_is_detected_at_the_heal(world: LinkWorld, links: Links) -> None:
    hold = links.cut([("s1", "s2")], Cut.HOLD)
    proxy = links.toxiproxy().get_proxy("w1-peer-s1-s2")
    proxy.destroy_toxic("cut_held_upstream")
    proxy.add_toxic(
        type="latency",
        stream="upstream",
        name="cut_held_upstream",
        attributes={"latency": 3_600_000, "jitter": 0},
    )
    with pytest.raises(FaultNotApplied, match=r"just before healing hold s1->s2: 1 link") as caught:
        heal_after_leak(links, hold)
    assert "seen connect ok, request ok, reply late" in str(caught.value)
    assert all_links_work(links)


def heal_after_leak(links: Links, hold: ActiveFault) -> None:
    """Wait until the leaked reply has arrived, and heal."""
    wait_for(
        "the leaked answer",
        lambda: links.matrix().reading("s1", "s2").code,
        lambda code: "l" in code,
        ARRIVAL_REAL_S,
    )
    links.heal(hold)


def restart_or_pause_s2(world: LinkWorld, how: str) -> None:
    for port in world.nodes["s2"]:
        port.pause() if how == "paused" else port.kill()
    if how == "paused":
        world.links.set_condition("s2", ProcessState.PAUSED)
        return
    world.links.node_died("s2")
    for port in world.nodes["s2"]:
        port.start()
    world.links.node_started("s2")


def received_ids(world: LinkWorld) -> list[str]:
    """Return the IDs of the requests that have reached s2, other than probes."""
    return [item for item in world.nodes["s2"][0].seen if item != "control" and not is_probe(item)]


def is_probe(call_id: str) -> bool:
    prefix, _, number = call_id.partition("-")
    return len(prefix) == 8 and number.isdigit() and all(letter in "0123456789abcdef" for letter in prefix)


def all_links_work(links: Links) -> bool:
    return {cell.reading.code for cell in links.verify()} == {WORKING} and links.describe_cut_links() == ()

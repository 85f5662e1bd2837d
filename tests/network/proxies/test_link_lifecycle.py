"""Links stay correct while nodes die, backends are replaced, and endpoints come and go."""

import threading
from pathlib import Path
from typing import Any

import pytest

from cutheal import TargetNotAnswering
from cutheal.harness.faults.cut import Cut
from cutheal.harness.faults.node_links import Channel, Link
from cutheal.harness.faults.topology import groups, one_way
from cutheal.harness.network.proxies.links import Links
from cutheal.harness.network.proxies.proxies import Proxies
from cutheal.harness.network.proxies.toxiproxy_api import ApiCall, LinkServerDied
from cutheal.harness.network.proxies.verification import targets
from cutheal.harness.network.proxies.verification.matrix import Evidence
from tests.doubles.peer import Caller
from tests.doubles.world import LinkWorld, codes, world_fixture
from tests.measurements import hangs as measure_hangs

WORKING = "ooo"
CYCLES_MAX = 200
"""Enough to fill the buffers of an unread stream, which takes 4 MB and a tenth of a second."""


world = world_fixture(scope="function", nodes=3, agents=["C1"])


def test_links_to_a_dead_node_refuse_and_are_checked_by_configuration(world: LinkWorld) -> None:
    """An enabled proxy would make the port look open. A `refuse` cut composes with this."""
    links = world.links
    fault = links.cut(one_way(["s1"], ["s2"]).edges, Cut.REFUSE)
    for port in world.nodes["s2"]:
        port.kill()
    links.node_died("s2")
    reading = links.verify().reading("s3", "s2")
    assert (reading.code, reading.evidence) == ("(rrr/ccc)", Evidence.LINK_SERVER)
    assert links.verify().reading("s2", "s1").evidence is Evidence.PROBE
    assert "peer-s3-s2: refused (s2 is dead)" in links.describe_cut_links()
    links.heal(fault)
    assert links.verify().reading("s1", "s2").code == "(rrr/ccc)"
    for port in world.nodes["s2"]:
        port.start()
    links.node_started("s2")
    assert {cell.reading.code for cell in links.verify()} == {WORKING}
    assert {cell.reading.evidence for cell in links.verify()} == {Evidence.PROBE}


def test_an_unresponsive_target_is_named_instead_of_a_link(world: LinkWorld) -> None:
    """The silence of a node that died unnoticed must not pass for a working cut."""
    for port in world.nodes["s2"]:
        port.kill()
    with pytest.raises(TargetNotAnswering, match="s2 at"):
        world.links.cut(groups(["s1", "s3", "C1"], ["s2"]).edges, Cut.BLACKHOLE)
    assert world.links.describe_cut_links() == ()
    assert world.server.api.proxies()["w1-peer-s1-s2"].toxics == ()


def test_a_heal_takes_effect_even_if_its_verification_fails(world: LinkWorld) -> None:
    """Otherwise the next test would run in a leftover partition."""
    links = world.links
    fault = links.cut(groups(["s1", "s3"], ["s2"]).edges, Cut.REFUSE)
    for port in world.nodes["s2"]:
        port.kill()
    with pytest.raises(TargetNotAnswering, match="s2 at"):
        links.heal(fault)
    assert links.describe_cut_links() == ()
    for port in world.nodes["s2"]:
        port.start()
    links.node_started("s2")
    assert {cell.reading.code for cell in links.verify()} == {WORKING}


def test_a_target_gets_its_programs_start_timeout(world: LinkWorld, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(targets, "START_TIMEOUT_S", 0.01)
    slow = Links(Proxies(world.server.api, "w2"), targets.Targets(start_real_s=10.0))
    (listen,) = world.ports.reserve(1)
    port = world.nodes["s2"][0]
    slow.add([Link(source="s1", target="s2", channel=Channel.PEER, listen=listen, upstream=port.address)])
    port.kill()
    starting = threading.Timer(0.1, port.start)
    starting.start()
    assert {cell.reading.code for cell in slow.verify()} == {WORKING}
    starting.join()
    slow.close()


def test_a_target_that_rejects_probes_is_named_with_its_status(tmp_path: Path) -> None:
    with LinkWorld(tmp_path, nodes=2) as world:
        world.links.verify()
        for port in world.nodes["s2"]:
            port._status = "404 Not Found"
        with pytest.raises(
            TargetNotAnswering, match=r"s2 at .* \(responded with 'HTTP/1.1 404 Not Found' instead of 200"
        ):
            world.links.verify()


def test_a_replaced_backend_has_the_same_links_and_cuts(world: LinkWorld) -> None:
    links = world.links
    fault = links.cut(groups(["s1"], ["s2"]).edges, Cut.BLACKHOLE)
    links.cut(one_way(["s2"], ["s3"]).edges, Cut.REFUSE)
    before = links.describe_cut_links()
    healed = links.cut([("s3", "s1")], Cut.BLACKHOLE)
    world.server.process.kill()
    world.server.process.wait()
    with pytest.raises(LinkServerDied, match="did not respond to GET /proxies"):
        links.verify()
    with pytest.raises(LinkServerDied):
        links.cut(one_way(["s1"], ["s3"]).edges, Cut.BLACKHOLE)
    with pytest.raises(LinkServerDied):
        links.heal(healed)
    links.restore(world.replace_server())
    assert links.describe_cut_links() == before
    assert codes(links) == {"s1->s2": "oss", "s2->s1": "oss", "s2->s3": "rrr"}
    links.heal(fault)
    assert codes(links) == {"s2->s3": "rrr"}


def test_a_hung_backend_that_holds_messages_is_an_error(world: LinkWorld) -> None:
    world.links.cut([("s1", "s3")], Cut.HOLD)
    with Caller(world.address()) as client:
        client.read_stream(0)
        with pytest.raises(LinkServerDied):
            cut_and_heal_repeatedly(world.links)


def cut_and_heal_repeatedly(links: Links) -> None:
    for _ in range(CYCLES_MAX):
        links.heal(links.cut([("s2", "s1")], Cut.slow(ms=1)))


def test_the_script_that_counts_hangs_runs() -> None:
    assert measure_hangs.main(["--times", "3", "--cut", "refuse"]) == 0


def test_no_link_is_added_if_one_port_is_in_use(world: LinkWorld) -> None:
    before = world.server.api.proxies().keys()
    taken = world.nodes["s1"][0].address
    good, *_ = world.ports.reserve(1)
    link = Link(source="C2", target="s1", channel=Channel.CLIENT, listen=good, upstream=taken)
    other = Link(source="C2", target="s2", channel=Channel.CLIENT, listen=taken, upstream=taken)
    with pytest.raises(Exception, match="address already in use"):
        world.links.add([link, other])
    assert world.server.api.proxies().keys() == before
    with pytest.raises(ValueError, match="duplicate link names: peer-s1-s2"):
        world.links.add([world.links.links[0]])


def test_a_removed_endpoint_leaves_no_proxy_behind(world: LinkWorld) -> None:
    world.links.remove("s3")
    assert not [name for name in world.server.api.proxies() if "s3" in name]
    assert {cell.reading.code for cell in world.links.verify()} == {WORKING}
    world.links.close()
    assert world.server.api.proxies() == {}


def test_a_heal_uses_one_reset_unless_others_have_toxics(
    world: LinkWorld, monkeypatch: pytest.MonkeyPatch
) -> None:
    sent: list[str] = []
    batch = world.server.api.batch

    def recording_batch(calls: list[ApiCall], *others: Any) -> list[object]:
        sent.extend(map(str, calls))
        return batch(calls, *others)

    monkeypatch.setattr(world.server.api, "batch", recording_batch)
    world.links.heal(world.links.cut(groups(["s1"], ["s2", "s3"]).edges, Cut.BLACKHOLE))
    assert sent[-2:] == ["POST /reset", "GET /proxies"]
    batch(
        [ApiCall("POST", "/proxies", {"name": "theirs", "listen": "127.0.0.1:0", "upstream": "127.0.0.1:9"})]
    )
    batch([ApiCall("POST", "/proxies/theirs/toxics", {"type": "latency"})])
    world.links.heal(world.links.cut([("s1", "s2")], Cut.BLACKHOLE))
    assert len(world.server.api.proxies()["theirs"].toxics) == 1


def test_a_rejected_call_is_named_and_the_cut_rolled_back(world: LinkWorld) -> None:
    body = {
        "name": "cut_lost_upstream",
        "type": "latency",
        "stream": "upstream",
        "attributes": {"latency": 0},
    }
    world.server.api.call(ApiCall("POST", "/proxies/w1-peer-s1-s2/toxics", body))
    with pytest.raises(Exception, match="409 to POST /proxies/w1-peer-s1-s2/toxics: toxic already exists"):
        world.links.cut([("s1", "s2")], Cut.BLACKHOLE)
    assert world.links.describe_cut_links() == ()

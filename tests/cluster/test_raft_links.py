"""Cuts of Raft links are verified with the handshake between members."""

from pathlib import Path

from cutheal.harness.cluster.secret import cluster_secret
from cutheal.harness.faults.cut import Cut
from cutheal.harness.faults.node_links import Channel
from cutheal.harness.faults.topology import groups
from tests.doubles.world import EMBEDDED, REAL, LinkWorld, world_fixture

WHOLE = "ooo"
SECRET = cluster_secret(1)

world = world_fixture(REAL, EMBEDDED, nodes=3, secret=SECRET)


def test_heal_accepts_a_held_connection_that_the_target_closed_as_idle(world: LinkWorld) -> None:
    """Some servers close a connection that was silent for long. That close also proves delivery."""
    hold = world.links.cut(groups(["s1"], ["s2"]).edges, Cut.HOLD)
    for raft in world.rafts.values():
        raft.expire_connections()
    world.links.heal(hold)
    assert {cell.reading.code for cell in world.links.verify()} == {WHOLE}


def test_delay_longer_than_the_handshake_timeout_is_marked_as_unmeasured(tmp_path: Path) -> None:
    """The delay of a handshake that the target aborted is unknown, but the peer link shows the delay."""
    with LinkWorld(tmp_path, nodes=2, path=EMBEDDED, secret=SECRET) as world:
        world.links.cut([("s1", "s2")], Cut.slow(1900))
        seen = world.links.verify()
        assert seen.reading("s1", "s2").code == "olo"
        assert seen.reading("s1", "s2", Channel.RAFT).code == "o**"

"""The rounds of the scenario `failover`, in each of which the leader `a` loses its role.

They take very few writes, because many would cause a snapshot, which replaces a wrong log.
"""

from collections.abc import Sequence

from cutheal.harness.cluster.nodes.node import Node
from cutheal.harness.cluster.replication.flow import flowing
from cutheal.harness.cluster.replication.lockstep import Row, in_lockstep
from cutheal.harness.cluster.replication.stage import Round, Stage
from cutheal.harness.cluster.replication.stories import LEADER_CREATE, LEADER_DELETE, LEADER_UPDATE

__tracebackhide__ = True  # errors point at the test's own line; --full-trace shows these frames too

RESENDS = 5
"""The leader may give up on a write before the election has ended, so its clients send further ones."""

SLOW = "slow(200)"


def pending_writes(stage: Stage, a: Node, _b: Node, _c: Node) -> None:
    """The old leader must not take the successor's entries for its own pending ones.

    That takes a write that is still waiting at the heal, at a position that the successor has filled too. A
    leader that steps down accepts only the early writes, and one with a short timeout keeps only the last.
    """
    keys = stage.prepare_keys([LEADER_CREATE] * (2 * RESENDS + 1))
    changes = [change for key in keys for change in stage.changes_of(key, a, a)]
    early, last = changes[:-1], changes[-1:]
    situation = f"{a.name} had been cut off with pending writes"
    with stage.briefly(situation), flowing(stage.store) as flow, stage.separate(a):
        for share in (early[::2], early[1::2]):
            flow.add_client(share, pause_real_s=stage.fraction(1 / 6))
        if successor := stage.await_successor(a):
            filled = 0
            while filled <= flow.unacknowledged and stage.require_write(successor, a):
                filled += 1
            flow.add_client(last)
            stage.run_for(1 / 30)  # The write has to reach the log before the heal.


def restart_after_repair(stage: Stage, a: Node, _b: Node, _c: Node) -> None:
    """The old leader replaces one entry of its log, and has to remember that."""
    keys = stage.prepare_keys([LEADER_DELETE])
    with stage.briefly(f"{a.name} had been cut off with one change"):
        cut = stage.separate(a)
        with in_lockstep(stage.store, _rows(stage, keys, a, clients=1)), cut:
            stage.await_successor(a)
            stage.run_for(1 / 6)
            stage.look_across(a)
    stage.settle()
    stage.restart(a)
    stage.store.moment = f"after {a.name} had been cut off with one change, and had later restarted"


def longer_stale_log(stage: Stage, a: Node, _b: Node, _c: Node) -> None:
    """The old leader returns with the longest log, while the only other copy of a newer one is on a voter."""
    if stage.leadership.has_operator:  # The nodes hold no election.
        return
    keys = stage.prepare_keys([LEADER_UPDATE, LEADER_DELETE, *[LEADER_CREATE] * 4])
    situation = f"{a.name} had been cut off with six changes, and its successor had been killed"
    with stage.briefly(situation), stage.separate(a) as cut:
        with in_lockstep(stage.store, _rows(stage, keys, a, clients=6)):
            successor = stage.await_successor(a)
        if successor:
            with stage.down(successor):
                cut.heal()
                stage.require_majority_write(killed=successor)


def kill_under_load(stage: Stage, a: Node, _b: Node, _c: Node) -> None:
    """The leader dies with changes that are on their way, and that it must not have acknowledged."""
    keys = stage.prepare_keys([LEADER_UPDATE, LEADER_DELETE, LEADER_CREATE, *[LEADER_CREATE] * 9])
    rows = _rows(stage, keys, a, clients=3)
    with (
        stage.briefly(f"{a.name} had been killed under load, with slow messages"),
        stage.cut_from(a, SLOW) as slow,
        in_lockstep(stage.store, rows, pause_real_s=stage.fraction(1 / 20), ends_with_block=True),
    ):
        stage.run_for(1 / 6)
        with stage.down(a):
            slow.heal()
            stage.await_successor(a)


def _rows(stage: Stage, keys: Sequence[str], node: Node, *, clients: int) -> list[Row]:
    changes = [change for key in keys for change in stage.changes_of(key, node, node)]
    return [changes[start : start + clients] for start in range(0, len(changes), clients)]


ROUNDS: tuple[Round, ...] = (pending_writes, restart_after_repair, longer_stale_log, kill_under_load)

"""Isolate or kill the leader while changes are on their way.

In each round, the leader `a` loses its role. The rounds take very few writes, because many would cause a
snapshot, which replaces a wrong log.

This finds acknowledged writes that an election loses, and conflicting log entries that survive it.
"""

from collections.abc import Sequence

from cutheal.harness.checkers import Outcome
from cutheal.harness.cluster.nodes.node import Node
from cutheal.harness.cluster.replication.clients.client_threads import ClientThreads
from cutheal.harness.cluster.replication.clients.concurrent_writes import Row, in_lockstep
from cutheal.harness.cluster.replication.judging.moments import Event
from cutheal.harness.cluster.replication.rules.stories import LEADER_CREATE, LEADER_DELETE, LEADER_UPDATE
from cutheal.harness.cluster.replication.staging.stage import Round, Stage
from cutheal.harness.cluster.replication.staging.succession import (
    await_successor,
    require_majority_write,
    require_successor_write,
)

__tracebackhide__ = True  # errors point at the test's own line; --full-trace shows these frames too

WRITES_PER_CLIENT = 5
"""The leader may give up on a write before the election has ended, so each client sends further ones."""

CLIENT_PAUSE = 1 / 6
"""The time between two of those writes."""

APPEND_WAIT = 1 / 30
"""A write that has just been sent gets this long to reach the leader's log."""

REPLICATION_WAIT = 1 / 6
"""The successor's write gets this long to reach the old leader, which it must not."""

LOAD_DURATION = 1 / 6
"""A leader is under load for this long before it is killed."""

LOAD_PAUSE = 1 / 20
"""The time between two changes of each client of that load."""

SLOW = "slow(200)"


def pending_writes(stage: Stage, a: Node, _b: Node, _c: Node) -> None:
    """Heal a cut while writes are still waiting at the old leader.

    1. Cut the leader off, and let two clients keep writing to it.
    2. Wait for a successor, and send that more writes than the old leader has left unacknowledged.
    3. Send the old leader one more write, and heal the cut.

    This finds a leader that matches waiting clients to entries by their index alone. It takes the successor's
    entries for its own, and acknowledges writes that are lost. A leader that steps down accepts only the
    writes of step 1, and one with a short timeout keeps only that of step 3.
    """
    keys = stage.prepare_keys([LEADER_CREATE] * (2 * WRITES_PER_CLIENT + 1))
    changes = [change for key in keys for change in stage.changes_of(key, a, a)]
    early, last = changes[:-1], changes[-1:]

    def count_unacknowledged() -> int:
        return sum(write.outcome is not Outcome.OK for key in keys for write in stage.client.changes_of(key))

    with (
        stage.short_round(Event.PENDING_WRITES.of(a)),
        ClientThreads(stage.client) as threads,
        stage.separate(a),
    ):
        for share in (early[::2], early[1::2]):
            threads.send(share, pause_real_s=stage.real_s(CLIENT_PAUSE))
        if successor := await_successor(stage, a):
            filled = 0
            while filled <= count_unacknowledged() and require_successor_write(stage, successor, a):
                filled += 1
            threads.send(last)
            stage.wait(APPEND_WAIT)


def restart_after_repair(stage: Stage, a: Node, _b: Node, _c: Node) -> None:
    """Restart the old leader after it has replaced an entry of its log.

    1. Cut the leader off, and send it one change.
    2. Wait until a successor has accepted a write, and heal the cut.
    3. Wait until the nodes agree, and restart the old leader.

    This finds a node that discards a conflicting entry only in memory, and replays it after a restart.
    """
    keys = stage.prepare_keys([LEADER_DELETE])
    with stage.short_round(Event.ONE_STALE_CHANGE.of(a)):
        cut = stage.separate(a)
        with in_lockstep(stage.client, stage.verdict, _rows(stage, keys, a, clients=1)), cut:
            await_successor(stage, a)
            stage.wait(REPLICATION_WAIT)
            stage.look_across(a)
    stage.settle()
    stage.restart(a)
    stage.course.moment = Event.RESTARTED_AFTER_REPAIR.of(a)


def longer_stale_log(stage: Stage, a: Node, _b: Node, _c: Node) -> None:
    """Force an election between a node with a longer log and one with a newer log.

    1. Cut the leader off, and send it six changes at once.
    2. Wait until a successor has accepted one write.
    3. Kill the successor, heal the cut, and wait until the remaining nodes accept a write.

    This finds a vote that compares only the lengths of two logs. The old leader then wins, and overwrites the
    successor's write. The round is left out where an operator promotes the successor.
    """
    if stage.leadership.has_operator:
        return
    keys = stage.prepare_keys([LEADER_UPDATE, LEADER_DELETE, *[LEADER_CREATE] * 4])
    with stage.short_round(Event.LONGER_STALE_LOG.of(a)), stage.separate(a) as cut:
        with in_lockstep(stage.client, stage.verdict, _rows(stage, keys, a, clients=6)):
            # Overlapping attempts could all succeed, and make the newer log the longer one too.
            successor = await_successor(stage, a, overlap=False)
        if successor:
            with stage.down(successor):
                cut.heal()
                require_majority_write(stage, killed=successor)


def kill_under_load(stage: Stage, a: Node, _b: Node, _c: Node) -> None:
    """Kill the leader while its changes are on their way to the followers.

    1. Slow the leader's messages down, and let three clients write to it.
    2. Kill it, and wait until a successor has accepted a write.
    3. Start it again.

    This finds a leader that acknowledges a change before a majority has stored it.
    """
    keys = stage.prepare_keys([LEADER_UPDATE, LEADER_DELETE, *[LEADER_CREATE] * 10])
    rows = _rows(stage, keys, a, clients=3)
    with (
        stage.short_round(Event.KILLED_UNDER_LOAD.of(a)),
        stage.cut(a, stage.others(a), SLOW) as slow,
        in_lockstep(
            stage.client, stage.verdict, rows, pause_real_s=stage.real_s(LOAD_PAUSE), ends_with_block=True
        ),
    ):
        stage.wait(LOAD_DURATION)
        with stage.down(a):
            slow.heal()
            await_successor(stage, a)


def _rows(stage: Stage, keys: Sequence[str], node: Node, *, clients: int) -> list[Row]:
    """Return the changes of some keys through one node, divided among some clients."""
    changes = [change for key in keys for change in stage.changes_of(key, node, node)]
    return [changes[start : start + clients] for start in range(0, len(changes), clients)]


ROUNDS: tuple[Round, ...] = (pending_writes, restart_after_repair, longer_stale_log, kill_under_load)

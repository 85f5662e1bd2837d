"""Let several clients change the same keys at once, also during a repair.

Every story of a race has two changes of one key, which this module calls its *first* and its *second*. Those
of `TWO_NODE_RACES` go to two nodes, and those of `ONE_NODE_RACES` go to the same node. A race has a narrow
window, so each round tries many keys.

This finds ties that nodes break differently, and a repair or a rollback that overwrites a newer change.
"""

from collections.abc import Iterator, Sequence
from itertools import cycle, islice, zip_longest

from cutheal.execution.clock import monotonic
from cutheal.harness.cluster.nodes.node import Node
from cutheal.harness.cluster.replication.clients.client_threads import ClientThreads
from cutheal.harness.cluster.replication.clients.concurrent_writes import Row, in_lockstep
from cutheal.harness.cluster.replication.judging.moments import Event
from cutheal.harness.cluster.replication.rules.keys import Change
from cutheal.harness.cluster.replication.rules.stories import (
    ONE_NODE_RACES,
    STREAM_STORIES,
    TWO_NODE_RACES,
    Story,
)
from cutheal.harness.cluster.replication.staging.stage import (
    FAILED_REPLICATION_WAIT,
    QUICK_POLL_REAL_S,
    Round,
    Stage,
)
from cutheal.outcomes.verdicts import Case

__tracebackhide__ = True  # errors point at the test's own line; --full-trace shows these frames too

KEYS = 40
CLIENTS = 4

LATENCY_MS = 100
ROW_PAUSE_REAL_S = 0.02
LAGS = (1, 3, 6, 10, 15)
"""A key's second change comes so many rows after its first. That is 20 to 300 ms, around the latency."""

HEAD_START = 1 / 30
"""An older change gets this long to reach its node before the newer one is sent."""

TIMEOUT_MAX = 1 / 2
"""A change that waits for its peers is given at most this long to time out."""

HEAL_AT_TIMEOUT_SHARE = 2 / 3
"""A heal comes after this share of that timeout. The request that the cut has swallowed still times out."""

LOAD_PAUSE = 1 / 150
"""The time between two changes of a client while a node catches up."""

LOAD_CHANGES = 60
"""Each of those clients sends at most so many changes, because every new key costs several reads later."""

CATCH_UP_MIN = 1 / 6
"""The load goes on for at least this long after the heal."""

CATCH_UP_WAIT = 1 / 3
"""It then goes on until the node shows a change that it had missed, but for no longer than this."""

LOAD_AFTER_CATCH_UP = 1 / 30
"""It ends this much later."""


def same_instant(stage: Stage, a: Node, b: Node, c: Node) -> None:
    """Send two nodes a change of the same key at the same instant, for one key after another.

    This finds nodes that break a tie between two changes in different ways.
    """
    keys = _prepare(stage, TWO_NODE_RACES)
    pairs = cycle([(a, b), (b, c), (c, a)])
    with stage.short_round(Event.TWO_NODE_RACE.of()):
        _send_in_lockstep(stage, [stage.changes_of(key, *next(pairs)) for key in keys])


def one_node(stage: Stage, a: Node, b: Node, _c: Node) -> None:
    """Let four clients write to one node at once.

    1. Send `a` two changes each of two keys at the same instant, many times. Then do the same with `b`.
    2. If the store is durable, wait until the nodes agree, and restart them all.

    This finds a node that gives two changes one sequence number, or that logs them in another order than it
    applies them.
    """
    keys = _prepare(stage, ONE_NODE_RACES)
    half = len(keys) // 2
    with stage.short_round(Event.ONE_NODE_RACE.of()):
        for node, share in ((a, keys[:half]), (b, keys[half:])):
            _send_in_lockstep(stage, _in_pairs([stage.changes_of(key, node, node) for key in share]))
    if stage.is_durable:
        stage.settle()
        stage.restart(*stage.nodes)
        stage.course.moment = Event.RESTARTED_AFTER_RACE.of()


def change_in_transit(stage: Stage, a: Node, _b: Node, c: Node) -> None:
    """Change keys again while their first change is on its way to `c`.

    1. Slow the links of `c` down.
    2. Send `a` the first change of one key after another. Send each second change a little later, to `c` or
       to `a`, with delays that range from well below the latency to well above it.

    This finds a node that stores what it has fetched without looking at what has changed meanwhile.
    """
    keys = _prepare(stage, TWO_NODE_RACES + ONE_NODE_RACES)
    firsts, seconds = _firsts_and_seconds(stage, keys, a, c)
    # Client 0 sends all first changes. Each further client sends the second changes that have one lag, so no
    # client has two changes in one row.
    rows: list[list[Change | None]] = [[None] * (1 + len(LAGS)) for _ in range(len(keys) + max(LAGS))]
    for row, (first, second) in enumerate(zip(firsts, seconds, strict=True)):
        lag_number = row % len(LAGS)
        rows[row][0] = first
        rows[row + LAGS[lag_number]][1 + lag_number] = second
    with stage.short_round(Event.CHANGED_IN_TRANSIT.of(c)), stage.separate(c, cut=f"slow({LATENCY_MS})"):
        _send_in_lockstep(stage, rows, pause_real_s=ROW_PAUSE_REAL_S / stage.timing.speed)


def during_repair(stage: Stage, a: Node, _b: Node, c: Node) -> None:
    """Change the keys that `c` is just catching up on.

    1. Cut `c` off, and send the first changes to `a`.
    2. Heal the cut, and send the second changes at once, to `c` or to `a`.
    3. Repeat that with a kill and a start in place of the cut and the heal.

    This finds a repair that overwrites a newer change, and a node that numbers its changes before it has
    recovered its counter.
    """
    for event, take_away in (
        (Event.WRITES_AFTER_HEAL, stage.separate),
        (Event.WRITES_AFTER_RESTART, stage.down),
    ):
        keys = _prepare(stage, TWO_NODE_RACES + ONE_NODE_RACES, count=KEYS // 2)
        firsts, seconds = _firsts_and_seconds(stage, keys, a, c)
        with stage.short_round(event.of(c)):
            with take_away(c):
                _expect_write(stage, stage.accepting(a), f"without {c.name}")
                _send_in_lockstep(stage, _in_pairs([[change] for change in firsts]))
                stage.wait(FAILED_REPLICATION_WAIT)
            _expect_write(
                stage, stage.accepting(c), f"after the return of {c.name}; raise within_s=", Case.MISSED_ROUND
            )
            _send_in_lockstep(stage, _in_pairs([[change] for change in seconds]))
        stage.settle()


def overtaken_change(stage: Stage, a: Node, _b: Node, c: Node) -> None:
    """Let a newer change of a key succeed while an older one is waiting in vain for the peers of `c`.

    1. Drop the requests of `c` to its peers. Unlike a partition, that still lets them reach `c`.
    2. Send the first changes of some keys to `c`, and their second changes to `a`. Measure how long `c` takes
       to give up.
    3. Send the first changes of further keys to `c`. Heal the cut shortly before `c` will give up on them,
       and send their second changes to `c` too.

    This finds a node that rolls a failed change back, and erases the newer one by that. The round is left out
    if only a leader accepts writes, because step 1 would have to hit that, and would start a failover.
    """
    if stage.accepting(c) is not c:
        return
    two_node_races = _firsts_and_seconds(stage, _prepare(stage, TWO_NODE_RACES, count=CLIENTS), c, a)
    one_node_races = _firsts_and_seconds(stage, _prepare(stage, ONE_NODE_RACES, count=CLIENTS), c, c)
    with (
        stage.short_round(Event.OVERTAKEN.of(c)),
        ClientThreads(stage.client) as threads,
        stage.cut(c, stage.others(c), "lose_requests") as cut,
    ):
        began = monotonic()
        firsts, seconds = two_node_races
        for first in firsts:
            threads.send([first])
        stage.wait(HEAD_START)
        threads.send(seconds)
        threads.await_end(stage.real_s(TIMEOUT_MAX))
        timeout_real_s = monotonic() - began

        firsts, seconds = one_node_races
        for first in firsts:
            threads.send([first])
        stage.timing.run_for(HEAL_AT_TIMEOUT_SHARE * timeout_real_s)
        cut.heal()
        threads.send(seconds)
        threads.await_end(stage.timing.for_real_s)


def steady_load(stage: Stage, a: Node, _b: Node, c: Node) -> None:
    """Keep writing while `c` falls behind, and while it catches up.

    1. Cut `c` off, and let four clients create enough keys on `a` to make that compact its log.
    2. Start four further clients. One changes some of those keys again, and the others create new ones.
    3. Heal the cut, and stop the clients shortly after `c` has begun to show what it had missed.

    This finds a compaction, a snapshot or its installation that drops a change which is under way. Most keys
    get only one change, because a second would cover the loss of the first.
    """
    stories = stage.keys.select(STREAM_STORIES) or STREAM_STORIES[:1]
    keys = map(stage.keys.new, islice(cycle(stories), stage.backlog_keys // 2))
    backlog = [stage.changes_of(key, a, a) for key in keys]
    creates = [changes[0] for changes in backlog]
    later_changes = [change for changes in backlog for change in changes[1:]]
    pause_real_s = stage.real_s(LOAD_PAUSE)
    with stage.short_round(Event.STEADY_LOAD.of(c)), stage.separate(c) as cut:
        _expect_write(stage, stage.accepting(a), f"without {c.name}")  # It may have to notice the cut first.
        with ClientThreads(stage.client) as threads:
            for client in range(CLIENTS):
                threads.send(creates[client::CLIENTS])
            threads.await_end(stage.timing.for_real_s)
        with ClientThreads(stage.client) as threads:
            threads.send(later_changes[:LOAD_CHANGES], pause_real_s=pause_real_s)
            for node in (a, c):
                threads.send(_new_creates(stage, node), pause_real_s=pause_real_s)
            threads.send(_new_creates(stage, a))  # It has no pause, in case the window is narrow.
            cut.heal()
            stage.wait(CATCH_UP_MIN)  # A read may show a value that the node itself still lacks.
            newest = [create.key for create in creates[-CLIENTS:]]  # The store may have refused some.
            stage.await_value(c, newest, stage.real_s(CATCH_UP_WAIT), QUICK_POLL_REAL_S)
            stage.wait(LOAD_AFTER_CATCH_UP)


def _send_in_lockstep(stage: Stage, rows: Sequence[Row], *, pause_real_s: float = 0.0) -> None:
    with in_lockstep(stage.client, stage.verdict, rows, pause_real_s=pause_real_s):
        pass


def _expect_write(stage: Stage, node: Node, situation: str, case: Case = Case.DETAIL) -> None:
    """Wait until a node has accepted a write. In a fault, a store that needs all nodes accepts none."""
    if not stage.await_write([node]):
        waited = stage.timing.format_duration(stage.timing.within_real_s)
        stage.verdict.observe(case, f"{node.name} took no write within {waited} {situation}")


def _new_creates(stage: Stage, node: Node) -> Iterator[Change]:
    """Yield writes of new keys. Each key is made only when it is sent, because the check reads all keys."""
    for _ in range(LOAD_CHANGES):
        yield from stage.changes_of(stage.keys.new(STREAM_STORIES[0]), node, node)


def _prepare(stage: Stage, stories: Sequence[Story], count: int = KEYS) -> list[str]:
    """Return so many keys with their first values, for the selected ones of some stories in turn."""
    return stage.prepare_keys(islice(cycle(stage.keys.select(stories)), count))


def _firsts_and_seconds(
    stage: Stage, keys: Sequence[str], here: Node, there: Node
) -> tuple[list[Change], list[Change]]:
    """Return the first change of each key, and the second. Only that of a two-node race goes to `there`."""
    pairs = [stage.changes_of(key, here, there) for key in keys]
    return [first for first, _ in pairs], [second for _, second in pairs]


def _in_pairs(rows: Sequence[Row]) -> list[Row]:
    """Join each two rows into one, so that twice as many clients send at once."""
    return [[*left, *right] for left, right in zip_longest(rows[::2], rows[1::2], fillvalue=())]


ROUNDS: tuple[Round, ...] = (
    same_instant,
    one_node,
    change_in_transit,
    during_repair,
    overtaken_change,
    steady_load,
)

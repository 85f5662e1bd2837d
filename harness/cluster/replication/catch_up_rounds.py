"""The rounds of the scenario `crash_in_catch_up`: `c` is killed while it fetches what it has missed."""

from collections.abc import Sequence
from functools import partial

from cutheal.harness.checkers.history import Call, Kind
from cutheal.harness.cluster.nodes.node import Node
from cutheal.harness.cluster.replication.stage import Round, Stage

__tracebackhide__ = True  # errors point at the test's own line; --full-trace shows these frames too

FEW_KEYS = 10
MANY_KEYS = 120
"""A store may send the few as entries of its log, and the many in pages or as a snapshot."""

LATENCY_MS = 100
WATCHED_KEYS = 4
POLL_REAL_S = 0.002


def few_changes(stage: Stage, a: Node, b: Node, c: Node) -> None:
    """The node is killed as soon as it shows anything new."""
    _crash(stage, a, b, c, FEW_KEYS, delays=())


def many_changes(stage: Stage, a: Node, b: Node, c: Node) -> None:
    """The node is killed before a reply can have come, just after one, and at each sign of progress."""
    _crash(stage, a, b, c, MANY_KEYS, delays=(1.5, 3))


def _crash(stage: Stage, a: Node, b: Node, c: Node, key_count: int, delays: Sequence[float]) -> None:
    """`delays` has the times from a heal or a start to a kill, in units of the links' latency."""
    batch = stage.prepare_bulk(key_count)
    situation = f"{c.name} had been killed while it was catching up on {key_count} keys"
    with stage.briefly(situation), stage.separate(c) as cut:
        stage.play(batch, a, b)
        if not stage.is_durable:  # Otherwise a kill would excuse the loss of these changes.
            stage.read(batch, a)
        stage.run_for(1 / 6)
        with stage.separate(c, cut=f"slow({LATENCY_MS})"):
            cut.heal()
            for delay in delays:
                stage.store.run_for(delay * LATENCY_MS / 1000 / stage.speed)
                stage.restart(c)
            _kill_at_each_sign_of_progress(stage, c, batch)


def _kill_at_each_sign_of_progress(stage: Stage, node: Node, batch: Sequence[str]) -> None:
    store = stage.store
    outdated = list(batch[:: max(1, len(batch) // WATCHED_KEYS)])

    def is_outdated(key: str) -> bool:
        kind, shown = store.replicas.perform(node.name, Call(f="read", key=key))
        return kind is not Kind.OK or shown == store.keys.agreed_values.get(key)

    def has_progressed(keys: Sequence[str]) -> bool:
        return not all(map(is_outdated, keys))

    for _ in range(2):
        name = f"{node.name} to catch up"
        if not store.happens(
            name, partial(has_progressed, outdated), store.for_real_s, poll_real_s=POLL_REAL_S
        ):
            return
        stage.restart(node)
        outdated = list(filter(is_outdated, outdated))
        if not outdated:
            return


ROUNDS: tuple[Round, ...] = (few_changes, many_changes)

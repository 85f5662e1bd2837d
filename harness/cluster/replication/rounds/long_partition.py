"""Isolate the leader, and then split the nodes evenly, each for ten times `for_s`.

A store may keep its promises only until a timer ends, and then prefer to be available. So clients keep
sending changes throughout each cut.

This finds a leader that stops waiting for its replicas, and half of the nodes acting as a quorum.
"""

from collections.abc import Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager
from itertools import cycle, islice

from cutheal.execution.clock import monotonic
from cutheal.harness.cluster.nodes.node import Node
from cutheal.harness.cluster.replication.clients.client_threads import ClientThreads
from cutheal.harness.cluster.replication.judging.moments import Event, Moment
from cutheal.harness.cluster.replication.rules.keys import Change
from cutheal.harness.cluster.replication.rules.stories import LONG_CUT_STORIES
from cutheal.harness.cluster.replication.staging.stage import Round, Stage
from cutheal.harness.cluster.replication.staging.succession import await_successor

__tracebackhide__ = True  # errors point at the test's own line; --full-trace shows these frames too

CUT_DURATION = 10

CLIENT_PAUSE = 1 / 2
"""The time between two changes of each client."""

CHANGES_PER_CLIENT = round(CUT_DURATION / CLIENT_PAUSE) + 1
"""They last until the end of the cut, even if each is acknowledged at once."""


def leader_alone(stage: Stage, a: Node, b: Node, _c: Node) -> None:
    """Cut the leader off for long, while every node is sent changes.

    1. Cut the leader off, and keep sending changes to it and to its replicas.
    2. After ten times `for_s`, wait until a successor accepts a write. An operator promotes one only now.
    3. Heal the cut.

    This finds a leader that gives up waiting for its replicas, and acknowledges changes alone. It also finds
    a tombstone that expires before the old leader has seen it.
    """
    leadership = stage.leadership
    can_fail_over = len(stage.store.writers) > 1 and not leadership.why_no_failover()
    changes = _prepare_changes(stage, leadership.shard_of(a))
    with _long_cut(stage, Event.CUT_OFF.of(a), [[a], stage.others(a)], changes):
        stage.look_across(b)
        if can_fail_over:
            await_successor(stage, a)


def even_split(stage: Stage, a: Node, _b: Node, c: Node) -> None:
    """Split the nodes into equal halves for long, while both are sent changes.

    1. If the number of nodes is odd, kill one, and wait until the others accept a write without it.
    2. Split the others evenly, and keep sending changes to each of them.
    3. After ten times `for_s`, heal the cut, and start the killed node.

    This finds a quorum that is satisfied with half of the nodes, so that both halves go on alone.
    """
    killed = [c] if len(stage.nodes) % 2 else []
    running = [a, *(node for node in stage.nodes if node not in (a, *killed))]
    first_half, second_half = running[: len(running) // 2], running[len(running) // 2 :]
    changes = _prepare_changes(stage, running)
    moment = Event.SPLIT_EVENLY.of(
        *(" and ".join(node.name for node in half) for half in (first_half, second_half))
    )
    with ExitStack() as downtime:
        if killed:
            with stage.short_round(Event.DOWN.of(c)):
                downtime.enter_context(stage.down(c))
                _await_write_without(stage, c, running)
        # The killed node belongs to a side, or it would seem to connect the halves.
        with _long_cut(stage, moment, [first_half, [*second_half, *killed]], changes):
            stage.look_across(a)


def _await_write_without(stage: Stage, killed: Node, running: Sequence[Node]) -> None:
    """Wait until the running nodes have noticed a kill, so that each half is half of the members."""
    if not stage.await_write(running):
        waited = stage.timing.format_timeout(stage.timing.within_real_s)
        stage.verdict.note_fact(
            f"no node took a write within {waited} while {killed.name} was down, so the nodes may not have "
            "seen the split as even; raise within_s=, unless a write needs all nodes"
        )


def _prepare_changes(stage: Stage, nodes: Sequence[Node]) -> dict[Node, list[Change]]:
    """Return the changes for each of some nodes that takes writes. No key is changed twice."""
    writers = [node for node in nodes if node.name in stage.store.writers]
    stories = list(islice(cycle(stage.keys.select(LONG_CUT_STORIES)), CHANGES_PER_CLIENT))
    keys = stage.prepare_keys(stories * len(writers))
    # `Stage.changes_of` would spare the followers that refuse writes, which may accept them during the cut.
    return {
        node: [
            Change(node.name, key, value)
            for key in keys[number * len(stories) : (number + 1) * len(stories)]
            for value in stage.keys.new_values(key, stage.keys.stories[key].here)
        ]
        for number, node in enumerate(writers)
    }


@contextmanager
def _long_cut(
    stage: Stage, moment: Moment, sides: Sequence[Sequence[Node]], changes: Mapping[Node, Sequence[Change]]
) -> Iterator[None]:
    """Separate two sides while clients send changes. The block runs at the end, before the heal."""
    with stage.short_round(moment), stage.partition(*sides):
        began = monotonic()
        with ClientThreads(stage.client) as threads:
            for of_node in changes.values():
                threads.send(of_node, pause_real_s=stage.real_s(CLIENT_PAUSE))
            stage.wait(CUT_DURATION)
        yield
    stage.note_end_of_fault(moment, began)


ROUNDS: tuple[Round, ...] = (leader_alone, even_split)

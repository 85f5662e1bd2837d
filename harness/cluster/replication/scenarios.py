"""The scenarios. Each stages faults around the node `a`, and plays all stories inside them.

`b` and `c` are two other nodes. A scenario ends without any fault, and the check then waits for agreement.
The last four consist of short rounds, which have modules of their own.
"""

from collections.abc import Callable
from contextlib import AbstractContextManager, ExitStack, nullcontext
from typing import NamedTuple

from cutheal.harness.cluster.nodes.node import Node
from cutheal.harness.cluster.replication import catch_up_rounds, clock_rounds, failover_rounds, race_rounds
from cutheal.harness.cluster.replication.stage import Round, Stage
from cutheal.harness.cluster.replication.stories import (
    BULK_STORIES,
    FAILOVER_STORIES,
    ONE_NODE_RACES,
    SKEW_STORIES,
    STORIES,
    STREAM_STORIES,
    TWO_NODE_RACES,
    Story,
)
from cutheal.harness.cluster.replication.unusual_data import UNUSUAL_STORIES
from cutheal.harness.programs.protocol import Capability

__tracebackhide__ = True  # errors point at the test's own line; --full-trace shows these frames too

REFILL_KEYS = 120
"""An empty node has so many further keys to fetch, which may take it several requests."""


def _play_both_ways(
    stage: Stage, inject: Callable[[], AbstractContextManager[object]], situation: str, x: Node, y: Node
) -> None:
    first, second = stage.prepare()
    with stage.during(inject(), situation):
        stage.play(first, x, y)
        stage.play(second, y, x)


def _no_fault(stage: Stage, a: Node, b: Node, _c: Node) -> None:
    _play_both_ways(stage, nullcontext, "the nodes had run without any fault", a, b)


def _node_down(stage: Stage, a: Node, b: Node, c: Node) -> None:
    _play_both_ways(stage, lambda: stage.down(a), f"{a.name} had been down", b, c)


def _node_paused(stage: Stage, a: Node, b: Node, c: Node) -> None:
    _play_both_ways(stage, lambda: stage.paused(a), f"{a.name} had been paused", b, c)


def _partition(stage: Stage, a: Node, b: Node, c: Node) -> None:
    """The largest minority is cut off. With shards, only `a` is, since a whole shard cannot fail over."""
    nodes = stage.nodes
    size = 1 if stage.leadership.has_shards else (len(nodes) - 1) // 2
    minority = [a, *(node for node in nodes if node not in (a, b, c))][:size]
    names = " and ".join(node.name for node in minority)
    _play_both_ways(stage, lambda: stage.separate(*minority), f"{names} had been cut off", a, b)


def _bridge(stage: Stage, a: Node, b: Node, _c: Node) -> None:
    """Two nodes hear of each other's changes only through a third."""
    situation = f"the link between {a.name} and {b.name} had been cut"
    _play_both_ways(stage, lambda: stage.partition([a], [b]), situation, a, b)


def _one_way(stage: Stage, a: Node, b: Node, _c: Node) -> None:
    situation = f"the requests of {a.name} had been lost"
    _play_both_ways(stage, lambda: stage.cut_from(a, "lose_requests"), situation, a, b)


def _lost_replies(stage: Stage, a: Node, b: Node, _c: Node) -> None:
    """A sender cannot tell what has arrived, and may repeat it after a newer change."""
    situation = f"the replies from and to {a.name} had been lost"
    _play_both_ways(stage, lambda: stage.separate(a, cut="lose_replies"), situation, a, b)


def _late_messages(stage: Stage, a: Node, b: Node, c: Node) -> None:
    """The changes of `b` reach `a` only after those with which `c` has replaced them."""
    situation = f"the messages from {b.name} to {a.name} had been held back"
    first, second = stage.prepare()
    with stage.during(stage.cut(b, a, "hold"), situation):
        stage.play(first, b, c)
        stage.play(second, c, b)
        if not stage.finish_stories():
            stage.store.verdict.note(
                f"some changes did not pass between {b.name} and {c.name} in time to be overtaken; "
                "raise for_s="
            )


def _moving_partition(stage: Stage, a: Node, b: Node, c: Node) -> None:
    """A node returns while the source of what it has missed is away, and clients read its old values."""
    first, second = stage.prepare()
    with ExitStack() as next_cut:
        with stage.separate(a):
            with stage.during(nullcontext(), f"{a.name} had been cut off"):
                stage.play(first, b, a)
            next_cut.enter_context(stage.separate(b))
        with stage.during(next_cut, f"first {a.name} and then {b.name} had been cut off"):
            stage.read(first, a, c)
            stage.play(second, a, b)


def _three_way_partition(stage: Stage, a: Node, b: Node, c: Node) -> None:
    """Three sides take writes, and then meet one pair at a time."""
    first, second = stage.prepare()
    partition = stage.partition
    rest = stage.others(a, b)
    with partition([a], rest):
        with partition([b], rest):
            with stage.during(partition([a], [b]), f"{a.name}, {b.name} and {c.name} had been separated"):
                stage.play(first, a, c)
                stage.play(second, c, b)
            stage.run_for(1 / 4)
        stage.run_for(1 / 4)


def _flapping(stage: Stage, a: Node, _b: Node, _c: Node) -> None:
    """Faults begin and end while writes are under way."""
    batch = stage.prepare_stream()
    with stage.during(stage.streaming(batch), f"{a.name} had come and gone"):
        for cut in ("reset", "blackhole", "hold"):
            stage.run_for(0.1)
            with stage.separate(a, cut=cut):
                stage.run_for(0.15)
        if stage.is_durable:  # Otherwise the kill would excuse every lost write so far.
            stage.restart(a)
        stage.run_for(0.1)


def _crash_in_partition(stage: Stage, a: Node, b: Node, c: Node) -> None:
    """Nodes restart while they still owe changes to the other side."""
    first, second = stage.prepare()
    is_durable = stage.is_durable
    who = "all nodes" if is_durable else a.name
    with stage.during(stage.separate(a), f"{who} had restarted while {a.name} was cut off"):
        stage.play(first, a, b)
        stage.play(second, b, a if is_durable else c)
        if is_durable:
            stage.restart(*stage.nodes)
        else:
            stage.read(first + second, b, c)
            stage.restart(a)
        stage.run_for(1 / 3)


def _empty_node(stage: Stage, a: Node, b: Node, c: Node) -> None:
    """A node returns empty, refills itself, and then changes what it has fetched."""
    first, second = stage.prepare()
    stage.play(stage.prepare_bulk(REFILL_KEYS), a, b)
    stage.settle()
    with stage.during(stage.down(a, wipe=True), f"{a.name} had been down"):
        stage.play(first, b, c)
    stage.note_emptied(a)
    stage.settle()
    stage.await_writers()
    stage.play_without_fault(second, a, b)


def _empty_node_in_partition(stage: Stage, a: Node, b: Node, c: Node) -> None:
    """An empty node takes writes before it has refilled itself."""
    first, second = stage.prepare()
    if stage.store.promises.conflicts == "avoid":
        first = stage.only_new(first)
    with stage.during(stage.separate(a), f"{a.name} had been cut off"):
        stage.restart(a, wipe=True)
        stage.wipe_audit.after_isolated_start(a, second)
        stage.play(first, a, b)
        stage.play(second, b, c)
    stage.note_emptied(a, " inside a partition")


def _empty_node_meets_stale_node(stage: Stage, a: Node, b: Node, c: Node) -> None:
    """An empty node meets a node that has missed deletes, before it meets one that knows of them."""
    first, second = stage.prepare()
    with ExitStack() as next_cut:
        with ExitStack() as downtime, stage.separate(c):
            with stage.during(nullcontext(), f"{c.name} had been cut off"):
                stage.play(first, b, a)
                stage.play(second, a, b)
            stage.read(first + second, b)
            downtime.enter_context(stage.down(a, wipe=True))
            next_cut.enter_context(stage.separate(a, c))
        stage.run_for(1 / 2)
    stage.note_emptied(a, f" and met the outdated {c.name}")


def _backlog(stage: Stage, a: Node, b: Node, _c: Node) -> None:
    """A node misses more changes than fit into one message, or into a bounded queue."""
    first, second = stage.prepare()
    bulk = stage.prepare_bulk(stage.backlog_keys)
    with stage.during(stage.separate(a), f"{a.name} had been cut off with a backlog"):
        stage.play(first, b, a)
        stage.play(bulk, b, a)
        stage.play(second, a, b)


def _everything_deleted(stage: Stage, a: Node, b: Node, _c: Node) -> None:
    """A store in which everything was deleted must not be taken for a new one."""
    first, _ = stage.prepare()
    stage.play_without_fault(first, a, b)
    stage.settle()
    with stage.during(stage.separate(a), f"{a.name} had been cut off from the deletion of all keys"):
        stage.delete_all(b)


def _unusual_data(stage: Stage, a: Node, b: Node, _c: Node) -> None:
    """A partition with unusual keys and values in place of the stories."""
    first, second = stage.prepare_unusual()
    with stage.during(stage.separate(a), f"{a.name} had been cut off"):
        stage.play(first, a, b)
        stage.play(second, b, a)


class Scenario(NamedTuple):
    """How a scenario is run.

    Args:
        run: One long round, which is played twice. Or several short ones, each played once with the leader,
            or else the first node, as `a`.
        needs: What it needs of a program.
        stories: The stories that it plays.
        wipes: Whether it always empties `a`.
        kills: Whether it kills `a`, which empties a node that is not durable.
        deposes: Whether it is about a successor of `a`. If no leader is known, each node is `a` in turn.
        skews: Whether a clock is wrong, so that no store can tell which of two changes is the later.
    """

    run: Round | tuple[Round, ...]
    needs: tuple[Capability, ...]
    stories: tuple[Story, ...] = STORIES
    wipes: bool = False
    kills: bool = False
    deposes: bool = False
    skews: bool = False


_CUTS = (Capability.DIAL_MAP,)
RESTARTS = (Capability.KILL, Capability.RESTART)

BY_NAME = {
    "no_fault": Scenario(_no_fault, ()),
    "node_down": Scenario(_node_down, RESTARTS, kills=True),
    "node_paused": Scenario(_node_paused, (Capability.PAUSE,)),
    "partition": Scenario(_partition, _CUTS),
    "bridge": Scenario(_bridge, _CUTS),
    "one_way": Scenario(_one_way, _CUTS),
    "lost_replies": Scenario(_lost_replies, _CUTS),
    "late_messages": Scenario(_late_messages, _CUTS),
    "moving_partition": Scenario(_moving_partition, _CUTS),
    "three_way_partition": Scenario(_three_way_partition, _CUTS),
    "flapping": Scenario(_flapping, _CUTS + RESTARTS, STORIES + STREAM_STORIES),
    "crash_in_partition": Scenario(_crash_in_partition, _CUTS + RESTARTS, kills=True),
    "empty_node": Scenario(_empty_node, RESTARTS, STORIES + BULK_STORIES, wipes=True),
    "empty_node_in_partition": Scenario(_empty_node_in_partition, _CUTS + RESTARTS, wipes=True),
    "empty_node_meets_stale_node": Scenario(_empty_node_meets_stale_node, _CUTS + RESTARTS, wipes=True),
    "backlog": Scenario(_backlog, _CUTS, STORIES + BULK_STORIES),
    "everything_deleted": Scenario(_everything_deleted, _CUTS),
    "unusual_data": Scenario(_unusual_data, _CUTS, UNUSUAL_STORIES),
    "failover": Scenario(failover_rounds.ROUNDS, _CUTS + RESTARTS, FAILOVER_STORIES, deposes=True),
    "concurrent_clients": Scenario(
        race_rounds.ROUNDS, _CUTS + RESTARTS, TWO_NODE_RACES + ONE_NODE_RACES + STREAM_STORIES
    ),
    "crash_in_catch_up": Scenario(catch_up_rounds.ROUNDS, _CUTS + RESTARTS, BULK_STORIES),
    "clock_skew": Scenario(
        clock_rounds.ROUNDS, (*_CUTS, *RESTARTS, Capability.PAUSE), SKEW_STORIES, skews=True
    ),
}

SCENARIOS = tuple(name for name, scenario in BY_NAME.items() if not scenario.skews)
"""The names of the scenarios of `cluster.check_replication`. They are experimental.

"clock_skew" is not among them, because a store that orders changes by the wall clock fails it by design.

Example:
    @pytest.mark.parametrize("scenario", SCENARIOS)
    def test_writes_and_deletes_reach_every_node(cluster, scenario):
        cluster.check_replication(scenario, http_route("/keys/{key}"))
"""

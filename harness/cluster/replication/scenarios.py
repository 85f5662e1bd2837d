"""The scenarios. Each stages faults around the node `a`, and plays all stories inside them.

`b` and `c` are two other nodes. A scenario ends without any fault, and the check then waits for agreement.
Those that consist of short rounds have modules of their own.

The manual's table has two sentences of each scenario's docstring: the first, and the one that begins with
"This finds". It takes them from the module in `rounds` with the scenario's name, or from its first round.
"""

from collections.abc import Callable
from contextlib import AbstractContextManager, ExitStack, nullcontext
from functools import partial
from typing import NamedTuple

from cutheal.harness.cluster.nodes.node import Node
from cutheal.harness.cluster.replication.clients.concurrent_writes import streaming
from cutheal.harness.cluster.replication.judging.moments import Event, Moment
from cutheal.harness.cluster.replication.rounds import (
    clock_skew,
    concurrent_clients,
    crash_in_catch_up,
    failover,
    far_behind,
    long_partition,
    membership,
)
from cutheal.harness.cluster.replication.rounds.brief_faults import brief_faults
from cutheal.harness.cluster.replication.rounds.crash_points import crash_points, power_loss
from cutheal.harness.cluster.replication.rounds.own_scenario import OwnScenario, run_function
from cutheal.harness.cluster.replication.rounds.size_limits import size_limits
from cutheal.harness.cluster.replication.rounds.unusual_data import UNUSUAL_STORIES, unusual_data
from cutheal.harness.cluster.replication.rules.stories import (
    BULK_STORIES,
    FAILOVER_STORIES,
    LEADER_DELETE,
    LIMIT_STORIES,
    LOAD_STORIES,
    LONG_CUT_STORIES,
    MANY_CHANGES,
    ONE_NODE_RACES,
    SKEW_STORIES,
    STORIES,
    STREAM_STORIES,
    TWO_NODE_RACES,
    Story,
)
from cutheal.harness.cluster.replication.staging.stage import REPLICATION_ATTEMPT, Round, Stage
from cutheal.harness.programs.protocol import Capability
from cutheal.outcomes.verdicts import Case

__tracebackhide__ = True  # errors point at the test's own line; --full-trace shows these frames too

ATTEMPTS = (0, 1, 2)
"""A round that misses its moment is played again, each time with more patience."""

REFILL_KEYS = 120
"""An empty node has so many further keys to fetch, which may take it several requests."""

MERGE_WAIT = 1 / 4
"""Two sides that have met get this long to merge, before the next side joins them."""

FLAP_GAP = 0.1
FLAP_DURATION = 0.15
"""The time before each of the short cuts of `flapping`, and the time that each lasts."""

STALE_CONTACT = 1 / 2
"""An empty node spends this long with only a stale peer."""


def _play_both_ways(
    stage: Stage, inject: Callable[[], AbstractContextManager[object]], moment: Moment, x: Node, y: Node
) -> None:
    """Inject one fault, and play every story twice inside it: from `x` to `y`, and from `y` to `x`."""
    first, second = stage.prepare()
    with stage.during(inject(), moment):
        stage.play(first, x, y)
        stage.play(second, y, x)


def _no_fault(stage: Stage, a: Node, b: Node, _c: Node) -> None:
    """Play the stories without a fault. This finds two nodes that resolve a conflict differently."""
    _play_both_ways(stage, nullcontext, Event.RAN.of(), a, b)


def _node_down(stage: Stage, a: Node, b: Node, c: Node) -> None:
    """Kill a node, and start it later. This finds a tombstone that expires before the node sees it."""
    _play_both_ways(stage, lambda: stage.down(a), Event.DOWN.of(a), b, c)


def _node_paused(stage: Stage, a: Node, b: Node, c: Node) -> None:
    """Pause a node, whose connections stay open. This finds retries that give up."""
    _play_both_ways(stage, lambda: stage.paused(a), Event.PAUSED.of(a), b, c)


def _partition(stage: Stage, a: Node, b: Node, c: Node) -> None:
    """Cut off the largest minority. This finds a repair that only adds keys."""
    nodes = stage.nodes
    # With shards, a larger minority could contain a whole shard, which cannot fail over.
    size = 1 if stage.leadership.has_shards else (len(nodes) - 1) // 2
    minority = [a, *(node for node in nodes if node not in (a, b, c))][:size]
    names = " and ".join(node.name for node in minority)
    _play_both_ways(stage, lambda: stage.separate(*minority), Event.CUT_OFF.of(names), a, b)


def _bridge(stage: Stage, a: Node, b: Node, _c: Node) -> None:
    """Cut only the link between two nodes. This finds a third node that does not pass changes on."""
    _play_both_ways(stage, lambda: stage.partition([a], [b]), Event.LINK_CUT.of(a, b), a, b)


def _one_way(stage: Stage, a: Node, b: Node, _c: Node) -> None:
    """Drop a node's requests. This finds a node that counts as up to date because it responds."""
    others = stage.others(a)
    _play_both_ways(stage, lambda: stage.cut(a, others, "lose_requests"), Event.REQUESTS_LOST.of(a), a, b)


def _lost_replies(stage: Stage, a: Node, b: Node, _c: Node) -> None:
    """Drop the replies from and to a node. This finds a repeated write that undoes a newer change."""
    _play_both_ways(stage, lambda: stage.separate(a, cut="lose_replies"), Event.REPLIES_LOST.of(a), a, b)


def _late_messages(stage: Stage, a: Node, b: Node, c: Node) -> None:
    """Hold back one node's messages to another, until newer changes have overtaken them.

    This finds a node that drops a delete which has overtaken its write.
    """
    first, second = stage.prepare()
    with stage.during(stage.cut(b, [a], "hold"), Event.MESSAGES_HELD.of(b, a)):
        stage.play(first, b, c)
        stage.play(second, c, b)
        waiting_count = stage.waiting_count
        # If `a` leads, every change may have to pass through it. Otherwise at least one has to arrive.
        is_possible = a is stage.follower
        if not stage.finish_stories() and is_possible and stage.waiting_count == waiting_count:
            stage.finish_stories(stage.timing.within_real_s)
        if stage.waiting_count:
            is_missed = is_possible and stage.waiting_count == waiting_count
            stage.verdict.observe(
                Case.MISSED_ROUND if is_missed else Case.DETAIL,
                f"{stage.waiting_count} of {waiting_count} changes did not pass between {b.name} and "
                f"{c.name} in time to be overtaken; raise for_s=",
            )


def _moving_partition(stage: Stage, a: Node, b: Node, c: Node) -> None:
    """Cut off a node, and then the peer that has the changes which it missed.

    1. Cut `a` off, and change keys through `b`.
    2. Cut `b` off too, and only then let `a` return.
    3. Read those keys on `a` and `c`, and play further stories.

    This finds a read repair that revives an old value.
    """
    first, second = stage.prepare()
    with ExitStack() as next_cut:
        with stage.separate(a):
            with stage.during(nullcontext(), Event.CUT_OFF.of(a)):
                stage.play(first, b, a)
            next_cut.enter_context(stage.separate(b))
        with stage.during(next_cut, Event.CUT_OFF_IN_TURN.of(a, b)):
            stage.read(first, a, c)
            stage.play(second, a, b)


def _three_way_partition(stage: Stage, a: Node, b: Node, c: Node) -> None:
    """Split the nodes into three sides, and join one pair of sides at a time.

    This finds a result that depends on the order in which the sides merge.
    """
    first, second = stage.prepare()
    rest = stage.others(a, b)
    with stage.partition([a], rest):
        with stage.partition([b], rest):
            with stage.during(stage.partition([a], [b]), Event.SEPARATED.of(a, b, c)):
                stage.play(first, a, c)
                stage.play(second, c, b)
            stage.wait(MERGE_WAIT)
        stage.wait(MERGE_WAIT)


def _flapping(stage: Stage, a: Node, _b: Node, _c: Node) -> None:
    """Hit a node with three short cuts and a restart, while clients write to every node.

    This finds a write that is lost between a snapshot and the stream of changes that follows it.
    """
    batch = stage.prepare_stream()
    with stage.during(streaming(stage.store, stage.client, stage.verdict, batch), Event.FLAPPED.of(a)):
        for cut in ("reset", "blackhole", "hold"):
            stage.wait(FLAP_GAP)
            with stage.separate(a, cut=cut):
                stage.wait(FLAP_DURATION)
        if stage.is_durable:  # Otherwise the kill would excuse every lost write so far.
            stage.restart(a)
        stage.wait(FLAP_GAP)


def _crash_in_partition(stage: Stage, a: Node, b: Node, c: Node) -> None:
    """Restart all nodes during a partition, or with `durable=False` only the isolated one.

    This finds tombstones, or queues of changes for the other side, that are not stored.
    """
    first, second = stage.prepare()
    moment = Event.RESTARTED_IN_PARTITION.of("all nodes" if stage.is_durable else a, a)
    with stage.during(stage.separate(a), moment):
        stage.play(first, a, b)
        stage.play(second, b, a if stage.is_durable else c)
        if stage.is_durable:
            stage.restart(*stage.nodes)
        else:
            stage.read(first + second, b, c)  # The loss of `a` excuses only what no other node has shown.
            stage.restart(a)
        stage.wait(REPLICATION_ATTEMPT)


def _empty_node(stage: Stage, a: Node, b: Node, c: Node) -> None:
    """Restart a node without its data.

    1. Kill `a`, play stories on the other nodes, and start it with an empty directory.
    2. Wait until it has refilled itself, and change through it what it has fetched.

    This finds replicas that copy an empty primary, and a refill that misses keys or their versions.
    """
    first, second = stage.prepare()
    stage.play(stage.prepare_bulk(REFILL_KEYS), a, b)
    stage.settle()
    with stage.during(stage.down(a, wipe=True), Event.DOWN.of(a)):
        stage.play(first, b, c)
    stage.course.moment = Event.EMPTIED.of(a)
    stage.settle()
    stage.await_writers()
    stage.play_without_fault(second, a, b)


def _empty_node_in_partition(stage: Stage, a: Node, b: Node, c: Node) -> None:
    """Restart an isolated node without its data, and send it changes.

    This finds a node that uses its sequence numbers a second time.
    """
    first, second = stage.prepare()
    if stage.store.promises.conflicts == "avoid":  # To change a key that the node has lost is a conflict.
        first = [key for key in first if stage.keys.stories[key].is_new]
    with stage.during(stage.separate(a), Event.CUT_OFF.of(a)):
        stage.restart(a, wipe=True)
        stage.wipe_audit.after_isolated_start(a, stage.check.agreed.with_values(second))
        stage.play(first, a, b)
        stage.play(second, b, c)
    stage.course.moment = Event.EMPTIED_IN_PARTITION.of(a)


def _empty_node_meets_stale_node(stage: Stage, a: Node, b: Node, c: Node) -> None:
    """Restart a node without its data, where it reaches only an outdated peer.

    1. Cut `c` off, and play the stories on `a` and `b`.
    2. Kill `a`, move it to the side of `c`, and start it with an empty directory.
    3. Heal the cut a little later.

    This finds a node that trusts the first copy that it gets.
    """
    first, second = stage.prepare()
    with ExitStack() as next_cut:
        with ExitStack() as downtime, stage.separate(c):
            with stage.during(nullcontext(), Event.CUT_OFF.of(c)):
                stage.play(first, b, a)
                stage.play(second, a, b)
            stage.read(first + second, b)  # The loss of `a` excuses only what no other node has shown.
            downtime.enter_context(stage.down(a, wipe=True))
            next_cut.enter_context(stage.separate(a, c))
        # The first cut has now healed, and `a` has then started. Only `next_cut` is still active.
        stage.wait(STALE_CONTACT)
    stage.course.moment = Event.EMPTIED_NEAR_STALE_NODE.of(a, c)


def _backlog(stage: Stage, a: Node, b: Node, _c: Node) -> None:
    """Cut a node off while hundreds of keys change. This finds a full queue, or a gap between pages."""
    first, second = stage.prepare()
    bulk = stage.prepare_bulk(stage.backlog_keys)
    with stage.during(stage.separate(a), Event.CUT_OFF_WITH_BACKLOG.of(a)):
        stage.play(first, b, a)
        stage.play(bulk, b, a)
        stage.play(second, a, b)


def _everything_deleted(stage: Stage, a: Node, b: Node, _c: Node) -> None:
    """Cut a node off, and delete all keys. This finds a node that takes an empty peer for a new one."""
    first, _ = stage.prepare()
    stage.play_without_fault(first, a, b)
    stage.settle()
    with stage.during(stage.separate(a), Event.CUT_OFF_FROM_DELETES.of(a)):
        stage.delete(stage.keys.without_bulk(), b)


class Scenario(NamedTuple):
    """How a scenario is run.

    Args:
        run: One long round, which is played twice. Or several short ones, each played once with the leader,
            or else the first node, as `a`.
        needs: What it needs of a program.
        stories: The stories that it plays.
        last_round: A short round that follows the two long ones.
        has_large_data: Whether it may use labels in place of keys and values.
        wipes: Whether it always empties `a`.
        kills: Whether it kills `a`, which empties a node that is not durable.
        deposes: Whether it has to hit the leader. If no leader is known, each node is `a` in turn.
        needs_successor: Whether it is pointless unless another node can replace `a`.
        needs_replies: Whether it is pointless unless the nodes reply on the connections of their peers.
        skews: Whether a clock is wrong, so that no store can tell which of two changes is the later.
        records_disks: Whether it restarts the nodes from crash points, which takes `disk=True`.
        fails_disks: Whether it injects errors into the disks of a durable store, which takes that too.
        changes_members: Whether it is pointless unless nodes can join and leave.
        attempts: Those of `ATTEMPTS` that it gets. One that cannot be repeated gets the last at once.
    """

    run: Round | tuple[Round, ...]
    needs: tuple[Capability, ...]
    stories: tuple[Story, ...] = STORIES
    last_round: Round | None = None
    has_large_data: bool = False
    wipes: bool = False
    kills: bool = False
    deposes: bool = False
    needs_successor: bool = False
    needs_replies: bool = False
    skews: bool = False
    records_disks: bool = False
    fails_disks: bool = False
    changes_members: bool = False
    attempts: tuple[int, ...] = ATTEMPTS


_CUTS = (Capability.DIAL_MAP,)
RESTARTS = (Capability.KILL, Capability.RESTART)
_CRASH_STORIES = (*BULK_STORIES, MANY_CHANGES, LEADER_DELETE)

_RUN_STORIES = STORIES + STREAM_STORIES + BULK_STORIES


def _with_members(*rounds: Round, needs: tuple[Capability, ...] = RESTARTS) -> Scenario:
    return Scenario(rounds, needs, _RUN_STORIES, changes_members=True, attempts=ATTEMPTS[-1:])


def scenario_of(function: OwnScenario) -> Scenario:
    """Return the scenario for a function of the test."""
    rounds = (partial(run_function, function),)
    return Scenario(rounds, (), _RUN_STORIES, has_large_data=True, attempts=ATTEMPTS[-1:])


_QUICK_BY_NAME = {
    "no_fault": Scenario(_no_fault, ()),
    "node_down": Scenario(_node_down, RESTARTS, kills=True),
    "node_paused": Scenario(_node_paused, (Capability.PAUSE,)),
    "partition": Scenario(_partition, _CUTS),
    "bridge": Scenario(_bridge, _CUTS),
    "one_way": Scenario(_one_way, _CUTS),
    "lost_replies": Scenario(_lost_replies, _CUTS, needs_replies=True),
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
    "unusual_data": Scenario(
        unusual_data, _CUTS, UNUSUAL_STORIES + LIMIT_STORIES, last_round=size_limits, has_large_data=True
    ),
    "failover": Scenario(
        failover.ROUNDS, _CUTS + RESTARTS, FAILOVER_STORIES, deposes=True, needs_successor=True
    ),
    "concurrent_clients": Scenario(
        concurrent_clients.ROUNDS, _CUTS + RESTARTS, TWO_NODE_RACES + ONE_NODE_RACES + STREAM_STORIES
    ),
    "crash_in_catch_up": Scenario(crash_in_catch_up.ROUNDS, _CUTS + RESTARTS, BULK_STORIES),
    "replace_node": _with_members(*membership.REPLACEMENTS),
    "grow_and_shrink": _with_members(membership.grow_and_shrink),
    "removed_node_returns": _with_members(membership.removed_node_returns, needs=(*_CUTS, Capability.PAUSE)),
    "clock_skew": Scenario(
        clock_skew.ROUNDS, (*_CUTS, *RESTARTS, Capability.PAUSE), SKEW_STORIES, skews=True
    ),
}

_SLOW_BY_NAME = {
    "long_partition": Scenario(long_partition.ROUNDS, _CUTS + RESTARTS, LONG_CUT_STORIES, deposes=True),
    "far_behind": Scenario(
        far_behind.ROUNDS, _CUTS + RESTARTS, BULK_STORIES + LOAD_STORIES, has_large_data=True
    ),
    "brief_faults": Scenario(brief_faults, _CUTS + RESTARTS, has_large_data=True, fails_disks=True),
    "crash_points": Scenario(
        (crash_points,), _CUTS + RESTARTS, _CRASH_STORIES, records_disks=True, attempts=ATTEMPTS[:1]
    ),
    "power_loss": Scenario(
        (power_loss,), _CUTS + RESTARTS, _CRASH_STORIES, records_disks=True, attempts=ATTEMPTS[:1]
    ),
}

BY_NAME = _QUICK_BY_NAME | _SLOW_BY_NAME

SCENARIOS = tuple(name for name, scenario in _QUICK_BY_NAME.items() if not scenario.skews)
"""The names of the scenarios of `cluster.check_replication`. They are experimental.

"clock_skew" is not among them, because a store that orders changes by the wall clock fails it by design.
A pass says nothing about long faults, large backlogs or power losses, which `LONG_SCENARIOS` tries.

Example:
    @pytest.mark.parametrize("scenario", SCENARIOS)
    def test_writes_and_deletes_reach_every_node(cluster, scenario):
        cluster.check_replication(scenario, http_route("/keys/{key}"))
"""

LONG_SCENARIOS = tuple(_SLOW_BY_NAME)
"""The names of the scenarios that take minutes: a long partition, a large backlog, and faults of disks.

They are experimental. "brief_faults", "crash_points" and "power_loss" need a cluster with `disk=True`.

Example:
    @pytest.mark.cluster(program=Etcd(), disk=True)
    @pytest.mark.parametrize("scenario", LONG_SCENARIOS)
    def test_etcd_survives_harsh_faults(cluster, scenario):
        cluster.check_replication(scenario)
"""

"""Record the disks during writes, catch-ups and a failover, and restart all nodes from each crash point.

In the recorded run, the store goes through the steps that are known to be dangerous. `crash_trial.py` then
checks the store at one instant of that recording after another.

This finds two writes to disk that are in the wrong order.
"""

from collections.abc import Iterator

from cutheal.harness.checkers.grouping import successful
from cutheal.harness.cluster.crash_points.points import crash_points_of
from cutheal.harness.cluster.crash_points.recorded_steps import AcknowledgedWrite
from cutheal.harness.cluster.crash_points.run import CrashPointRun
from cutheal.harness.cluster.nodes.node import Node
from cutheal.harness.cluster.replication.clients import load
from cutheal.harness.cluster.replication.judging.moments import Event
from cutheal.harness.cluster.replication.rounds.crash_trial import try_all_points
from cutheal.harness.cluster.replication.rounds.failover import restart_after_repair
from cutheal.harness.cluster.replication.rules.stories import MANY_CHANGES
from cutheal.harness.cluster.replication.staging.stage import REPLICATION_ATTEMPT, Stage
from cutheal.harness.network.proxies.verification.matrix import FaultNotApplied
from cutheal.outcomes.verdicts import Case

__tracebackhide__ = True  # errors point at the test's own line; --full-trace shows these frames too

FEW_KEYS = 5

BURST_CHANGES = 150
"""The recording ends with so many changes."""

LOAD_KEYS_PER_CLIENT = 23
"""Every key is read on every node at every point, so the load has few."""


def crash_points(stage: Stage, a: Node, b: Node, c: Node, *, power_loss: bool = False) -> None:
    """Record a run, and restart all nodes from its instants.

    1. Write and delete a few keys.
    2. Cut `c` off during a few changes, and let it catch up.
    3. Cut `c` off during thousands of changes, and let it catch up, which usually takes a snapshot.
    4. If the store elects its leader and promises to lose nothing, cut the leader off until it is replaced.
       Restart it in any case, because no other node repairs what a primary loses in its recovery.
    5. Restart `c`, send a burst of changes, and end the recording right after their acknowledgments.

    This finds two steps on disk that are in the wrong order, or that have to be one.
    """
    points = crash_points_of(stage.store.parts, stage.points, power_loss=power_loss)
    is_recorded = False
    try:
        with points:
            _change_few_keys(stage, points.run, a, b)
            _small_catch_up(stage, points.run, a, b, c)
            load_keys = load.new_load_keys(stage.client, MANY_CHANGES, LOAD_KEYS_PER_CLIENT)
            _large_catch_up(stage, points.run, a, c, load_keys)
            if not _fail_over(stage, points.run, b, c):  # That ends with a restart of the old leader.
                _restart(stage, points.run, a)
            _restart(stage, points.run, c)
            _last_burst(stage, points.run, a, load_keys)
            is_recorded = True
    except FaultNotApplied as error:
        if not is_recorded:  # It is about a cut, and not about an empty recording.
            raise
        stage.verdict.observe(Case.OUTSIDE_STATE, str(error))
        return
    # A write that is acknowledged too early is lost at the most common kind of point, which would come last.
    points.run.try_acknowledgments_first(_acknowledged_writes(stage))
    try_all_points(stage.check, points.run)


def power_loss(stage: Stage, a: Node, b: Node, c: Node) -> None:
    """Do what `crash_points` does, and also discard what the nodes had not synced.

    After the further writes at each point, all nodes are killed and started once more.
    This finds a change that is acknowledged before its sync, and a torn end of a log that is not cut off.
    """
    crash_points(stage, a, b, c, power_loss=True)


def _acknowledged_writes(stage: Stage) -> Iterator[AcknowledgedWrite]:
    """Yield the writes that a store has to keep. A delete, or a write of the same value, may need no step."""
    history = stage.client.history.snapshot()
    values = set()
    for write in successful(history.operations, "write"):
        if write.returned_ns and write.value not in values:
            values.add(write.value)
            began, ended = (history.pace.real(ns) / 1e9 for ns in (write.invoked_ns, write.returned_ns))
            yield AcknowledgedWrite(began, ended, write.node)


def _change_few_keys(stage: Stage, run: CrashPointRun, here: Node, there: Node) -> None:
    run.label("while clients were writing")
    batch = stage.prepare_bulk(FEW_KEYS)
    with stage.short_round(stage.course.moment):
        stage.play(batch, here, there)
    stage.settle()


def _small_catch_up(stage: Stage, run: CrashPointRun, a: Node, b: Node, c: Node) -> None:
    batch = stage.prepare_bulk(FEW_KEYS)
    with stage.short_round(Event.CUT_OFF.of(c)), stage.separate(c):
        run.label("while {node} was cut off", c)
        stage.play(batch, a, b)
        stage.wait(REPLICATION_ATTEMPT)
        run.label("while {node} was catching up on a few changes", c, is_catching_up=True)
    stage.settle()


def _large_catch_up(stage: Stage, run: CrashPointRun, a: Node, c: Node, keys: load.LoadKeys) -> None:
    """Send the load to `a` while `c` is cut off. What does not fit into its time is left out."""
    stage.await_writers()
    with stage.short_round(Event.CUT_OFF_WITH_BACKLOG.of(c)), stage.separate(c):
        run.label("while {node} was cut off, under load", c)
        writer = stage.await_write([stage.accepting(a)]) or a  # It may have to notice the cut first.
        sent = load.send_small_changes(stage.client, writer, keys, load.BACKLOG_CHANGES)
        load.note_if_too_small(
            stage.verdict, sent, "the large catch-up may have been too small for a snapshot"
        )
        run.label("while {node} was catching up on a backlog", c, is_catching_up=True)
    stage.settle()


def _restart(stage: Stage, run: CrashPointRun, node: Node) -> None:
    run.label("while {node} was restarting", node, is_catching_up=True)
    stage.restart(node)
    stage.course.moment = Event.RESTARTED.of(node)
    stage.settle()


def _last_burst(stage: Stage, run: CrashPointRun, a: Node, keys: load.LoadKeys) -> None:
    stage.await_writers()
    run.label("while clients were writing")
    with stage.short_round(stage.course.moment):
        load.send_small_changes(stage.client, stage.accepting(a), keys, BURST_CHANGES)


def _fail_over(stage: Stage, run: CrashPointRun, b: Node, c: Node) -> bool:
    """Replace the leader, and return whether that was done.

    It is left out if it needs an operator, or if it would lose changes by the store's design.
    """
    leadership = stage.leadership
    declared = stage.store.choice.declared
    may_lose = declared and ("failover" in declared.known_losses or "failover" in declared.ruled_out)
    if may_lose or leadership.has_operator or len(stage.store.writers) == 1:
        return False
    stage.await_writers()
    leader = leadership.leader(stage.nodes)
    if not leader or leadership.why_no_failover():
        return False
    run.label(None)  # The faults of the round describe its phases.
    stage.deposed = leader
    restart_after_repair(stage, leader, b, c)
    stage.deposed = None
    stage.settle()
    return True

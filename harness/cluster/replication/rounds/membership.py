"""The rounds of the scenarios that change the members. `a` is the leader, or else the first writer."""

from cutheal.harness.cluster.nodes.node import Node
from cutheal.harness.cluster.replication.judging.moments import Event
from cutheal.harness.cluster.replication.staging.housekeeping import do_housekeeping
from cutheal.harness.cluster.replication.staging.scenario_run import ScenarioRun
from cutheal.harness.cluster.replication.staging.stage import REPLICATION_ATTEMPT, Round, Stage
from cutheal.harness.cluster.replication.staging.succession import await_successor

__tracebackhide__ = True  # errors point at the test's own line; --full-trace shows these frames too


def replace_follower(stage: Stage, _a: Node, _b: Node, c: Node) -> None:
    """Kill a follower for good and replace it, and in the next round the leader.

    This finds a new node that misses keys, or their deletes.
    """
    _replace(stage, c, is_leader=False)


def replace_leader(stage: Stage, a: Node, _b: Node, _c: Node) -> None:
    """Likewise for the leader. This finds a change of membership that an election loses."""
    if _can_go(stage, a):
        _replace(stage, a, is_leader=True)


def _replace(stage: Stage, lost: Node, *, is_leader: bool) -> None:
    run, members = ScenarioRun(stage), stage.store.parts.members
    with stage.short_round(Event.DOWN.of(lost)):
        lost.kill()
        if not _await_writes_without(stage, lost, is_leader=is_leader):
            lost.restart()
            return
        run.play()
        members.remove(lost)
        new = members.add(lost, may_overload=True)
        stage.course.moment = Event.REPLACED.of(lost, new)
        run.wait_agreed()
        stage.await_writers()
        run.play(new)
    run.wait_agreed()


def grow_and_shrink(stage: Stage, a: Node, b: Node, c: Node) -> None:
    """Let two nodes join, and two old ones leave, while clients write.

    1. Add a node.
    2. Change a few hundred keys, let a system compact its log, and restart all nodes if they are durable.
    3. Add another node, which thus has to start from a snapshot, and with members that were read from disk.
    4. Remove `c`, and then the leader. The check restarts the remaining nodes afterward.

    This finds a list of members that a snapshot or a restart forgets, and a write that is lost meanwhile.
    """
    run, members = ScenarioRun(stage), stage.store.parts.members
    with stage.short_round(Event.RAN.of()):
        run.play()
        with run.writing():
            first = members.add(c, may_overload=True)
            stage.course.moment = Event.JOINED.of(first)
            stage.wait(REPLICATION_ATTEMPT)
        run.wait_agreed()
        stage.play_without_fault(stage.prepare_bulk(stage.backlog_keys // 2), a, first)
        run.wait_agreed()
        do_housekeeping(stage)
        _restart_after_join(stage, first)
        stage.await_writers()
        with run.writing():
            second = members.add(c, may_overload=True)
            stage.course.moment = Event.JOINED.of(f"{first.name} and {second.name}")
            stage.wait(REPLICATION_ATTEMPT)
        run.play(second, first)
        run.wait_agreed()

        leader = stage.leadership.leader(stage.nodes)
        last = leader if leader in (a, b, c) else a
        follower = next(node for node in (c, b) if node is not last)
        if not _can_go(stage, last):
            last = next(node for node in (a, b, c) if node not in (last, follower))
        with run.writing():
            members.remove(follower)
            stage.course.moment = Event.LEFT.of(follower)
            members.remove(last)
            stage.course.moment = Event.LEFT.of(f"{follower.name} and {last.name}")
            stage.wait(REPLICATION_ATTEMPT)
        stage.await_writers()
        run.play()
    run.wait_agreed()


def removed_node_returns(stage: Stage, _a: Node, _b: Node, c: Node) -> None:
    """Remove an isolated node, and let it come back with its old data.

    1. Cut `c` off, and remove it.
    2. Delete most keys, and rest.
    3. Heal the cut. `c` still runs with its old data. It may be refused or exit, but must change nothing.
    4. Stop it, and add another node in its place.
    5. Restart all nodes if they are durable, before any write can lead to a snapshot.

    This finds nodes that still take data or votes from a former member, and members that only a snapshot
    saves.
    """
    run, members = ScenarioRun(stage), stage.store.parts.members
    with stage.short_round(Event.CUT_OFF.of(c)):
        run.play()
        run.wait_agreed()
        with stage.separate(c) as cut:
            if not _await_writes_without(stage, c, is_leader=False):
                return
            with members.removed_unaware(c):
                stage.await_writers()
                run.play()
                run.delete()
                stage.wait(1)
                cut.heal()
                stage.course.moment = Event.REMOVED_RETURNED.of(c)
                stage.wait(1)
                run.wait_agreed()
                stage.await_writers()
        new = members.add(c, may_overload=True)
        run.wait_agreed()
        _restart_after_join(stage, new)
    run.wait_agreed()


def _restart_after_join(stage: Stage, new: Node) -> None:
    """Make all nodes read their members from disk, if the store keeps anything there."""
    if stage.is_durable:
        stage.restart(*stage.nodes)
        stage.course.moment = Event.RESTARTED_AFTER_JOIN.of(new)
        stage.settle()


def _can_go(stage: Stage, leader: Node) -> bool:
    """Return whether the store can do without its leader, and note it otherwise."""
    if stage.store.is_only_writer(leader):
        stage.verdict.note_fact(f"{leader.name} has stayed a member, because no other node takes writes")
    elif reason := stage.leadership.why_no_failover():
        stage.verdict.note_fact(f"{leader.name} has stayed a member", reason)
    else:
        return True
    return False


def _await_writes_without(stage: Stage, node: Node, *, is_leader: bool) -> bool:
    """Wait until the others have noticed that a node is away. Only the lack of a successor is an obstacle."""
    if is_leader or stage.leadership.leader(stage.nodes) is node:
        return await_successor(stage, node, overlap=False) is not None
    stage.await_write([other for other in stage.nodes if other is not node], overlap=False)
    return True


REPLACEMENTS: tuple[Round, ...] = (replace_follower, replace_leader)

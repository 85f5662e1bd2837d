"""The five steps of a replication check. Each raises AssertionError if the store is wrong at its end."""

from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from functools import partial
from itertools import cycle

from cutheal.harness.checkers.grouping import successful
from cutheal.harness.cluster.checks.replica_reads import longest_fault_real_s
from cutheal.harness.cluster.nodes.node import Node
from cutheal.harness.cluster.replication.judging.agreement import (
    await_changes,
    await_final_agreement,
    await_recovery,
)
from cutheal.harness.cluster.replication.judging.changes import make_changes
from cutheal.harness.cluster.replication.judging.evidence import account_for_comparisons, account_for_cuts
from cutheal.harness.cluster.replication.judging.moments import Event
from cutheal.harness.cluster.replication.preflight import try_functions
from cutheal.harness.cluster.replication.rules.keys import Change
from cutheal.harness.cluster.replication.rules.stories import LAST_DELETE
from cutheal.harness.cluster.replication.scenarios import ATTEMPTS, BY_NAME, RESTARTS, Scenario
from cutheal.harness.cluster.replication.staging.stage import Round, Stage
from cutheal.harness.cluster.replication.store.data_files import has_data_files
from cutheal.outcomes.verdicts import Case

__tracebackhide__ = True  # errors point at the test's own line; --full-trace shows these frames too

QUIET_FACTOR = 4
"""If no cut has met any traffic, one more round lasts so many times `for_s`."""


def run_check(stage: Stage, scenario: Scenario) -> None:
    """Run all steps. Damage can stay hidden until the next write or the next start, hence the last three."""

    stage.timing.progress.step = "step 1 of 5, the preflight"
    try_functions(stage.check, stage.leadership)
    if stage.is_durable and _can_restart(stage) and not any(map(has_data_files, stage.nodes)):
        _restart_all(stage)  # This shows at once whether the store is durable after all.

    stage.timing.progress.step = "step 2 of 5, the scenario"
    if scenario.wipes:
        stage.wipe_audit.begin()
    with _measuring_faults(stage):
        if callable(scenario.run):
            _play_twice(stage, scenario, scenario.run)
        else:
            _play_short_rounds(stage, scenario, scenario.run)
        if scenario.last_round:
            scenario.last_round(stage, *_leader_first(stage)[:3])
    stage.verdict.has_scenario_passed = True

    stage.timing.progress.step = "step 3 of 5, further writes"
    # Each group has keys of every story. The fourth keeps what the scenario has left.
    first_group, second_group, third_group, _ = _deal_keys(stage, group_count=4)
    _change_further(stage, rewritten=first_group, deleted=second_group)
    _end_with_deletes(stage)

    stage.timing.progress.step = "step 4 of 5, the restart"
    _restart_all(stage)

    stage.timing.progress.step = "step 5 of 5, the last writes"
    _change_further(stage, rewritten=third_group, deleted=first_group)
    await_final_agreement(stage.check)
    account_for_comparisons(stage.check)


# ---- step 2 ----


@contextmanager
def _measuring_faults(stage: Stage) -> Iterator[None]:
    """Give the verdict the duration of the longest fault of a block, however the block ends."""
    earlier_count = len(stage.client.history.snapshot().faults)
    try:
        yield
    finally:
        history = stage.client.history.snapshot()
        if longest_real_s := longest_fault_real_s(history.faults[earlier_count:], history.pace):
            stage.verdict.longest_fault = stage.timing.format_duration(longest_real_s)


def _play_twice(stage: Stage, scenario: Scenario, run: Round) -> None:
    """Single out an ordinary node, and then the leader. Some bugs need a second round on the same nodes."""
    _, *others = _leader_first(stage)
    stage.follower = others[-1]
    _play_round(stage, run, target=others[-1], creator=others[-1])
    first_cut_count = len(stage.cuts)

    leader, *others = _leader_first(stage)
    empties_target = scenario.wipes or (scenario.kills and not stage.is_durable)
    if empties_target and stage.store.is_only_writer(leader):
        _note_never_emptied(stage, leader)
        _play_round(stage, run, target=others[0], creator=others[0])
    else:
        _play_round(stage, run, target=leader, creator=others[0])
    if _have_cuts_met_nothing(stage):
        _look_for_traffic(stage, scenario, run)
    else:
        account_for_cuts(stage.verdict, [stage.cuts[:first_cut_count], stage.cuts[first_cut_count:]])


def _have_cuts_met_nothing(stage: Stage) -> bool:
    return bool(stage.cuts) and all(cut.had_no_effect for cut in stage.cuts)


def _look_for_traffic(stage: Stage, scenario: Scenario, run: Round) -> None:
    """Play a longer round for nodes that seldom talk. If only replies are missing, there are none to lose."""
    stage.timing.retry.stretch = QUIET_FACTOR
    *_, target = _leader_first(stage)
    _play_round(stage, run, target=target, creator=target)
    stage.timing.retry.stretch = 1
    if scenario.needs_replies and _have_cuts_met_nothing(stage):
        partition = BY_NAME["partition"].run
        assert callable(partition), "it has one long round"
        _play_round(stage, partition, target=target, creator=target)
        if stage.cuts[-1].had_no_effect is False:
            reason = "the nodes' connections carry data in only one direction, so there is no reply to lose"
            stage.verdict.observe(Case.NOT_APPLICABLE, reason)
            return
    account_for_cuts(stage.verdict, [stage.cuts])


def _until_reached(stage: Stage, play: Callable[[], None], attempts: Sequence[int] = ATTEMPTS) -> None:
    """Play a round, and again with more patience if it has missed its moment. Only the last miss counts."""
    observed = stage.verdict.observed
    earlier = set(observed)
    for attempt in attempts:
        stage.timing.retry.attempt = attempt
        play()
        misses = [text for text in observed.keys() - earlier if observed[text].case is Case.MISSED_ROUND]
        if not misses or attempt == attempts[-1]:
            break
        for text in misses:
            del observed[text]
    stage.timing.retry.attempt = 0


def _play_round(stage: Stage, run: Round, *, target: Node, creator: Node) -> None:
    """Play a long round with `target` as its node `a`, and wait until the nodes have recovered."""
    verdict = stage.verdict
    acknowledged_before = verdict.result.acknowledged
    stage.creator = creator.name

    def play() -> None:
        # `b` and `c` are the leader, unless that is the target, and its replicas.
        b, c, *_ = (node for node in _leader_first(stage, replicas_last=False) if node is not target)
        run(stage, target, b, c)
        await_recovery(stage.check)

    _until_reached(stage, play)
    if verdict.result.acknowledged == acknowledged_before:  # Nodes without a quorum rightly refuse.
        verdict.note_fact(f"no write was acknowledged during the fault of {target.name}")


def _play_short_rounds(stage: Stage, scenario: Scenario, rounds: Sequence[Round]) -> None:
    """Play each round, and check the store at once, because the next round could repair its damage."""

    def play(run: Round, turn: Node | None) -> None:
        if stage.timing.retry.attempt:
            stage.await_writers()
        # `a` is the node whose turn it is, or else the leader. `c` is a replica of the leader.
        nodes = _leader_first(stage)
        a = turn or nodes[0]
        b, *_, c = (node for node in nodes if node is not a)
        if a.name not in stage.leadership.irreplaceable:
            stage.creator, stage.deposed = a.name, a if scenario.deposes else None
            run(stage, a, b, c)
            await_recovery(stage.check, holds=False)

    for number, run in enumerate(rounds):
        stage.await_writers()  # A leader may just be taking over.
        for turn in _turns(stage, number) if scenario.deposes else [None]:
            _until_reached(stage, partial(play, run, turn), scenario.attempts)
    await_recovery(stage.check)
    account_for_cuts(stage.verdict, [stage.cuts])


def _turns(stage: Stage, round_number: int) -> Sequence[Node | None]:
    """Return the nodes to depose in a round, one after the other. None stands for the known leader.

    If the leader is unknown, each writer gets a turn, so that one of them hits it. In a store that evidently
    has no leader, one writer is enough.
    """
    if stage.leadership.leader(stage.nodes):
        return [None]
    writers = [node for node in stage.nodes if node.name in stage.store.writers]
    system = stage.store.system
    # The first round has tried all writers.
    has_shown_no_leader = round_number > 0 and not stage.leadership.has_seen_election
    has_no_leader = has_shown_no_leader or (system is not None and not system.voters)
    return [writers[round_number % len(writers)]] if has_no_leader else writers


def _leader_first(stage: Stage, *, replicas_last: bool = True) -> list[Node]:
    """Return the leader, then the other nodes that take writes, and then the rest.

    In a store with shards, the leader's own replicas come right after it, or last.
    """
    leader = stage.leadership.leader(stage.nodes) if len(stage.store.writers) > 1 else None
    shard = stage.leadership.shard_of(leader)

    def rank(node: Node) -> tuple[bool, ...]:
        is_deferred = (node in shard) if replicas_last else (node not in shard)
        return node is not leader, is_deferred, node.name not in stage.store.writers  # False sorts first.

    return sorted(stage.nodes, key=rank)


# ---- steps 3 and 5 ----


def _deal_keys(stage: Stage, group_count: int) -> list[list[str]]:
    """Divide the keys into groups, so that the keys of each story are spread over them."""
    by_story = sorted(stage.keys.without_bulk(), key=lambda key: stage.keys.stories[key].name)
    return [by_story[start::group_count] for start in range(group_count)]


def _change_further(stage: Stage, *, rewritten: Sequence[str], deleted: Sequence[str]) -> None:
    """Give some keys new values and delete others, through one writer after another."""
    stage.course.moment = stage.course.moment._replace(has_further_writes=True)
    accepting, writers = stage.await_writers(), cycle(stage.store.writers)
    writes = [Change(next(writers), key, stage.keys.new_value()) for key in rewritten]
    deletes = [Change(_losing_node(stage, key) or next(writers), key, None) for key in deleted]
    make_changes(stage.check, writes + deletes, accepting)


def _losing_node(stage: Stage, key: str) -> str | None:
    """Return the node whose write has lost a conflict. Its delete has to remove both values."""
    if not stage.keys.stories[key].is_conflict:
        return None
    subhistory = stage.client.history.subhistory(key)
    winners = [read.result for read in successful(subhistory, "read")[-1:]]
    losers = [write.node for write in successful(subhistory, "write") if write.value not in winners]
    return losers[-1] if losers else None


def _end_with_deletes(stage: Stage) -> None:
    """Make a delete the last change that each node takes, and the last that it receives.

    The restart then finds a store that saves a delete only along with the next write, or that rebuilds its
    counter of changes from the values that it has.
    """
    stories = stage.keys.select([LAST_DELETE])
    keys = {node: stage.keys.new(story) for node in stage.store.writers for story in stories}
    accepting = stage.store.writers if stage.course.do_all_accept_writes else stage.await_writers()
    writes = [Change(node, key, stage.keys.first_values[key]) for node, key in keys.items()]
    for changes in (writes, [write._replace(value=None) for write in writes]):
        make_changes(stage.check, changes, accepting)
        await_changes(stage.check)


# ---- step 4 ----


def _can_restart(stage: Stage) -> bool:
    return all(set(RESTARTS) <= node.program.capabilities for node in stage.nodes)


def _restart_all(stage: Stage) -> None:
    """Kill and start all nodes at once or, if they keep no data, one after the other."""
    if not _can_restart(stage):
        stage.verdict.note_fact("the nodes were not restarted, because their program does not allow it")
    elif stage.is_durable:
        stage.restart(*stage.nodes)
        stage.course.moment = Event.RESTARTED.of("all nodes")
        await_recovery(stage.check)
        stage.wipe_audit.after_restart_of_all()
    else:
        _restart_in_turn(stage)


def _restart_in_turn(stage: Stage) -> None:
    """Restart the nodes of a store in memory, and let each refill itself before the next one is killed."""
    nodes = _refillable_nodes(stage)
    for node in reversed(nodes):
        stage.restart(node)
        stage.course.moment = Event.RESTARTED.of(node)
        # One node has to show even a backlog's keys again, or the last restart would excuse their loss.
        await_recovery(stage.check, holds=False, reads_bulk=node is nodes[-1])


def _refillable_nodes(stage: Stage) -> list[Node]:
    """Return the nodes that can fetch their data from others after a restart.

    A primary is left out. Its replicas would copy its emptiness, which would fail every scenario, and not
    only those that are about an empty node.
    """
    leadership = stage.leadership
    if stage.store.do_followers_refuse and (leader := leadership.leader(stage.nodes)):
        stage.verdict.note_fact("only replicas were restarted at the end, because the store is not durable")
        return [node for node in leadership.shard_of(leader) if node is not leader]
    for node in filter(stage.store.is_only_writer, stage.nodes):
        _note_never_emptied(stage, node)
    return [node for node in stage.nodes if not stage.store.is_only_writer(node)]


def _note_never_emptied(stage: Stage, node: Node) -> None:
    stage.verdict.note_fact(f"{node.name} was never emptied, because no other node takes writes")

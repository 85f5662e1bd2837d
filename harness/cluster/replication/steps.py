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
from cutheal.harness.cluster.replication.scenarios import BY_NAME, RESTARTS, Scenario
from cutheal.harness.cluster.replication.staging.stage import Round, Stage
from cutheal.harness.cluster.replication.store.checked_store import CheckedStore
from cutheal.harness.cluster.replication.store.data_files import has_data_files
from cutheal.verdicts import Case

__tracebackhide__ = True  # errors point at the test's own line; --full-trace shows these frames too

ATTEMPTS = 3
"""A round that misses its moment is played so many times at most."""

QUIET_FACTOR = 4
"""If no cut has met any traffic, one more round lasts so many times `for_s`."""


def run_check(stage: Stage, scenario: Scenario) -> None:
    """Run all steps. Damage can stay hidden until the next write or the next start, hence the last three."""
    store = stage.store

    store.progress.step = "step 1 of 5, the preflight"
    try_functions(store, stage.leadership)
    if stage.is_durable and _can_restart(store) and not any(map(has_data_files, store.nodes)):
        _restart_all(stage)  # This shows at once whether the store is durable after all.

    store.progress.step = "step 2 of 5, the scenario"
    if scenario.wipes:
        stage.wipe_audit.begin()
    with _measuring_faults(store):
        if callable(scenario.run):
            _play_twice(stage, scenario, scenario.run)
        else:
            _play_short_rounds(stage, scenario, scenario.run)
    store.verdict.has_scenario_passed = True

    store.progress.step = "step 3 of 5, further writes"
    # Each group has keys of every story. The fourth keeps what the scenario has left.
    first_group, second_group, third_group, _ = _deal_keys(store, group_count=4)
    _change_further(stage, rewritten=first_group, deleted=second_group)
    _end_with_deletes(stage)

    store.progress.step = "step 4 of 5, the restart"
    _restart_all(stage)

    store.progress.step = "step 5 of 5, the last writes"
    _change_further(stage, rewritten=third_group, deleted=first_group)
    await_final_agreement(store)
    account_for_comparisons(store)


# ---- step 2 ----


@contextmanager
def _measuring_faults(store: CheckedStore) -> Iterator[None]:
    """Give the verdict the duration of the longest fault of a block, however the block ends."""
    earlier_count = len(store.history.snapshot().faults)
    try:
        yield
    finally:
        history = store.history.snapshot()
        if longest_real_s := longest_fault_real_s(history.faults[earlier_count:], history.pace):
            store.verdict.longest_fault = store.format_duration(longest_real_s)


def _play_twice(stage: Stage, scenario: Scenario, run: Round) -> None:
    """Single out an ordinary node, and then the leader. Some bugs need a second round on the same nodes."""
    store = stage.store
    _, *others = _leader_first(stage)
    stage.follower = others[-1]
    _play_round(stage, run, target=others[-1], creator=others[-1])
    first_cut_count = len(stage.cuts)

    leader, *others = _leader_first(stage)
    empties_target = scenario.wipes or (scenario.kills and not stage.is_durable)
    if empties_target and store.is_only_writer(leader):
        _note_never_emptied(store, leader)
        _play_round(stage, run, target=others[0], creator=others[0])
    else:
        _play_round(stage, run, target=leader, creator=others[0])
    if _have_cuts_met_nothing(stage):
        _look_for_traffic(stage, scenario, run)
    else:
        account_for_cuts(store, [stage.cuts[:first_cut_count], stage.cuts[first_cut_count:]])


def _have_cuts_met_nothing(stage: Stage) -> bool:
    return bool(stage.cuts) and all(cut.had_no_effect for cut in stage.cuts)


def _look_for_traffic(stage: Stage, scenario: Scenario, run: Round) -> None:
    """Play a longer round for nodes that seldom talk. If only replies are missing, there are none to lose."""
    store = stage.store
    usual_real_s = store.for_real_s
    store.for_real_s *= QUIET_FACTOR
    *_, target = _leader_first(stage)
    _play_round(stage, run, target=target, creator=target)
    store.for_real_s = usual_real_s
    if scenario.needs_replies and _have_cuts_met_nothing(stage):
        partition = BY_NAME["partition"].run
        assert callable(partition), "it has one long round"
        _play_round(stage, partition, target=target, creator=target)
        if stage.cuts[-1].had_no_effect is False:
            reason = "the nodes' connections carry data in only one direction, so there is no reply to lose"
            store.verdict.observe(Case.NOT_APPLICABLE, reason)
            return
    account_for_cuts(store, [stage.cuts])


def _until_reached(store: CheckedStore, play: Callable[[], None], attempts: int = ATTEMPTS) -> None:
    """Play a round, and again with more patience if it has missed its moment. Only the last miss counts."""
    observed = store.verdict.observed
    earlier = set(observed)
    for attempt in range(attempts):
        store.attempt = attempt
        play()
        misses = [text for text in observed.keys() - earlier if observed[text].case is Case.MISSED_ROUND]
        if not misses or attempt == attempts - 1:
            break
        for text in misses:
            del observed[text]
    store.attempt = 0


def _play_round(stage: Stage, run: Round, *, target: Node, creator: Node) -> None:
    """Play a long round with `target` as its node `a`, and wait until the nodes have recovered."""
    store, verdict = stage.store, stage.store.verdict
    acknowledged_before = verdict.result.acknowledged
    stage.creator = creator.name

    def play() -> None:
        # `b` and `c` are the leader, unless that is the target, and its replicas.
        b, c, *_ = (node for node in _leader_first(stage, replicas_last=False) if node is not target)
        run(stage, target, b, c)
        await_recovery(store)

    _until_reached(store, play)
    if verdict.result.acknowledged == acknowledged_before:  # Nodes without a quorum rightly refuse.
        verdict.observe(Case.DETAIL, f"no write was acknowledged during the fault of {target.name}")


def _play_short_rounds(stage: Stage, scenario: Scenario, rounds: Sequence[Round]) -> None:
    """Play each round, and check the store at once, because the next round could repair its damage."""
    store = stage.store

    def play(run: Round, turn: Node | None) -> None:
        if store.attempt:
            stage.await_writers()
        # `a` is the node whose turn it is, or else the leader. `c` is a replica of the leader.
        a, b, *_, c = sorted(_leader_first(stage), key=lambda node: node is not turn)
        if a.name not in stage.leadership.irreplaceable:
            stage.creator, stage.deposed = a.name, a if scenario.deposes else None
            run(stage, a, b, c)
            await_recovery(store, holds=False)

    for number, run in enumerate(rounds):
        stage.await_writers()  # A leader may just be taking over.
        for turn in _turns(stage, number) if scenario.deposes else [None]:
            # The round with crash points takes minutes, and repeats only its load.
            _until_reached(store, partial(play, run, turn), 1 if scenario.records_disks else ATTEMPTS)
    await_recovery(store)
    account_for_cuts(store, [stage.cuts])


def _turns(stage: Stage, round_number: int) -> Sequence[Node | None]:
    """Return the nodes to depose in a round, one after the other. None stands for the known leader.

    If the leader is unknown, each writer gets a turn, so that one of them hits it. In a store that evidently
    has no leader, one writer is enough.
    """
    if stage.leadership.leader(stage.nodes):
        return [None]
    writers = [node for node in stage.nodes if node.name in stage.store.writers]
    system = stage.store.system
    has_shown_no_leader = (
        round_number > 0 and not stage.leadership.has_seen_election
    )  # The first round has tried all.
    has_no_leader = has_shown_no_leader or (system is not None and not system.voters)
    return [writers[round_number % len(writers)]] if has_no_leader else writers


def _leader_first(stage: Stage, *, replicas_last: bool = True) -> list[Node]:
    """Return the leader, then the other nodes that take writes, and then the rest.

    In a store with shards, the leader's own replicas come right after it, or last.
    """
    store = stage.store
    leader = stage.leadership.leader(store.nodes) if len(store.writers) > 1 else None
    shard = stage.leadership.shard_of(leader)

    def rank(node: Node) -> tuple[bool, ...]:
        is_deferred = (node in shard) if replicas_last else (node not in shard)
        return node is not leader, is_deferred, node.name not in store.writers  # False sorts first.

    return sorted(store.nodes, key=rank)


# ---- steps 3 and 5 ----


def _deal_keys(store: CheckedStore, group_count: int) -> list[list[str]]:
    """Divide the keys into groups, so that the keys of each story are spread over them."""
    by_story = sorted(store.keys.without_bulk(), key=lambda key: store.keys.stories[key].name)
    return [by_story[start::group_count] for start in range(group_count)]


def _change_further(stage: Stage, *, rewritten: Sequence[str], deleted: Sequence[str]) -> None:
    """Give some keys new values and delete others, through one writer after another."""
    store = stage.store
    store.moment = store.moment._replace(has_further_writes=True)
    accepting, writers = stage.await_writers(), cycle(store.writers)
    writes = [Change(next(writers), key, store.keys.new_value()) for key in rewritten]
    deletes = [Change(_losing_node(store, key) or next(writers), key, None) for key in deleted]
    make_changes(store, writes + deletes, accepting)


def _losing_node(store: CheckedStore, key: str) -> str | None:
    """Return the node whose write has lost a conflict. Its delete has to remove both values."""
    if not store.keys.stories[key].is_conflict:
        return None
    subhistory = store.history.subhistory(key)
    winners = [read.result for read in successful(subhistory, "read")[-1:]]
    losers = [write.node for write in successful(subhistory, "write") if write.value not in winners]
    return losers[-1] if losers else None


def _end_with_deletes(stage: Stage) -> None:
    """Make a delete the last change that each node takes, and the last that it receives.

    The restart then finds a store that saves a delete only along with the next write, or that rebuilds its
    counter of changes from the values that it has.
    """
    store = stage.store
    keys = {
        node: store.keys.new(story) for node in store.writers for story in store.keys.select([LAST_DELETE])
    }
    accepting = store.writers if store.do_all_accept_writes else stage.await_writers()
    writes = [Change(node, key, store.keys.first_values[key]) for node, key in keys.items()]
    for changes in (writes, [write._replace(value=None) for write in writes]):
        make_changes(store, changes, accepting)
        await_changes(store)


# ---- step 4 ----


def _can_restart(store: CheckedStore) -> bool:
    return all(set(RESTARTS) <= node.program.capabilities for node in store.nodes)


def _restart_all(stage: Stage) -> None:
    """Kill and start all nodes at once or, if they keep no data, one after the other."""
    store = stage.store
    if not _can_restart(store):
        store.verdict.observe(
            Case.DETAIL, "the nodes were not restarted, because their program does not allow it"
        )
    elif stage.is_durable:
        stage.restart(*store.nodes)
        store.moment = Event.RESTARTED.of("all nodes")
        await_recovery(store)
        stage.wipe_audit.after_restart_of_all()
    else:
        _restart_in_turn(stage)


def _restart_in_turn(stage: Stage) -> None:
    """Restart the nodes of a store in memory, and let each refill itself before the next one is killed."""
    store = stage.store
    nodes = _refillable_nodes(stage)
    for node in reversed(nodes):
        stage.restart(node)
        store.moment = Event.RESTARTED.of(node)
        # One node has to show even a backlog's keys again, or the last restart would excuse their loss.
        await_recovery(store, holds=False, reads_bulk=node is nodes[-1])


def _refillable_nodes(stage: Stage) -> list[Node]:
    """Return the nodes that can fetch their data from others after a restart.

    A primary is left out. Its replicas would copy its emptiness, which would fail every scenario, and not
    only those that are about an empty node.
    """
    store, leadership = stage.store, stage.leadership
    if store.do_followers_refuse and (leader := leadership.leader(store.nodes)):
        store.verdict.observe(
            Case.DETAIL, "only replicas were restarted at the end, because the store is not durable"
        )
        return [node for node in leadership.shard_of(leader) if node is not leader]
    for node in filter(store.is_only_writer, store.nodes):
        _note_never_emptied(store, node)
    return [node for node in store.nodes if not store.is_only_writer(node)]


def _note_never_emptied(store: CheckedStore, node: Node) -> None:
    store.verdict.observe(Case.DETAIL, f"{node.name} was never emptied, because no other node takes writes")

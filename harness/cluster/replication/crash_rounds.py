"""The one round of the scenarios `crash_points` and `power_loss`.

It records the nodes' disks during a short run, in which the store goes through the steps that are known to be
dangerous. `crash_trial.py` then checks the store at one instant of that recording after another.
"""

from collections import Counter
from collections.abc import Iterator, Sequence
from itertools import cycle, islice

from cutheal.excerpt import LINE_CHARS_MAX, excerpt
from cutheal.harness.checkers.operation import Operation, Outcome
from cutheal.harness.cluster.crash_points.run import CrashPointRun
from cutheal.harness.cluster.nodes.node import Node
from cutheal.harness.cluster.replication.client_threads import ClientThreads
from cutheal.harness.cluster.replication.concurrent_writes import start_client
from cutheal.harness.cluster.replication.crash_trial import try_all_points
from cutheal.harness.cluster.replication.failover_rounds import restart_after_repair
from cutheal.harness.cluster.replication.keys import Change
from cutheal.harness.cluster.replication.moments import Event
from cutheal.harness.cluster.replication.stage import REPLICATION_ATTEMPT, Stage
from cutheal.harness.cluster.replication.store import CheckedStore
from cutheal.harness.cluster.replication.stories import MANY_CHANGES
from cutheal.harness.network.proxies.verification.matrix import FaultNotApplied

__tracebackhide__ = True  # errors point at the test's own line; --full-trace shows these frames too

BUDGET_REAL_S = 120.0
"""No further point is tried after this time."""

BUDGET_GROWS_FROM_REAL_S = 30.0
"""If `within_s` is longer than this, which is its default, the budget grows in proportion."""

FEW_KEYS = 5

LOAD_CHANGES = 6000
"""A node misses so many changes before its large catch-up. etcd sends a snapshot only beyond 5,000."""

BURST_CHANGES = 150
"""The recording ends with so many changes."""

LOAD_MIN_CHANGES = 5400
"""If fewer are acknowledged, a note says so."""

LOAD_TIME_FACTOR = 3
"""The load gets so many times `within_s`."""

LOAD_CLIENTS = 3
LOAD_KEYS_PER_CLIENT = 23
"""Every key is read on every node at every point, so the load has few."""

DELETE_EVERY = 5
"""Every so many changes of the load, one is a delete. It hits each key in turn, as 5 does not divide 23."""


LoadKeys = Sequence[Sequence[str]]
"""The keys of each client of a load. No other client changes them, so the order of their changes is known."""


def crash_points(stage: Stage, a: Node, b: Node, c: Node, *, power_loss: bool = False) -> None:
    """Record a run, and restart all nodes from each kind of its instants.

    1. Write and delete a few keys.
    2. Cut `c` off during a few changes, and let it catch up.
    3. Cut `c` off during thousands of changes, and let it catch up, which usually takes a snapshot.
    4. If the store elects its leader and promises to lose nothing, cut the leader off until it is replaced.
       Restart it in any case, because no other node repairs what a primary loses in its recovery.
    5. Restart `c`, send a burst of changes, and end the recording right after their acknowledgments.

    This finds two steps on disk that are in the wrong order, or that have to be one. With `power_loss`, it
    also finds a change that is acknowledged before it is synced.
    """
    store = stage.store
    budget_real_s = BUDGET_REAL_S * max(1.0, store.within_real_s / BUDGET_GROWS_FROM_REAL_S)
    points = store.parts.crash_points(power_loss=power_loss, budget_real_s=budget_real_s)
    points.run.budget_argument = "within_s"
    is_recorded = False
    try:
        with points:
            _change_few_keys(stage, points.run, a, b)
            _small_catch_up(stage, points.run, a, b, c)
            load_keys = _new_load_keys(stage)
            _large_catch_up(stage, points.run, a, c, load_keys)
            if not _fail_over(stage, points.run, b, c):  # That ends with a restart of the old leader.
                _restart(stage, points.run, a)
            _restart(stage, points.run, c)
            _last_burst(stage, points.run, a, load_keys)
            is_recorded = True
    except FaultNotApplied:
        if not is_recorded:  # It is about a cut, and not about an empty recording.
            raise
        store.verdict.note_not_tested("no node has changed a file in node.data_dir; keep the data there")
        return
    # A write that is acknowledged too early is lost at the most common kind of point, which would come last.
    points.run.try_end_first()
    try_all_points(store, points.run)


def _change_few_keys(stage: Stage, run: CrashPointRun, here: Node, there: Node) -> None:
    run.label("while clients were writing")
    batch = stage.prepare_bulk(FEW_KEYS)
    with stage.short_round(stage.store.moment):
        stage.play(batch, here, there)
    stage.settle()


def _small_catch_up(stage: Stage, run: CrashPointRun, a: Node, b: Node, c: Node) -> None:
    batch = stage.prepare_bulk(FEW_KEYS)
    with stage.short_round(Event.CUT_OFF.of(c)), stage.separate(c):
        run.label("while {node} was cut off", c)
        stage.play(batch, a, b)
        stage.wait(REPLICATION_ATTEMPT)
        run.label("while {node} was catching up on a few changes", c)
    stage.settle()


def _large_catch_up(stage: Stage, run: CrashPointRun, a: Node, c: Node, keys: LoadKeys) -> None:
    """Send the load to `a` while `c` is cut off. What does not fit into its time is left out."""
    store = stage.store
    stage.await_writers()
    with stage.short_round(Event.CUT_OFF_WITH_BACKLOG.of(c)), stage.separate(c):
        run.label("while {node} was cut off, under load", c)
        writer = stage.await_write([stage.accepting(a)]) or a  # It may have to notice the cut first.
        _note_if_load_is_small(store, writer, _send_load(stage, writer, keys, LOAD_CHANGES))
        run.label("while {node} was catching up on a backlog", c)
    stage.settle()


def _note_if_load_is_small(store: CheckedStore, writer: Node, changes: Sequence[Operation]) -> None:
    """Say so if too few changes were acknowledged, and whether errors or a lack of time were the cause."""
    errors = Counter(change.error for change in changes if change.outcome is not Outcome.OK)
    acknowledged_count, unsent_count = len(changes) - errors.total(), LOAD_CHANGES - len(changes)
    if acknowledged_count >= LOAD_MIN_CHANGES:
        return
    problem = "the large catch-up may have been too small for a snapshot"
    evidence = f"{writer.name} took {acknowledged_count:,} of {LOAD_CHANGES:,} changes"
    if errors.total() > unsent_count:
        [(error, _)] = errors.most_common(1)
        store.verdict.note(
            problem, f"{evidence}, and mostly failed with {excerpt(str(error), LINE_CHARS_MAX)}"
        )
    else:
        store.verdict.note(f"{problem}; raise within_s=", evidence)


def _restart(stage: Stage, run: CrashPointRun, node: Node) -> None:
    run.label("while {node} was restarting", node)
    stage.restart(node)
    stage.store.moment = Event.RESTARTED.of(node)
    stage.settle()


def _last_burst(stage: Stage, run: CrashPointRun, a: Node, keys: LoadKeys) -> None:
    stage.await_writers()
    run.label("while clients were writing")
    with stage.short_round(stage.store.moment):
        _send_load(stage, stage.accepting(a), keys, BURST_CHANGES)


def _new_load_keys(stage: Stage) -> LoadKeys:
    keys = stage.store.keys
    return [[keys.new(MANY_CHANGES) for _ in range(LOAD_KEYS_PER_CLIENT)] for _ in range(LOAD_CLIENTS)]


def _send_load(stage: Stage, writer: Node, keys: LoadKeys, change_count: int) -> Sequence[Operation]:
    """Send a node so many changes from several clients, and return those for which there was time."""
    store = stage.store

    def changes_of(own_keys: Sequence[str]) -> Iterator[Change]:
        for number, key in enumerate(islice(cycle(own_keys), change_count // len(keys)), 1):
            is_delete = number % DELETE_EVERY == 0 and number > len(own_keys)
            yield Change(writer.name, key, None if is_delete else store.keys.new_value())

    earlier_count = store.history.operation_count
    with ClientThreads(store) as threads:
        for own_keys in keys:
            start_client(threads, changes_of(own_keys))
        threads.await_end(LOAD_TIME_FACTOR * store.within_real_s)
    return store.history.operations_since(earlier_count)


def _fail_over(stage: Stage, run: CrashPointRun, b: Node, c: Node) -> bool:
    """Replace the leader, and return whether that was done.

    It is left out if it needs an operator, or if it would lose changes by the store's design.
    """
    store, leadership = stage.store, stage.leadership
    declared = store.choice.declared
    may_lose = declared and ("failover" in declared.known_losses or "failover" in declared.ruled_out)
    if may_lose or leadership.has_operator or len(store.writers) == 1:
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

"""Checks a store whose nodes have been restarted from a crash point.

What happened after the point never happened for those nodes. So each point gets a history of its own, which
is a copy of the check's history up to that instant. The usual waits and the model "eventual" do the rest.
"""

from collections.abc import Iterator
from contextlib import closing, contextmanager, suppress
from dataclasses import replace
from itertools import cycle
from typing import cast

from cutheal.harness.checkers.eventual.checker import describe_value
from cutheal.harness.checkers.formatting import abbreviate
from cutheal.harness.checkers.grouping import successful
from cutheal.harness.checkers.history import Call, Json
from cutheal.harness.checkers.history.live import LiveHistory
from cutheal.harness.checkers.model_registry import EVENTUAL
from cutheal.harness.cluster.checks.recording import Recording
from cutheal.harness.cluster.crash_points.node_restarts import kill_all, start_all
from cutheal.harness.cluster.crash_points.point import CrashPoint
from cutheal.harness.cluster.crash_points.run import CrashPointRun
from cutheal.harness.cluster.replication.judging.agreement import await_all_keys, await_changes
from cutheal.harness.cluster.replication.judging.changes import await_writers, make_changes
from cutheal.harness.cluster.replication.judging.failure import explain_broken_node
from cutheal.harness.cluster.replication.judging.moments import Event
from cutheal.harness.cluster.replication.judging.rejoin import await_return
from cutheal.harness.cluster.replication.rules.agreed import Agreed
from cutheal.harness.cluster.replication.rules.contents import Contents
from cutheal.harness.cluster.replication.rules.keys import Change
from cutheal.harness.cluster.replication.store.checked_store import CannotGoOn, CheckedStore
from cutheal.harness.cluster.waiting.waits import NodeDied
from cutheal.harness.workload.workload import Indeterminate, Refused
from cutheal.verdicts import Case

__tracebackhide__ = True  # errors point at the test's own line; --full-trace shows these frames too

CHANGED_KEYS = 6
"""So many keys are changed again at each point. Half of them are deleted."""

_STATE_ELSEWHERE = "the store keeps its state outside node.data_dir, which alone goes back to a point"
_SHARED_MAPPING = "a failure may be due to a shared mapping, whose changes the disk sees out of order"


def try_all_points(store: CheckedStore, run: CrashPointRun) -> None:
    """Check the store at each point, and then put its latest files back.

    Raises:
        CannotGoOn: The nodes have kept what happened after a point, so the history no longer describes them.
    """
    step, evidence = store.progress.step, None
    trial_keys: list[str] = []  # Only the points have written these.
    while not evidence and (point := run.next_point()):
        store.progress.step = f"{step}, at {run.turns.describe_progress()}"
        store.progress.report_step()
        evidence = _try_point(store, run, point, trial_keys)
    store.progress.step = step
    run.end_loop()
    for client in store.replicas.clients.values():
        client.close()  # Otherwise its next request would fail on the connection to a killed process.
    store.restarted += store.nodes
    store.moment = Event.RESTARTED.of("all nodes")
    store.verdict.result.notes.append(run.summary())  # The run observes this by itself.
    await_return(store, store.nodes)
    if not evidence and trial_keys:
        evidence = _leftover(store, trial_keys[-1])
    if evidence:
        store.verdict.observe(Case.OUTSIDE_STATE, f"{_STATE_ELSEWHERE}; keep it there", evidence)
        raise CannotGoOn
    if not run.tried and _SHARED_MAPPING not in run.skipped:  # That has its own gap.
        store.verdict.observe(Case.UNSTARTED_FAULT, "no crash point could be tried", run.summary())


def _try_point(
    store: CheckedStore, run: CrashPointRun, point: CrashPoint, trial_keys: list[str]
) -> str | None:
    """Raise an error if the store is wrong at a point, and add the keys that only this point has had.

    Return the evidence instead if the failure shows that the store keeps its state elsewhere.
    """
    if reason := _why_operator_is_needed(store):
        run.skip(reason)
        return None
    with _rewound(store, point) as trial:
        try:
            _check(trial)
            if point.power_loss:
                _check_after_restart(trial)
        except (AssertionError, NodeDied) as error:
            evidence = _value_from_the_future(store, trial, point)
            if not (evidence or point.mapped_file):
                explain_broken_node(trial, error)
                for node in store.parts.nodes:  # The files that have stopped one node often stop others too.
                    node.lifecycle.crashes.excuse_current_process()
                raise
            store.verdict.failure = None  # It becomes a gap, and a later point may still show a violation.
            run.skip(_STATE_ELSEWHERE if evidence else _SHARED_MAPPING)
            if not evidence:
                headline = str(error).partition("\n")[0]
                store.verdict.observe(
                    Case.OUTSIDE_STATE,
                    f"{_SHARED_MAPPING}; if the recovery does not use that file, this is a bug, which shows "
                    "once the file is outside node.data_dir",
                    f"{point.mapped_file} is mapped, and the failure was: {headline}",
                )
            return evidence
        agreed = trial.agreed.values
        trial_keys += [key for key in agreed if agreed[key] is not None and key not in store.keys.stories]
    return None


def _why_operator_is_needed(store: CheckedStore) -> str | None:
    declared = store.choice.declared
    return declared.crash_problem(store.nodes) if declared and declared.crash_problem else None


def _leftover(store: CheckedStore, key: str) -> str | None:
    """Describe a key of the last point that a node still shows, although its files have been put back."""
    shown: dict[str, Json] = {}

    def have_all_responded() -> bool:
        for node in store.replicas.clients.keys() - shown.keys():
            with suppress(Refused, Indeterminate):
                shown[node] = store.replicas.perform_unrecorded(node, Call(f="read", key=key))
        return len(shown) == len(store.nodes)

    # A node that never responds fails the check's next wait.
    store.poll("the nodes to serve reads", have_all_responded, store.within_real_s)
    if keepers := sorted(node for node, value in shown.items() if value is not None):
        return f"{keepers[0]} still showed {abbreviate(key)}, which was written at an earlier point"
    return None


def _check(trial: CheckedStore) -> None:
    """Require that the nodes start, agree on legal values, and replicate further changes."""
    await_return(trial, trial.nodes)
    # Until a store accepts writes, its nodes may agree merely because none has recovered anything yet.
    accepting = await_writers(trial)
    await_all_keys(trial)
    # The newest values have the highest versions, which a counter that has fallen back cannot beat.
    writes = reversed(successful(trial.history.operations_since(0), "write"))
    keys = list(dict.fromkeys(str(write.key) for write in writes))[:CHANGED_KEYS]
    values = (None if number % 2 else trial.keys.new_value() for number in range(CHANGED_KEYS))
    trial.moment = trial.moment._replace(has_further_writes=True)
    make_changes(trial, list(map(Change, cycle(accepting), reversed(keys), values)), accepting)
    await_changes(trial)
    trial.parts.waits.check_alive_now()


def _check_after_restart(trial: CheckedStore) -> None:
    """Require that the further changes survive a kill. They do not if they were appended to a torn tail."""
    kill_all(trial.parts)
    start_all(trial.parts, {node.name: node.program for node in trial.parts.nodes})
    if _why_operator_is_needed(trial):
        kill_all(trial.parts, reports_crashes=False)
        return
    for client in trial.replicas.clients.values():
        client.close()
    trial.moment = trial.moment._replace(has_further_restart=True)
    await_return(trial, trial.nodes)
    await_writers(trial)
    await_all_keys(trial)
    trial.parts.waits.check_alive_now()


@contextmanager
def _rewound(store: CheckedStore, point: CrashPoint) -> Iterator[CheckedStore]:
    """Yield the store as it was at a point. Its history is kept only if the block fails."""
    parts = store.parts
    recording = Recording(parts, EVENTUAL, writer_type=LiveHistory)
    history = cast("LiveHistory", recording.writer)
    crash = "all nodes lose power" if point.power_loss else "all nodes crash"
    history.copy_until(store.history, round(point.time * 1e9), crash)
    keys = store.keys.fork()
    contents = Contents(keys)
    contents.filter.ignored = set(store.contents.filter.ignored)
    with recording, closing(store.replicas.with_writer(history)) as replicas:
        yield replace(
            store,
            history=history,
            replicas=replicas,
            keys=keys,
            contents=contents,
            moment=(Event.POWER_LOST if point.power_loss else Event.CRASHED).of(_describe(point)),
            agreed=Agreed(),
            restarted=[],
        )
    recording._discard()  # noqa: SLF001 - a test's own recordings are always kept


def _value_from_the_future(store: CheckedStore, trial: CheckedStore, point: CrashPoint) -> str | None:
    """Describe a value that a node has shown at a point, although it was first sent only later."""
    point_ns = store.history.snapshot().pace.on_nodes(round(point.time * 1e9))
    first_sent_ns: dict[object, int] = {}
    for write in (operation for operation in store.history.operations_since(0) if operation.f == "write"):
        first_sent_ns.setdefault((write.key, write.value), write.invoked_ns)
    for read in successful(trial.history.operations_since(0), "read"):
        if first_sent_ns.get((read.key, read.result), 0) > point_ns:
            shown = f"{describe_value(read.result)} for {abbreviate(read.key)}"
            return f"{read.node} showed {shown}, which was first sent after the point"
    return None


def _describe(point: CrashPoint) -> str:
    """Complete the phrase "after a crash ..."."""
    return str(point).removeprefix("a power loss ").removeprefix("a crash ")

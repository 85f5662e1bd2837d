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
from cutheal.harness.cluster.replication.judging.check import Check, Course
from cutheal.harness.cluster.replication.judging.failure import explain_broken_node
from cutheal.harness.cluster.replication.judging.moments import Event
from cutheal.harness.cluster.replication.judging.rejoin import await_return
from cutheal.harness.cluster.replication.results import CannotGoOn
from cutheal.harness.cluster.replication.rules.agreed import Agreed
from cutheal.harness.cluster.replication.rules.contents import Contents
from cutheal.harness.cluster.replication.rules.keys import Change
from cutheal.harness.cluster.replication.store.checked_store import CheckedStore
from cutheal.harness.cluster.waiting.waits import NodeDied
from cutheal.harness.workload.workload import Indeterminate, Refused
from cutheal.outcomes.verdicts import Case

__tracebackhide__ = True  # errors point at the test's own line; --full-trace shows these frames too

CHANGED_KEYS = 6
"""So many keys are changed again at each point. Half of them are deleted."""

_STATE_ELSEWHERE = "the store keeps its state outside node.data_dir, which alone goes back to a point"
_SHARED_MAPPING = "a failure may be due to a shared mapping, whose changes the disk sees out of order"


def try_all_points(check: Check, run: CrashPointRun) -> None:
    """Check the store at each point, and then put its latest files back.

    Raises:
        CannotGoOn: The nodes have kept what happened after a point, so the history no longer describes them.
    """
    step, evidence = check.timing.progress.step, None
    trial_keys: list[str] = []  # Only the points have written these.
    while not evidence and (point := run.next_point()):
        check.timing.progress.step = f"{step}, at {run.turns.describe_progress()}"
        check.timing.progress.report_step()
        evidence = _try_point(check, run, point, trial_keys)
    check.timing.progress.step = step
    run.end_loop()
    check.client.disconnect(check.store.names)
    check.course.restarted += check.store.nodes
    check.course.moment = Event.RESTARTED.of("all nodes")
    check.verdict.result.notes.append(run.summary())  # The run observes this by itself.
    await_return(check, check.store.nodes)
    if not evidence and trial_keys:
        evidence = _leftover(check, trial_keys[-1])
    if evidence:
        check.verdict.observe(Case.OUTSIDE_STATE, f"{_STATE_ELSEWHERE}; keep it there", evidence)
        raise CannotGoOn
    if not run.tried and _SHARED_MAPPING not in run.skipped:  # That has its own gap.
        check.verdict.observe(Case.UNSTARTED_FAULT, "no crash point could be tried", run.summary())


def _try_point(check: Check, run: CrashPointRun, point: CrashPoint, trial_keys: list[str]) -> str | None:
    """Raise an error if the store is wrong at a point, and add the keys that only this point has had.

    Return the evidence instead if the failure shows that the store keeps its state elsewhere.
    """
    if reason := _why_operator_is_needed(check.store):
        run.skip(reason)
        return None
    with _rewound(check, point) as trial:
        try:
            _check(trial)
            if point.power_loss:
                _check_after_restart(trial)
        except (AssertionError, NodeDied) as error:
            evidence = _value_from_the_future(check.client.history, trial.client.history, point)
            if not (evidence or point.mapped_file):
                explain_broken_node(trial, error)
                # The files that have stopped one node often stop others too.
                for node in check.store.parts.nodes:
                    node.lifecycle.crashes.excuse_current_process()
                raise
            check.verdict.failure = None  # It becomes a gap, and a later point may still show a violation.
            run.skip(_STATE_ELSEWHERE if evidence else _SHARED_MAPPING)
            if not evidence:
                headline = str(error).partition("\n")[0]
                check.verdict.observe(
                    Case.OUTSIDE_STATE,
                    f"{_SHARED_MAPPING}; if the recovery does not use that file, this is a bug, which shows "
                    "once the file is outside node.data_dir",
                    f"{point.mapped_file} is mapped, and the failure was: {headline}",
                )
            return evidence
        trial_keys += trial.agreed.with_values(
            key for key in trial.agreed.values if key not in check.client.keys.stories
        )
    return None


def _why_operator_is_needed(store: CheckedStore) -> str | None:
    declared = store.choice.declared
    return declared.crash_problem(store.nodes) if declared and declared.crash_problem else None


def _leftover(check: Check, key: str) -> str | None:
    """Describe a key of the last point that a node still shows, although its files have been put back."""
    shown: dict[str, Json] = {}

    def have_all_responded() -> bool:
        for node in set(check.store.names) - shown.keys():
            with suppress(Refused, Indeterminate):
                shown[node] = check.client.replicas.perform_unrecorded(node, Call(f="read", key=key))
        return len(shown) == len(check.store.nodes)

    # A node that never responds fails the check's next wait.
    check.timing.poll("the nodes to serve reads", have_all_responded)
    if keepers := sorted(node for node, value in shown.items() if value is not None):
        return f"{keepers[0]} still showed {abbreviate(key)}, which was written at an earlier point"
    return None


def _check(trial: Check) -> None:
    """Require that the nodes start, agree on legal values, and replicate further changes."""
    await_return(trial, trial.store.nodes)
    # Until a store accepts writes, its nodes may agree merely because none has recovered anything yet.
    accepting = await_writers(trial)
    await_all_keys(trial)
    # The newest values have the highest versions, which a counter that has fallen back cannot beat.
    writes = reversed(successful(trial.client.history.operations_since(0), "write"))
    keys = list(dict.fromkeys(str(write.key) for write in writes))[:CHANGED_KEYS]
    values = (None if number % 2 else trial.client.keys.new_value() for number in range(CHANGED_KEYS))
    trial.course.moment = trial.course.moment._replace(has_further_writes=True)
    make_changes(trial, list(map(Change, cycle(accepting), reversed(keys), values)), accepting)
    await_changes(trial)
    trial.store.parts.waits.check_alive_now()


def _check_after_restart(trial: Check) -> None:
    """Require that the further changes survive a kill. They do not if they were appended to a torn tail."""
    kill_all(trial.store.parts)
    start_all(trial.store.parts)
    if _why_operator_is_needed(trial.store):
        kill_all(trial.store.parts, reports_crashes=False)
        return
    trial.client.disconnect(trial.store.names)
    trial.course.moment = trial.course.moment._replace(has_further_restart=True)
    await_return(trial, trial.store.nodes)
    await_writers(trial)
    await_all_keys(trial)
    trial.store.parts.waits.check_alive_now()


@contextmanager
def _rewound(check: Check, point: CrashPoint) -> Iterator[Check]:
    """Yield the check as it was at a point. Its history is kept only if the block fails."""
    recording = Recording(check.store.parts, EVENTUAL, writer_type=LiveHistory)
    history = cast("LiveHistory", recording.writer)
    crash = "all nodes lose power" if point.power_loss else "all nodes crash"
    history.copy_until(check.client.history, round(point.time * 1e9), crash)
    keys = check.client.keys.fork()
    contents = Contents(keys)
    contents.filter.ignored = set(check.contents.filter.ignored)
    moment = (Event.POWER_LOST if point.power_loss else Event.CRASHED).of(_describe(point))
    course = Course(moment, check.course.do_all_accept_writes)
    with recording, closing(check.client.replicas.with_writer(history)) as replicas:
        client = replace(check.client, replicas=replicas, history=history, keys=keys)
        yield replace(check, client=client, contents=contents, agreed=Agreed(), course=course)
    recording._discard()  # noqa: SLF001 - a test's own recordings are always kept


def _value_from_the_future(whole: LiveHistory, of_point: LiveHistory, point: CrashPoint) -> str | None:
    """Describe a value that a node has shown at a point, although it was first sent only later."""
    point_ns = whole.snapshot().pace.on_nodes(round(point.time * 1e9))
    first_sent_ns: dict[object, int] = {}
    for write in (operation for operation in whole.operations_since(0) if operation.f == "write"):
        first_sent_ns.setdefault((write.key, write.value), write.invoked_ns)
    for read in successful(of_point.operations_since(0), "read"):
        if first_sent_ns.get((read.key, read.result), 0) > point_ns:
            shown = f"{describe_value(read.result)} for {abbreviate(read.key)}"
            return f"{read.node} showed {shown}, which was first sent after the point"
    return None


def _describe(point: CrashPoint) -> str:
    """Complete the phrase "after a crash ..."."""
    return str(point).removeprefix("a power loss ").removeprefix("a crash ")

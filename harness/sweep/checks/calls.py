"""The rule of the sweep for code that a test calls directly.

A call reports failure if it raises. It reports success if it returns what it returns without the fault. Any
other value may be its way to report an error, so nothing is held against it.
"""

import re
from collections import Counter, defaultdict
from collections.abc import Collection, Sequence
from dataclasses import dataclass
from functools import cached_property

from cutheal.harness.faults.sweep_faults import ERROR_STATUSES
from cutheal.harness.network.protocols.commands import SQL_PROTOCOLS, CommandEffect
from cutheal.harness.sweep.checks.effects import is_log, is_session_write, without_schema
from cutheal.harness.sweep.checks.suspects import Suspect, catching_frame, enclosing_frame, lost_write_cause
from cutheal.harness.sweep.effects.changes import Change, Effect, Store
from cutheal.harness.sweep.effects.comparison import Comparison, compare, describe, select
from cutheal.harness.sweep.effects.return_values import features_of
from cutheal.harness.sweep.interception.error_responses import ERROR_RESPONSES
from cutheal.harness.sweep.recording.call_sites import Location, project_callers
from cutheal.harness.sweep.recording.runs import Call, Run, SentRequest
from cutheal.harness.sweep.results import FindingKind
from cutheal.harness.sweep.workers.messages import BODY

_TAKES_FROM_QUEUE = re.compile(r"^B?[LRZ]M?(POP|MOVE)|^XREADGROUP$")
_ERROR_BODIES = {
    features_of(body)
    for response in ERROR_RESPONSES.values()
    for raw in (response.body, response.body.strip())
    for body in (raw, raw.decode())
}


def check_call(run: Run, control_runs: Sequence[Run], housekeeping: Collection[str]) -> list[Suspect]:
    """Check the call that got a run's fault. `check_run` describes the arguments."""
    check = _check_of(run, control_runs, housekeeping)
    if check is None:
        return []
    suspect = check.partial_write() if check.call.features is None else check.false_success()
    return [suspect] if suspect else []


def depends_on_value(run: Run, control_runs: Sequence[Run]) -> bool:
    """Return whether only a second control can tell if another value is an error or a new identifier."""
    check = _check_of(run, control_runs, ())
    return check is not None and check.call.features is not None and bool(check.missing)


def _check_of(run: Run, control_runs: Sequence[Run], housekeeping: Collection[str]) -> "_Check | None":
    faulted = run.faulted
    if faulted is None or faulted.fault_key is None or (call := run.call_of(faulted)) is None:
        return None
    controls = []
    for control_run in control_runs:
        counterpart = control_run.first_with(faulted.fault_key)
        control = control_run.call_of(counterpart) if counterpart else None
        problems = control_run.operations[BODY].problems
        if control is None or control.features is None or problems != run.operations[BODY].problems:
            return None
        controls.append(control)
    return _Check(faulted, call, controls, housekeeping) if controls else None


@dataclass
class _Check:
    faulted: SentRequest
    call: Call
    controls: list[Call]
    housekeeping: Collection[str]

    @property
    def _name(self) -> str:
        return f"{project_callers(self.faulted.stack)[-1].frame.function}()"

    def false_success(self) -> Suspect | None:
        """The call returned an error page as its result, or returned as usual without doing its work."""
        run = self.call.run
        cause, fault = lost_write_cause(run)
        if self.call.features in _ERROR_BODIES:
            explanation = (f"{self._name} returned the body of an error response as its result", fault)
            return Suspect(FindingKind.ERROR_AS_SUCCESS, run, explanation, cause=cause)
        usual = frozenset.intersection(*(control.features or frozenset() for control in self.controls))
        if not usual <= (self.call.features or frozenset()) or self._is_round_of_worker():
            return None
        if not self.faulted.may_change_data:
            return self._ignored_status(cause, fault)
        if not self.missing or self._is_handled():
            return None
        not_done = describe(self.missing, has_happened=False)
        explanation = (f"{self._name} returned as usual, but {not_done}", fault)
        return Suspect(FindingKind.LOST_WRITE, run, explanation, cause=cause)

    def _ignored_status(self, cause: Location | None, fault: str) -> Suspect | None:
        """Some APIs use GET for commands, whose effect only the test can see.

        Code that handles a connection error may well do without the response.
        """
        run = self.call.run
        is_last = self.call.requests[-1] is self.faulted
        if run.fault not in ERROR_STATUSES or not is_last or catching_frame(self.faulted):
            return None
        if run.outcome != "failed" or run.has_failed_in_project:
            return None
        explanation = (f"{self._name} returned as usual, and {run.test} failed", fault)
        return Suspect(FindingKind.ERROR_AS_SUCCESS, run, explanation, cause=cause)

    def partial_write(self) -> Suspect | None:
        """The call raised between the writes to two tables. Elsewhere, no transaction could prevent that."""
        applied = _applied_writes(self.call)
        done = select(self._whole.done, lambda change: _target(change) in applied)
        missing = select(self.missing, lambda change: _target(change) not in applied)
        done, missing = (select(part, lambda change: change.store is Store.SQL) for part in (done, missing))
        if not (done and missing) or self._is_handled():
            return None
        # The counts of rows would include those of the test's other calls, so only the tables are named.
        explanation = (
            f"{self._name} raised an error after a part of its work",
            f"its writes to {_table_names(done)} were committed, but not those to {_table_names(missing)}",
        )
        writes = [request for request in self.controls[-1].requests if request.may_change_data]
        return Suspect(FindingKind.PARTIAL_WRITE, self.call.run, explanation, cause=enclosing_frame(writes))

    @cached_property
    def missing(self) -> Effect:
        """What the servers lack because of this call, and not because the test has ended early."""
        usual = [_applied_writes(control) for control in self.controls]
        lost = min(usual, key=Counter.total) - _applied_writes(self.call)
        if not lost:
            return Effect()
        keys = compare(self.call.key_changes, [control.key_changes for control in self.controls])
        others = select(self._whole.missing, lambda change: _target(change) in lost)
        return others + keys.keeping(self._counts).missing

    @cached_property
    def _whole(self) -> Comparison:
        """Tables are read only before and after the whole body."""
        effect, *usual = (call.run.operations[BODY].effect() for call in (self.call, *self.controls))
        return compare(effect, usual).keeping(self._counts)

    def _counts(self, change: Change) -> bool:
        is_housekeeping = change.label in self.housekeeping or is_session_write(change.label)
        return change.is_countable and not (change.is_dispensable or is_housekeeping)

    def _is_round_of_worker(self) -> bool:
        """A worker that skips one round, or fails to take a job, leaves the job for the next."""
        if any(_TAKES_FROM_QUEUE.search(command.verb) for command in self.faulted.record.commands):
            return True
        loops = {(work.entry[0], work.entry[2]) for work in self.call.run.background if work.has_loop}
        return any((location.filename, location.frame.function) in loops for location in self.faulted.stack)

    def _is_handled(self) -> bool:
        """Return whether error handling has stored something, as a compensation or an outbox does."""
        usual_places = {request.place_key for request in self.controls[-1].requests}
        later = [
            request
            for request in self.call.requests
            if request.record.time_ns > self.faulted.record.time_ns
            and request.effect is CommandEffect.WRITE
            and request.is_accepted
            and not is_log(request.record.label)
        ]
        return any(self._whole.novel or request.place_key not in usual_places for request in later)


def _target(change: Change) -> str:
    return change.target.lower() if change.store is Store.SQL else change.target


def _table_names(effect: Effect) -> str:
    return ", ".join(sorted({change.target for change in effect}))


def _applied_writes(call: Call) -> Counter[str]:
    """Count the writes that a server has accepted, by their table or else their label."""
    applied: Counter[str] = Counter()
    uncommitted: dict[int, Counter[str]] = defaultdict(Counter)
    for request in call.requests:
        record = request.record
        if record.protocol not in SQL_PROTOCOLS:
            if request.is_accepted and request.may_change_data:
                applied.update(command.label for command in record.commands)
            continue
        pending = uncommitted[record.connection.id]
        if not request.is_accepted or any(command.verb == "ROLLBACK" for command in record.commands):
            pending.clear()
            continue
        writes = (command for command in record.commands if command.effect is CommandEffect.WRITE)
        pending.update(without_schema(command.label).rpartition(" ")[2] for command in writes)
        if record.reply is None or not record.reply.is_in_transaction:
            applied += uncommitted.pop(record.connection.id)
        elif record.fault is not None:
            pending.clear()
    # A call that returns may leave the commit to its caller.
    return applied if call.features is None else sum(uncommitted.values(), applied)

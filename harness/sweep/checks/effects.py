"""The rule of the sweep.

An operation that reports success has the effect that it has without the fault, and one that reports failure
has that effect or none.
"""

import re
from collections.abc import Collection, Sequence
from dataclasses import dataclass
from functools import cached_property

from cutheal.harness.network.protocols.commands import SQL_PROTOCOLS, CommandEffect
from cutheal.harness.sweep.checks import responses
from cutheal.harness.sweep.checks.retries import describe_retry, find_repeated_write
from cutheal.harness.sweep.checks.suspects import (
    Suspect,
    enclosing_frame,
    lost_write_cause,
    shared_frame,
)
from cutheal.harness.sweep.effects.changes import Action, Effect, Store
from cutheal.harness.sweep.effects.comparison import Comparison, compare, describe, describe_excess, select
from cutheal.harness.sweep.recording.call_sites import Location
from cutheal.harness.sweep.recording.runs import Operation, Run, SentRequest
from cutheal.harness.sweep.results import FindingKind
from cutheal.harness.sweep.workers.messages import BODY, Phase, Response

_SESSION_TABLE = re.compile(r"[ .](web_|user_|django_|flask_)?sessions?$")
_LOG_TABLE = re.compile(r"(?<![a-z])(log|logs|logentry|errors?|audit)(?![a-z])")
_SCHEMA = re.compile(r"(?<= )\w+\.")


def check_operation(run: Run, control_runs: Sequence[Run], housekeeping: Collection[str]) -> list[Suspect]:
    """Check the operation that got a run's fault. `check_run` describes the arguments."""
    if run.faulted is None:
        return []
    operation = run.faulted.operation
    controls = [control for other in control_runs if (control := other.counterpart(operation))]
    if not controls or (operation.number == BODY and run.outcome == "hung"):  # It has no final effect.
        return []
    check = _Check(run, run.faulted, controls, set(housekeeping))
    return [suspect for suspect in (check.duplicate_write(), *check.by_response()) if suspect is not None]


def depends_on_location(run: Run, control_runs: Sequence[Run]) -> bool:
    """Return whether only a second control can tell if another redirect is an error page or a new object."""
    operation = run.faulted.operation if run.faulted else None
    control = control_runs[0].counterpart(operation) if operation else None
    if not (operation and operation.response and control and control.response):
        return False
    response, usual = operation.response, control.response
    return response.status == usual.status and response.location != usual.location


def without_schema(label: str) -> str:
    """Return the label of an SQL statement as the label of the change that it makes."""
    return _SCHEMA.sub("", label)


def is_session_write(label: str) -> bool:
    """Return whether a write saves a user's session."""
    return _SESSION_TABLE.search(label) is not None


def is_log(label: str) -> bool:
    """Return whether a write only records what has happened."""
    return _LOG_TABLE.search(label) is not None


@dataclass
class _Check:
    run: Run
    faulted: SentRequest
    controls: list[Operation]
    housekeeping: set[str]

    @property
    def operation(self) -> Operation:
        return self.faulted.operation

    @property
    def control(self) -> Operation:
        return self.controls[-1]

    @property
    def is_readable(self) -> bool:
        """A server that could be read in only some of the runs would seem to have lost its writes."""
        return all(control.problems == self.operation.problems for control in self.controls)

    def duplicate_write(self) -> Suspect | None:
        """A write was repeated, and the servers hold more than they do without the fault."""
        repeat = find_repeated_write(self.run, self.control)
        if repeat is None or not self.is_readable:
            return None
        comparison = compare(self.operation.effect(), [control.effect() for control in self.controls])
        if comparison.excess:
            effect = describe_excess(comparison)
        elif leftover := self._leftover(comparison):
            effect = f"{describe(leftover)}, which the test does not remove"
        else:
            return None
        retrier = shared_frame(self.faulted, repeat)
        explanation = (
            describe_retry(self.run, repeat, retrier),
            f"{effect} in {self.operation.endpoint or self.run.test}",
        )
        return Suspect(FindingKind.DUPLICATE_WRITE, self.run, explanation, repeat, retrier, self.control)

    def _leftover(self, comparison: Comparison) -> Effect:
        """A test that deletes what it has created has no effect, so a duplicate is all that remains."""
        if self.operation.number != BODY or not self.run.has_passed:
            return Effect()
        usual_labels = _labels(self.control.writes())
        return select(
            comparison.novel, lambda change: change.action is Action.INSERT and change.label in usual_labels
        )

    def by_response(self) -> list[Suspect | None]:
        """Make the checks that depend on what a web application has told its caller."""
        response = self.operation.response
        usual = [control.response for control in self.controls if control.response is not None]
        if response is None or {other.status for other in usual} != {usual[-1].status if usual else None}:
            return []
        new_writes = select(self._own.novel, lambda change: change.is_countable and not is_log(change.label))
        suspects = [
            responses.wrong_status(self.run, response, self.control, usual[-1]),
            responses.fails_open(self.run, response, self.control, usual[-1], describe(new_writes)),
        ]
        if (
            usual[-1].status >= 400
            or self.control.has_safe_method
            or not self.is_readable
            or self._is_handled()
        ):
            return suspects
        is_success = responses.reports_success(response, usual)
        return [*suspects, self._lost_write(response) if is_success else self._partial_write(response)]

    @cached_property
    def _phases(self) -> list[Phase]:
        """Some applications commit in a middleware, or only after the response."""
        has_committed = any(change.store is Store.SQL for change in self.control.effect([Phase.VIEW]))
        return [Phase.VIEW] if has_committed else [Phase.VIEW, Phase.AFTER_VIEW]

    def _view_effect(self, operation: Operation) -> Effect:
        later = operation.effect(self._phases[1:])
        committed_later = select(
            later, lambda change: change.store is Store.SQL and not self._is_housekeeping(change.label)
        )
        return operation.effect([Phase.VIEW]) + committed_later

    @cached_property
    def _own(self) -> Comparison:
        """The comparison of the view's own work, without caches, sessions and housekeeping."""
        whole = compare(self._view_effect(self.operation), list(map(self._view_effect, self.controls)))
        lasting = whole.keeping(
            lambda change: not change.is_dispensable and not is_session_write(change.label)
        )
        own = lasting.keeping(lambda change: not self._is_housekeeping(change.label))
        # If a view does nothing else, the same kind of write is its purpose.
        return own if own.usual or not lasting.usual else lasting

    def _is_housekeeping(self, label: str) -> bool:
        return label in self.housekeeping or is_session_write(label)

    def _is_handled(self) -> bool:
        """Return whether error handling has stored something, as a compensation or an outbox does."""
        usual_places = {request.place_key for request in self.control.requests}
        usual_digests = {
            request.record.digest for request in self.operation.requests[: self._fault_position + 1]
        }
        return bool(self._own.novel) and any(
            request.place_key not in usual_places
            and request.record.digest not in usual_digests
            and request.effect is CommandEffect.WRITE
            and request.phase is Phase.VIEW
            and not is_log(request.record.label)
            for request in self.operation.requests[self._fault_position + 1 :]
        )

    @cached_property
    def _fault_position(self) -> int:
        return self.operation.requests.index(self.faulted)

    def _missing(self) -> Effect:
        """Other values in the same rows are a lost update only after a database's fault, and no excess."""
        if self.faulted.record.protocol in SQL_PROTOCOLS and not self._own.excess:
            return self._own.missing
        return select(self._own.missing, lambda change: change.is_countable)

    def _lost_write(self, response: Response) -> Suspect | None:
        if not (missing := self._missing()):
            return None
        cause, fault = lost_write_cause(self.run)
        not_done = describe(missing, has_happened=False)
        explanation = (
            f"{self.control.endpoint} responded with {response.status} as usual, but {not_done}",
            fault,
        )
        return self._suspect(FindingKind.LOST_WRITE, explanation, cause)

    def _intermediate_state(self) -> Effect:
        """What the control writes too and then undoes, such as the update of a row that it later deletes."""
        labels = _labels(self.control.writes([Phase.VIEW]))
        return select(
            self._own.novel,
            lambda change: change.store is Store.SQL and change.label in labels and not is_log(change.label),
        )

    def _partial_write(self, response: Response) -> Suspect | None:
        done = select(self._own.done + self._intermediate_state(), lambda change: change.is_countable)
        if not done or not (missing := self._missing()):
            return None
        explanation = (
            f"{self.control.endpoint} failed with {response.status} after a part of its work",
            f"{describe(done)}, but {describe(missing, has_happened=False)}",
        )
        labels = {change.label for change in self._own.usual}
        writes = self.control.writes([Phase.VIEW])
        counted = [
            request
            for request in writes
            if request.record.protocol not in SQL_PROTOCOLS or labels & _labels([request])
        ]
        cause = enclosing_frame(counted or writes) if writes else None
        return self._suspect(FindingKind.PARTIAL_WRITE, explanation, cause)

    def _suspect(self, kind: FindingKind, explanation: tuple[str, ...], cause: Location | None) -> Suspect:
        counted = {change.label for change in self._own.usual}
        ignored = (_labels(self.control.writes()) & self.housekeeping) - counted
        return Suspect(
            kind,
            self.run,
            explanation,
            cause=cause,
            control=self.control,
            ignored_writes=tuple(sorted(label for label in ignored if not is_session_write(label))),
            is_sql_only=all(change.store is Store.SQL for change in self._own.usual),
        )


def _labels(requests: Sequence[SentRequest]) -> set[str]:
    return {without_schema(command.label) for request in requests for command in request.record.commands}

"""The rule of the sweep.

An operation that reports success has the effect that it has without the fault, and one that reports failure
has that effect or none.

These cases give a suspicion instead of a finding, because the code may be right:

- All writes took effect, but with other values than in the control. The values may be an intended fallback.
- The lost write sets a key that the operation had looked up and not found. It may only fill a cache.
- Only HTTP writes took effect, and the error handling sent a further one, which may have undone the others.

So do these, for a direct call of a function that does not return an HTTP response:

- A write was lost after a fault at a read, in a worker's loop, or while taking a job from Redis. The next
  call may do the work.
- In a partial write, all completed writes or all missing writes are outside SQL databases. No transaction can
  cover both parts.
"""

from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass, replace
from functools import cached_property

from cutheal.harness.network.protocols.commands import KEY_PROTOCOLS, CommandEffect
from cutheal.harness.sweep.checks.executions import Execution, effects_of, is_message
from cutheal.harness.sweep.checks.outcomes import Outcome, describe_change, outcome_of
from cutheal.harness.sweep.checks.suspects import Suspect, enclosing_frame, lost_write_cause
from cutheal.harness.sweep.effects.changes import Action, Effect, Store
from cutheal.harness.sweep.effects.comparison import Comparison, compare, select
from cutheal.harness.sweep.effects.exemptions import narrowest_entry
from cutheal.harness.sweep.effects.phrases import describe, describe_part
from cutheal.harness.sweep.effects.statements import Write
from cutheal.harness.sweep.recording.runs import SentRequest
from cutheal.harness.sweep.results import FindingKind

_OTHER_VALUES = "every write took effect, so the other values may be a fallback that is intended"
_FILLS_CACHE = "it had looked the key up and not found it, so the key may be a cache entry"
_AFTER_READ = "the fault hit a read, so the work may be left for the next call"
_IN_WORKER = "the call runs a worker, which may leave the work for its next round"
_NOT_IN_SQL = "no SQL transaction can cover these writes, so the caller may be meant to deal with it"
_MAY_BE_UNDONE = "cutheal cannot read what the service holds, so its error handling may have undone the work"


@dataclass
class EffectCheck:
    """The operation that got a fault, and the same operation in at least one control."""

    execution: Execution
    controls: Sequence[Execution]
    faulted: SentRequest

    @cached_property
    def comparison(self) -> Comparison:
        """How the writes that count differ from the controls'."""
        effect, *usual = effects_of([self.execution, *self.controls])
        return compare(effect, usual)

    @cached_property
    def outcome(self) -> Outcome:
        """What the operation has reported."""
        return outcome_of(self.execution, self.controls)

    @cached_property
    def missing(self) -> Effect:
        """What the controls did and the operation did not. Other values count if a write is missing too."""
        if self._has_sent_the_same:
            return Effect()
        lacking = {write.table for write in self._lacking_writes}
        return select(self.comparison.missing, lambda change: change.is_countable or change.table in lacking)

    @cached_property
    def _has_sent_the_same(self) -> bool:
        """The same writes have another effect on data that an earlier run has left behind."""
        if self._lacking_writes:
            return False
        replaced = {change.target for change in self.comparison.novel if change.is_countable}
        if all(change.target in replaced for change in self.comparison.missing):
            return True
        return _accepted_commands(self.execution) >= _accepted_commands(self.controls[-1])

    @cached_property
    def _lacking_writes(self) -> list[Write]:
        applied = Counter(write.label for write in self.execution.applied_writes)
        lacking = []
        for write in self.controls[-1].applied_writes:
            applied[write.label] -= 1
            if applied[write.label] < 0:
                lacking.append(write)
        return lacking

    @cached_property
    def _missing_writes(self) -> list[Write]:
        """Those to a table that got nothing come first, before those to a log that each commit adds to."""
        tables = {change.table for change in self.missing}
        begun = {change.table for change in self.comparison.done if change.table}
        writes = [write for write in self._lacking_writes if write.table in tables] or self._lacking_writes
        return sorted(writes, key=lambda write: write.table in begun)

    @property
    def change(self) -> str:
        """How the response differs from the controls', in words."""
        return describe_change(self.execution, self.controls)

    @property
    def is_loss_unnoticed(self) -> bool:
        """Whether writes are lacking, and the servers still seem to hold what they usually do."""
        is_new = any(change.is_countable for change in self.comparison.novel)
        return bool(self._lacking_writes) and not (
            self.comparison.missing or self.comparison.excess or is_new
        )

    def suspect(self) -> Suspect | None:
        """Apply the rule."""
        if not self.missing:
            return self._other_values() if self.outcome is Outcome.SUCCESS else None
        if self.outcome is Outcome.SUCCESS:
            return self._lost_write(self.missing, self._doubt_about_loss())
        if done := self._done():
            return self._partial_write(done)
        response = self.execution.response
        if response is None or (self.outcome is Outcome.FAILURE and response.status >= 400):
            return None
        doubt = f"the response has {self.change}, which may report the error"
        return self._lost_write(self.missing, doubt, "and not as usual")

    def _lost_write(self, missing: Effect, doubt: str | None, said: str = "as usual") -> Suspect:
        execution = self.execution
        cause, fault = lost_write_cause(execution.run)
        did = f"responded with {execution.response.status}" if execution.response else "returned"
        if execution.response is None and execution.has_failed:
            did = "raised an error"
        explanation = (f"{execution.name} {did} {said}, but {describe(missing, has_happened=False)}", fault)
        return replace(self._suspect(FindingKind.LOST_WRITE, explanation, doubt), cause=cause)

    def _other_values(self) -> Suspect | None:
        if not self.comparison.missing or self.comparison.excess or self._has_sent_the_same:
            return None
        suspect = self._lost_write(self.comparison.missing, _OTHER_VALUES)
        first, *rest = suspect.explanation
        return replace(suspect, explanation=(f"{first} with the usual value", *rest))

    def _doubt_about_loss(self) -> str | None:
        if self._missing_writes and all(map(self._fills_key, self._missing_writes)):
            return _FILLS_CACHE
        if self.execution.response is not None:
            return None
        if self._runs_worker():
            return _IN_WORKER
        return None if self.faulted.may_be_unsafe_to_repeat else _AFTER_READ

    def _fills_key(self, write: Write) -> bool:
        if write.request.record.protocol not in KEY_PROTOCOLS or not write.command.verb.upper().startswith(
            "SET"
        ):
            return False
        requests = self.controls[-1].requests
        return any(
            lookup.effect is CommandEffect.READ
            and lookup.record.reply is not None
            and lookup.record.reply.is_empty
            and any(
                write.command.arguments[:1] == command.arguments[:1] for command in lookup.record.commands
            )
            for lookup in requests[: requests.index(write.request)]
        )

    def _runs_worker(self) -> bool:
        loops = {(work.entry[0], work.entry[2]) for work in self.execution.run.background if work.has_loop}
        is_in_loop = any((item.filename, item.frame.function) in loops for item in self.faulted.stack)
        return is_in_loop or self.faulted.takes_from_queue

    def _done(self) -> Effect:
        """This includes what the control does and then undoes, such as updating a row that it deletes."""
        labels = {write.label for write in self.controls[-1].applied_writes}
        undone = select(
            self.comparison.novel, lambda change: change.store is Store.SQL and change.label in labels
        )
        return select(self.comparison.done + undone, lambda change: change.is_countable)

    def _partial_write(self, done: Effect) -> Suspect:
        execution, control = self.execution, self.controls[-1]
        if execution.response is not None:
            verb = "failed" if self.outcome is Outcome.FAILURE else "responded"
            did = f"{verb} with {execution.response.status}"
        else:
            did = "raised an error" if execution.has_failed else "returned another value than usual"
        explanation = (f"{execution.name} {did} after a part of its work", describe_part(done, self.missing))
        suspect = self._suspect(FindingKind.PARTIAL_WRITE, explanation, self._doubt_about_part(done))
        writes = [write.request for write in control.applied_writes]
        servers = {write.record.connection.server for write in writes}
        is_sql_only = len(servers) == 1 and all(change.store is Store.SQL for change in self.comparison.usual)
        cause = enclosing_frame(writes) if writes else None
        writer = f"{cause.frame.function}() in {cause.frame.path}" if cause else execution.name
        return replace(suspect, cause=cause, writer=writer, is_sql_only=is_sql_only)

    def _doubt_about_part(self, done: Effect) -> str | None:
        has_sql = all(any(change.store is Store.SQL for change in part) for part in (done, self.missing))
        if self.execution.response is None and not has_sql:
            return _NOT_IN_SQL
        usual_labels = {write.label for write in self.controls[-1].writes}
        has_new_message = any(
            is_message(write) and write.label not in usual_labels for write in self.execution.applied_writes
        )
        return (
            _MAY_BE_UNDONE
            if has_new_message and all(change.action is Action.SEND for change in done)
            else None
        )

    def _suspect(self, kind: FindingKind, explanation: tuple[str, ...], doubt: str | None) -> Suspect:
        write = next(iter(self._missing_writes), None)
        return Suspect(
            kind,
            self.execution.run,
            explanation,
            control=self.controls[-1].operation,
            doubt=doubt,
            missing_write=write,
            exemption=narrowest_entry(write, self.comparison.missing) if write else None,
        )


def _accepted_commands(execution: Execution) -> Counter[bytes]:
    """Count whatever may have changed data. That includes commits, and queries that call functions."""
    requests = (item for item in execution.requests if item.is_accepted and item.may_be_unsafe_to_repeat)
    return Counter(command.digest for request in requests for command in request.record.commands)

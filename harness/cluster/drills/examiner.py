"""The course of a drill: it waits and records, and leaves each decision to the functions in `verdict/`."""

from collections.abc import Callable
from dataclasses import replace
from typing import Protocol

from cutheal.execution.clock import monotonic
from cutheal.harness.cluster.drills.application import SAMPLE_CALLS, Application
from cutheal.harness.cluster.drills.verdict import obstacles
from cutheal.harness.cluster.drills.verdict.account import is_settled
from cutheal.harness.cluster.drills.verdict.judgment import Transcript, has_recovered
from cutheal.harness.cluster.drills.verdict.observations import Snapshot, Staged, Surroundings
from cutheal.harness.cluster.drills.verdict.recovery import Attempt
from cutheal.output.stacks import describe_blocked

__tracebackhide__ = True  # errors point at the test's own line; --full-trace shows these frames too


class Target(Protocol):
    """What an event hits: a system, or a node of the application. `should_stop` ends a wait for calls."""

    def prepare(self, should_stop: Callable[[Snapshot], bool]) -> None:
        """Raise Inconclusive if the event would not concern the application."""

    def stage(self) -> Staged:
        """Stage the event, and return when the application could work again."""

    def confirm(self, staged: Staged, should_stop: Callable[[Snapshot], bool]) -> Staged | None:
        """Raise Inconclusive if the successes since the event prove nothing.

        Return the event with any further doubts, or None if `should_stop` has ended the attempt.
        """

    def surroundings(self, staged: Staged) -> Surroundings:
        """Return the evidence apart from the calls."""

    def restore(self) -> bool:
        """Start what is still down, and return whether there was anything."""


class Examiner:
    """Conducts one drill, whose callers run in other threads. `remedy` is for an operation that is broken."""

    def __init__(self, application: Application, target: Target, within_real_s: float, remedy: str) -> None:
        self._application, self._target = application, target
        self._within_real_s, self._remedy = within_real_s, remedy
        self._working_since = 0.0
        self.needs_restoration = False

    def run(self) -> Transcript:
        """Return what has happened. Raises Inconclusive or NodeDied."""
        self._warm_up()
        return self._go_through_event()

    def run_again(self) -> Transcript:
        """Stage the event once more after a recovery. The account of work covers both."""
        self._working_since = monotonic()
        self._application.resume()
        return self._go_through_event()

    def _go_through_event(self) -> Transcript:
        application, target = self._application, self._target
        target.prepare(self._require_working)
        self._require_working(application.snapshot())
        application.thread_deaths.note_running()
        self.needs_restoration = True
        staged = target.stage()
        attempt = Attempt(staged.description, staged.ended, monotonic(), self._within_real_s)
        staged, seen = self._await_confirmed_decision(staged, attempt)
        around = target.surroundings(staged)  # The return of a server could repair a client unseen.
        if not has_recovered(seen, attempt):
            return Transcript(staged, attempt, seen, seen, around)

        self.needs_restoration = False
        if target.restore():
            attempt = Attempt(f"{staged.old} came back", monotonic(), monotonic(), self._within_real_s)
        elif not has_recovered(application.snapshot(), attempt):
            attempt = attempt._replace(since=monotonic(), steady_since=monotonic())
        seen = self._await_decision(attempt)
        if not has_recovered(seen, attempt):
            return Transcript(staged, attempt, seen, seen, target.surroundings(staged))
        final = self._await_accepted_work() or seen
        latest = application.surroundings(staged.began)
        around = replace(around, dead_threads=latest.dead_threads, restarts=latest.restarts)
        return Transcript(staged, attempt, seen, final, around)

    def _warm_up(self) -> None:
        application = self._application

        def is_warm(seen: Snapshot) -> bool:
            self._require_working(seen)
            if problem := obstacles.work_before_event(seen, self._within_real_s):
                raise obstacles.inconclusive(problem)
            has_done_work = seen.work is None or len(seen.work.done_at) > SAMPLE_CALLS
            return has_done_work and all(len(caller.calls) >= SAMPLE_CALLS for caller in seen.callers)

        application.wait("the first calls", is_warm)
        application.measure()

    def _require_working(self, seen: Snapshot) -> bool:
        """Raise for a call that fails or hangs before the event. As a `should_stop`, this returns False."""
        ledger = self._application.ledger
        if ledger and (wrong_result := ledger.wrong_result):
            raise TypeError(str(wrong_result))
        for caller, log in zip(self._application.callers, seen.callers, strict=True):
            calls = (call for call in log.calls if call.ended > self._working_since)
            if failure := next((call.failure for call in calls if call.failure), None):
                raise obstacles.inconclusive(
                    f"before the event, the operation {failure.text}; {self._remedy}"
                ) from caller.first_error
            if seen.is_past(log.busy_since, max(self._within_real_s, obstacles.FIRST_CALLS_WITHIN_REAL_S)):
                where = describe_blocked(caller.function.stack()).partition("\n")[0]
                raise obstacles.inconclusive(f"before the event, the operation is {where}; {self._remedy}")
        return False

    def _await_confirmed_decision(self, staged: Staged, attempt: Attempt) -> tuple[Staged, Snapshot]:
        """A call that fails while the recovery is being confirmed opens the decision again."""
        while has_recovered(seen := self._await_decision(attempt), attempt):
            if confirmed := self._target.confirm(staged, lambda later: not has_recovered(later, attempt)):
                return confirmed, seen
        return staged, seen

    def _await_decision(self, attempt: Attempt) -> Snapshot:
        def is_decided(seen: Snapshot) -> bool:
            self._require_readable(seen, attempt.steady_since)
            return has_recovered(seen, attempt) is not None

        return self._application.wait("the operation to succeed steadily", is_decided)

    def _await_accepted_work(self) -> Snapshot | None:
        ledger = self._application.ledger
        if ledger is None:
            return None
        self._application.rest()
        since = monotonic()

        def is_final(seen: Snapshot) -> bool:
            self._require_readable(seen, since)
            if seen.is_past(seen.callers[0].busy_since, self._within_real_s):
                raise obstacles.inconclusive(
                    "the last call of the operation hangs, so cutheal cannot call done() in that thread; "
                    "set a timeout on the operation's client"
                )
            return is_settled(seen, since, self._within_real_s, quiet_real_s=2 * ledger.job_real_s)

        return self._application.wait("the accepted work to be done", is_final)

    def _require_readable(self, seen: Snapshot, since: float) -> None:
        if problem := obstacles.unreadable_work(seen, since, self._within_real_s):
            raise obstacles.inconclusive(problem)

"""The faults that are tried at one call site, and the repetition that confirms what they show."""

from collections.abc import Callable, Collection
from dataclasses import dataclass, field

from cutheal.harness.sweep import checks
from cutheal.harness.sweep.checks import Suspect
from cutheal.harness.sweep.fault_selector import FaultSelector
from cutheal.harness.sweep.plan import PlannedSite
from cutheal.harness.sweep.repetition import NotRepeatable, RepeatedTest
from cutheal.harness.sweep.results import AdviceKind, FaultKind, FindingKind
from cutheal.harness.sweep.runs import Run
from cutheal.harness.sweep.transactions import may_change_data

CONFIRMATIONS = 2
"""How often a suspect must appear again. With one repetition, a flaky test would pass too often by chance."""


@dataclass
class SiteOutcome:
    """What the faults at a call site have shown.

    Attributes:
        faults: The faults that fired. The site counts as tried if there is one.
        advice: The confirmed advice, with the run that shows it.
        waits_forever: Whether the client never gave up on a silent connection.

    """

    faults: list[FaultKind] = field(default_factory=list)
    confirmed: list[Suspect] = field(default_factory=list)
    unconfirmed: list[Suspect] = field(default_factory=list)
    advice: dict[AdviceKind, Run] = field(default_factory=dict)
    waits_forever: bool = False


class SiteExperiments:
    """Tries one call site with one test. Every method can raise `NotRepeatable`."""

    def __init__(
        self, planned: PlannedSite, test: RepeatedTest, housekeeping: Collection[str], *, is_deep: bool
    ) -> None:
        self.outcome = SiteOutcome()
        self._planned = planned
        self._test = test
        self._housekeeping = housekeeping
        self._is_deep = is_deep
        self._reset_runs: list[Run] = []

    def try_resets(self) -> None:
        """Lose the request, and then its reply."""
        self._confirm(self._reset_suspects)

    def try_silence(self) -> None:
        """Leave the connection half-open, and deliver the reply late if the client keeps the connection."""
        self._confirm(self._silence_suspects)

    def try_timeout(self) -> bool:
        """Find out whether the client has a timeout, and return whether the fault fired."""
        run = self._inject(FaultKind.HALF_OPEN, awaits_timeout=False)
        if run.endless_wait:  # This is read from the kernel, and does not depend on the test's outcome.
            self.outcome.advice[AdviceKind.NO_TIMEOUT] = run
        return run.faulted is not None

    def try_dead_connections(self) -> bool:
        """Find out whether the client reuses dead connections, and return whether it had any to reuse."""
        if self._test.is_single_use:
            return False
        runs: list[Run] = []
        while len(runs) < CONFIRMATIONS:
            server = self._server_address(self._test.control())
            run = self._inject(FaultKind.DEAD_CONNECTION, server=server)
            # A connection that is not replaced afterwards belongs to a fixture, and not to a pool.
            if not (run.faulted and run.outcome == "failed" and self._test.run_again().has_passed):
                return run.closed_connections > 0
            runs.append(run)
        self.outcome.advice[AdviceKind.DEAD_CONNECTIONS] = runs[0]
        return True

    def _server_address(self, control: Run) -> str:
        """A fixture may have started the server on another port than in the reference run."""
        request = control.first_from(self._planned.site.key)
        return request.record.connection.server if request else self._planned.site.server.address

    def _confirm(self, experiment: Callable[[], list[Suspect]]) -> None:
        suspects = standing = experiment()
        try:
            for _ in range(CONFIRMATIONS):
                repeated = experiment() if standing else []
                standing = [suspect for suspect in standing if any(_agree(suspect, new) for new in repeated)]
        except NotRepeatable:  # A bug may have left data behind that now fails the test.
            self.outcome.unconfirmed += suspects
            raise
        self.outcome.confirmed += standing
        self.outcome.unconfirmed += [suspect for suspect in suspects if suspect not in standing]

    def _reset_suspects(self) -> list[Suspect]:
        control = self._test.control()
        if control.first_from(self._planned.site.key) is None:
            return []
        lost_request = self._inject(FaultKind.LOSE_REQUEST)
        if lost_request.faulted is None:
            return []
        if self._planned.is_after_commit:
            return _present(checks.partial_write(lost_request, control, self._housekeeping))
        self._reset_runs = [lost_request]
        suspects = self._check(lost_request, control)
        # The client cannot tell the two faults apart. If it gave up, it would do the same again.
        has_given_up = lost_request.has_failed and not lost_request.after_fault
        if has_given_up or not may_change_data(lost_request.faulted.record):
            return suspects
        lost_reply = self._inject(FaultKind.LOSE_REPLY)
        self._reset_runs.append(lost_reply)
        return (
            _present(checks.unsafe_retry(lost_request, lost_reply))
            + self._check(lost_reply, control)
            + suspects
        )

    def _silence_suspects(self) -> list[Suspect]:
        control = self._test.control()
        silent = self._inject(FaultKind.HALF_OPEN)
        if silent.faulted is None or silent.endless_wait:
            self.outcome.waits_forever = silent.endless_wait is not None
            return []
        suspects = self._check(silent, control)
        if not silent.kept_silent_connection:
            return suspects
        late = self._inject(FaultKind.LATE_REPLY)
        second_run = None if self._test.is_single_use else self._test.run_again()
        return _present(checks.misdelivered_reply(late, second_run, [silent, *self._reset_runs])) + suspects

    def _check(self, run: Run, control: Run) -> list[Suspect]:
        suspects = _present(checks.duplicate_write(run, control), checks.wrong_status(run, control))
        if self._is_deep and run.faulted and not self._test.recovers():
            suspects.append(checks.no_recovery(run))
        return suspects

    def _inject(self, kind: FaultKind, *, server: str | None = None, awaits_timeout: bool = True) -> Run:
        key = self._planned.site.key
        run = self._test.with_fault(
            FaultSelector(kind=kind, site_key=key, server=server, awaits_timeout=awaits_timeout)
        )
        if (run.faulted or run.closed_connections) and kind not in self.outcome.faults:
            self.outcome.faults.append(kind)
        return run


def _present(*suspects: Suspect | None) -> list[Suspect]:
    return [suspect for suspect in suspects if suspect is not None]


def _agree(suspect: Suspect, repeated: Suspect) -> bool:
    """A misdelivered reply is inferred from how the test fails, so it must fail in the same way again."""
    if (suspect.kind, suspect.run.fault) != (repeated.kind, repeated.run.fault):
        return False
    if suspect.kind is FindingKind.MISDELIVERED_REPLY and not suspect.needs_second_run:
        return suspect.run.failures[:1] == repeated.run.failures[:1]
    return True

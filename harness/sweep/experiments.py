"""The faults that are tried at one call site, and the repetition that confirms what they show."""

from collections.abc import Callable, Collection, Sequence
from dataclasses import dataclass, field, replace

from cutheal.harness.sweep.checks import recovery
from cutheal.harness.sweep.checks.effects import check_operation, depends_on_location
from cutheal.harness.sweep.checks.retries import unsafe_retry
from cutheal.harness.sweep.checks.suspects import Suspect
from cutheal.harness.sweep.fault_selector import FaultSelector
from cutheal.harness.sweep.messages import BODY
from cutheal.harness.sweep.plan import Candidate
from cutheal.harness.sweep.repetition import CONTROLS_KEPT, ForkedOperation, NotRepeatable, RepeatedTest
from cutheal.harness.sweep.results import AdviceKind, FaultKind, FindingKind
from cutheal.harness.sweep.runs import Run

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


@dataclass
class Evidence:
    """The runs of one experiment, and the suspects that need no control to be seen in them."""

    runs: list[Run] = field(default_factory=list)
    suspects: list[Suspect] = field(default_factory=list)

    def all_suspects(self, controls: Sequence[Run], housekeeping: Collection[str]) -> list[Suspect]:
        """Add what a comparison with the controls shows."""
        compared = [suspect for run in self.runs for suspect in check_operation(run, controls, housekeeping)]
        return [_with_effect(suspect, compared) for suspect in self.suspects] + compared

    def checked(self, test: RepeatedTest | ForkedOperation, housekeeping: Collection[str]) -> list[Suspect]:
        """Return all suspects. What one control makes look wrong may only be what varies from run to run."""
        suspects = self.all_suspects(test.controls, housekeeping)
        is_doubtful = len(suspects) > len(self.suspects) or any(
            depends_on_location(run, test.controls) for run in self.runs
        )
        if not is_doubtful or len(test.controls) >= CONTROLS_KEPT:
            return suspects
        test.add_control()
        return self.all_suspects(test.controls, housekeeping)


def _with_effect(suspect: Suspect, compared: Sequence[Suspect]) -> Suspect:
    """An unsafe retry that is a duplicate write too says what was written twice."""
    duplicates = (
        other for other in compared if other.kind is FindingKind.DUPLICATE_WRITE and other.run is suspect.run
    )
    duplicate = next(duplicates, None) if suspect.kind is FindingKind.UNSAFE_RETRY else None
    if duplicate is None:
        return suspect
    cause, outcome = suspect.explanation
    return replace(suspect, explanation=(cause, duplicate.explanation[1], outcome), control=duplicate.control)


def inject_resets(inject: Callable[[FaultKind], Run], after_each: Callable[[Run], list[Suspect]]) -> Evidence:
    """Lose a request, and then its reply if that can make a difference."""
    lost_request = inject(FaultKind.LOSE_REQUEST)
    if lost_request.faulted is None:
        return Evidence()
    evidence = Evidence([lost_request], after_each(lost_request))
    # The client cannot tell the two faults apart. If it gave up, it would do the same again.
    if lost_request.faulted.may_be_unsafe_to_repeat and not _has_given_up(lost_request):
        lost_reply = inject(FaultKind.LOSE_REPLY)
        evidence.runs.append(lost_reply)
        evidence.suspects += [
            *filter(None, [unsafe_retry(lost_request, lost_reply)]),
            *after_each(lost_reply),
        ]
    return evidence


def _has_given_up(run: Run) -> bool:
    assert run.faulted is not None
    operation = run.faulted.operation
    if operation.number == BODY or operation.response is None:
        return run.has_failed and not any(request.site for request in run.after_fault)
    later = [request for request in run.after_fault if request.operation is operation]
    return operation.response.status >= 500 and not any(request.may_be_unsafe_to_repeat for request in later)


class SiteExperiments:
    """Tries one call site with one whole test. Every method can raise `NotRepeatable`.

    Args:
        candidate: The call site, and where the test reaches it.
        test: Runs the test.
        housekeeping: As in `Plan`.
        is_known: Returns whether the sweep has confirmed the same bug at another call site.
        is_deep: Whether the client must also recover from each fault.

    """

    def __init__(
        self,
        candidate: Candidate,
        test: RepeatedTest,
        housekeeping: Collection[str],
        is_known: Callable[[Suspect], bool],
        *,
        is_deep: bool,
    ) -> None:
        self.outcome = SiteOutcome()
        self._candidate = candidate
        self._test = test
        self._housekeeping = housekeeping
        self._is_known = is_known
        self._is_deep = is_deep
        self._reset_runs: list[Run] = []

    @property
    def controls(self) -> list[Run]:
        """The last runs without a fault."""
        return self._test.controls

    def try_resets(self, seen_in_forks: Sequence[Suspect] = ()) -> None:
        """Lose the request, and then its reply. What a fork has shown needs to appear only once more."""
        self._confirm(self._reset_evidence, seen_in_forks)

    def try_silence(self) -> None:
        """Leave the connection half-open, and deliver the reply late if the client keeps the connection."""
        self._confirm(self._silence_evidence)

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
        request = control.first_with(self._candidate.fault_key)
        return request.record.connection.server if request else self._candidate.site.server.address

    def _confirm(self, experiment: Callable[[Run], Evidence], seen_before: Sequence[Suspect] = ()) -> None:
        evidence = experiment(self._test.control(may_be_old=True))
        suspects = self._new(evidence.all_suspects(self._test.controls, self._housekeeping))
        try:
            suspects = standing = self._new(evidence.checked(self._test, self._housekeeping))
            is_repetition = all(any(_agree(suspect, old) for old in seen_before) for suspect in suspects)
            for _ in range(0 if is_repetition else CONFIRMATIONS):
                repeated = (
                    experiment(self._test.control()).checked(self._test, self._housekeeping)
                    if standing
                    else []
                )
                standing = [suspect for suspect in standing if any(_agree(suspect, new) for new in repeated)]
        except NotRepeatable:  # A bug may have left data behind that now fails the test.
            self.outcome.unconfirmed += suspects
            raise
        self.outcome.confirmed += standing
        self.outcome.unconfirmed += [suspect for suspect in suspects if suspect not in standing]

    def _new(self, suspects: list[Suspect]) -> list[Suspect]:
        return [suspect for suspect in suspects if not self._is_known(suspect)]

    def _reset_evidence(self, control: Run) -> Evidence:
        if control.first_with(self._candidate.fault_key) is None:
            return Evidence()
        evidence = inject_resets(self._inject, self._check_recovery)
        if not evidence.runs and control is not self._test.control():  # An earlier fault has left something.
            evidence = inject_resets(self._inject, self._check_recovery)
        self._reset_runs = evidence.runs
        return evidence

    def _silence_evidence(self, _control: Run) -> Evidence:
        silent = self._inject(FaultKind.HALF_OPEN)
        if silent.faulted is None or silent.endless_wait:
            self.outcome.waits_forever = silent.endless_wait is not None
            return Evidence()
        evidence = Evidence([silent], self._check_recovery(silent))
        if silent.kept_silent_connection:
            late = self._inject(FaultKind.LATE_REPLY)
            second_run = None if self._test.is_single_use else self._test.run_again()
            misdelivered = recovery.misdelivered_reply(late, second_run, [silent, *self._reset_runs])
            evidence.suspects += filter(None, [misdelivered])
        return evidence

    def _check_recovery(self, run: Run) -> list[Suspect]:
        is_broken = self._is_deep and run.faulted is not None and not self._test.recovers()
        return [recovery.no_recovery(run)] if is_broken else []

    def _inject(self, kind: FaultKind, *, server: str | None = None, awaits_timeout: bool = True) -> Run:
        key = self._candidate.fault_key
        run = self._test.with_fault(
            FaultSelector(kind=kind, site_key=key, server=server, awaits_timeout=awaits_timeout)
        )
        if (run.faulted or run.closed_connections) and kind not in self.outcome.faults:
            self.outcome.faults.append(kind)
        return run


def _agree(suspect: Suspect, repeated: Suspect) -> bool:
    """A misdelivered reply is inferred from how the test fails, so it must fail in the same way again."""
    if (suspect.kind, suspect.run.fault) != (repeated.kind, repeated.run.fault):
        return False
    if suspect.kind is FindingKind.MISDELIVERED_REPLY and not suspect.needs_second_run:
        return suspect.run.failures[:1] == repeated.run.failures[:1]
    return True

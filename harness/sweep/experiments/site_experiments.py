"""The faults that are tried at one call site, and the repetition that confirms what they show."""

from collections.abc import Callable, Collection, Hashable, Sequence
from dataclasses import dataclass, field, replace

from cutheal.harness.faults.sweep_faults import ERROR_STATUSES, SweepFault
from cutheal.harness.network.protocols.commands import WireProtocol
from cutheal.harness.sweep.checks import recovery
from cutheal.harness.sweep.checks.comparisons import check_run, needs_second_control
from cutheal.harness.sweep.checks.retries import unsafe_retry
from cutheal.harness.sweep.checks.suspects import Suspect
from cutheal.harness.sweep.errors import OutOfTime
from cutheal.harness.sweep.experiments.repetition import (
    CONTROLS_KEPT,
    ForkedOperation,
    NotRepeatable,
    RepeatedTest,
)
from cutheal.harness.sweep.planning.plan import Candidate
from cutheal.harness.sweep.recording.fault_selector import FaultSelector
from cutheal.harness.sweep.recording.runs import Run, SentRequest
from cutheal.harness.sweep.recording.site_finder import NO_GUARDS
from cutheal.harness.sweep.results import AdviceKind, FindingKind
from cutheal.harness.sweep.workers.messages import BODY, BODY_SCOPE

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

    faults: list[SweepFault] = field(default_factory=list)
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
        compared = [suspect for run in self.runs for suspect in check_run(run, controls, housekeeping)]
        return [_with_effect(suspect, compared) for suspect in self.suspects] + compared

    def checked(self, test: RepeatedTest | ForkedOperation, housekeeping: Collection[str]) -> list[Suspect]:
        """Return all suspects. What one control makes look wrong may only be what varies from run to run."""
        suspects = self.all_suspects(test.controls, housekeeping)
        is_doubtful = len(suspects) > len(self.suspects) or any(
            needs_second_control(run, test.controls) for run in self.runs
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
    cause, *outcome = suspect.explanation
    explanation = (cause, duplicate.explanation[1], *outcome)
    return replace(suspect, explanation=explanation, control=duplicate.control)


def inject_resets(
    inject: Callable[[SweepFault], Run], after_each: Callable[[Run], list[Suspect]]
) -> Evidence:
    """Lose a request, and then its reply if that can make a difference."""
    lost_request = inject(SweepFault.LOSE_REQUEST)
    if lost_request.faulted is None:
        return Evidence()
    evidence = Evidence([lost_request], after_each(lost_request))
    # The client cannot tell the two faults apart. If it gave up, it would do the same again.
    if lost_request.faulted.may_be_unsafe_to_repeat and not _has_given_up(lost_request):
        lost_reply = inject(SweepFault.LOSE_REPLY)
        evidence.runs.append(lost_reply)
        evidence.suspects += [
            *filter(None, [unsafe_retry(lost_request, lost_reply)]),
            *after_each(lost_reply),
        ]
    return evidence


def inject_error_responses(inject: Callable[[SweepFault], Run]) -> Evidence:
    """Respond to an HTTP request with each error status."""
    return Evidence([run for run in map(inject, ERROR_STATUSES) if run.faulted])


def is_http(candidate: Candidate) -> bool:
    """Return whether a call site can get an error response."""
    return candidate.site.server.protocol == WireProtocol.HTTP


def unexplained(suspects: Sequence[Suspect], earlier: Collection[FindingKind]) -> list[Suspect]:
    """Leave out the kinds that another fault has shown at the same call site, since they have its cause."""
    return [suspect for suspect in suspects if suspect.kind not in earlier]


def _has_given_up(run: Run) -> bool:
    assert run.faulted is not None
    operation = run.faulted.operation
    if operation.number == BODY or operation.response is None:
        return run.has_failed and not any(map(run.faulted.may_be_repeated_by, run.after_fault))
    later = [request for request in run.after_fault if request.operation is operation]
    return operation.response.status >= 500 and not any(request.may_be_unsafe_to_repeat for request in later)


def _path_after_reset(run: Run, faulted: SentRequest) -> Hashable | None:
    """Identify the way that the project goes on after a reset. Return None if it leaves the server alone."""
    later = [request for request in (*run.after_fault, *run.connects) if request.site]
    if not (run.background or any(item.record.time_ns > faulted.record.time_ns for item in later)):
        return None
    earlier = faulted.operation.requests[: faulted.operation.requests.index(faulted)]
    holds_lock = any(request.claimed_key for request in earlier)
    place = faulted.operation.endpoint if faulted.guards != NO_GUARDS else None
    return faulted.guards, place, faulted.may_change_data, holds_lock, faulted.is_in_background


class SiteExperiments:
    """Tries one call site with one whole test. Every method can raise `NotRepeatable` or `OutOfTime`.

    Args:
        candidate: The call site, and where the test reaches it.
        test: Runs the test.
        housekeeping: As in `Plan`.
        is_known: Returns whether the sweep has confirmed the same bug at another call site.
        is_deep: Whether a test that passes despite a fault must also pass the next time.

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
        self._seen_kinds: set[FindingKind] = set()

    @property
    def controls(self) -> list[Run]:
        """The last runs without a fault."""
        return self._test.controls

    def try_resets(self, seen_in_forks: Sequence[Suspect] = ()) -> None:
        """Lose the request, and then its reply. What a fork has shown needs to appear only once more."""
        self._confirm(self._reset_evidence, seen_in_forks)

    def try_error_responses(self, seen_in_forks: Sequence[Suspect] = ()) -> None:
        """Respond with 503 and with 429, if the request is HTTP."""
        if is_http(self._candidate):
            self._confirm(lambda _control: inject_error_responses(self._inject), seen_in_forks)

    def outages(self) -> dict[Hashable, str]:
        """Return the fault keys at which an outage can show more than the resets have.

        Call sites share a key of the result if an outage takes the same path through their code.
        """
        run = self._reset_runs[0] if self._reset_runs else None
        if run is None or run.faulted is None or run.faulted.is_in_process:
            return {}
        outages: dict[Hashable, str] = {}
        if (path := _path_after_reset(run, run.faulted)) is not None:
            outages[path] = self._candidate.fault_key
        # A server that is down from the start is met by other code than one that goes down later.
        attempt = run.connect_before(run.faulted)
        if attempt and attempt.fault_key:
            outages[attempt.guards, attempt.is_in_background] = attempt.fault_key
        return outages

    def try_outage(self, fault_key: str) -> None:
        """Take the server down for a short time."""
        self._confirm(lambda _control: self._outage_evidence(fault_key))

    def try_silence(self) -> None:
        """Leave the connection half-open, and deliver the reply late if the client keeps the connection."""
        self._confirm(self._silence_evidence)

    def _confirm(self, experiment: Callable[[Run], Evidence], seen_before: Sequence[Suspect] = ()) -> None:
        evidence = experiment(self._test.control(may_be_old=True))
        suspects = self._new(evidence.all_suspects(self._test.controls, self._housekeeping))
        self.outcome.confirmed += [suspect for suspect in suspects if suspect.is_evident]
        try:
            checked = evidence.checked(self._test, self._housekeeping)
            suspects = standing = [suspect for suspect in self._new(checked) if not suspect.is_evident]
            is_repetition = all(any(_agree(suspect, old) for old in seen_before) for suspect in suspects)
            for _ in range(0 if is_repetition else CONFIRMATIONS):
                repeated = (
                    experiment(self._test.control()).checked(self._test, self._housekeeping)
                    if standing
                    else []
                )
                standing = [suspect for suspect in standing if any(_agree(suspect, new) for new in repeated)]
        except (NotRepeatable, OutOfTime):  # A bug may have left data behind that now fails the test.
            self.outcome.unconfirmed += suspects
            raise
        self._seen_kinds |= {suspect.kind for suspect in checked}
        self.outcome.confirmed += standing
        self.outcome.unconfirmed += [suspect for suspect in suspects if suspect not in standing]

    def _new(self, suspects: list[Suspect]) -> list[Suspect]:
        return [suspect for suspect in unexplained(suspects, self._seen_kinds) if not self._is_known(suspect)]

    def _reset_evidence(self, control: Run) -> Evidence:
        if control.first_with(self._candidate.fault_key) is None:
            return Evidence()
        evidence = inject_resets(self._inject, self._check_recovery)
        if not evidence.runs and control is not self._test.control():  # An earlier fault has left something.
            evidence = inject_resets(self._inject, self._check_recovery)
        self._reset_runs = evidence.runs
        return evidence

    def _outage_evidence(self, fault_key: str) -> Evidence:
        run = self._inject(SweepFault.REFUSE, fault_key)
        return Evidence([run], self._check_recovery(run)) if run.faulted else Evidence()

    def _silence_evidence(self, _control: Run) -> Evidence:
        silent = self._inject(SweepFault.HALF_OPEN)
        if silent.faulted is None or silent.endless_wait:
            self.outcome.waits_forever = silent.endless_wait is not None
            return Evidence()
        evidence = Evidence([silent], self._check_recovery(silent))
        if silent.kept_silent_connection:
            late = self._inject(SweepFault.LATE_REPLY)
            second_run = None if self._test.is_single_use else self._test.run_again()
            misdelivered = recovery.misdelivered_reply(late, second_run, [silent, *self._reset_runs])
            evidence.suspects += filter(None, [misdelivered])
        return evidence

    def _check_recovery(self, run: Run) -> list[Suspect]:
        """A connection that a fixture has opened is not the project's to replace."""
        if run.faulted is None:
            return []
        is_own_connection = run.faulted.record.connection.scope == BODY_SCOPE
        if not (self._is_deep or (run.has_failed and is_own_connection)):
            return []
        cut_off_from = None if self._is_deep else run.faulted.record.protocol
        return [] if self._test.recovers(cut_off_from) else [recovery.no_recovery(run)]

    def _inject(
        self,
        kind: SweepFault,
        fault_key: str | None = None,
        *,
        server: str | None = None,
        awaits_timeout: bool = True,
    ) -> Run:
        key = fault_key or self._candidate.fault_key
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
    if suspect.kind is FindingKind.RETRY_STORM:  # One outage can start several.
        return suspect.cause == repeated.cause
    if suspect.kind is FindingKind.MISDELIVERED_REPLY and not suspect.needs_second_run:
        return suspect.run.failures[:1] == repeated.run.failures[:1]
    return True

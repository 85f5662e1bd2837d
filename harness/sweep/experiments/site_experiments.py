"""The faults that are tried at one call site, and the repetition that confirms what they show."""

from collections.abc import Callable, Hashable, Sequence
from dataclasses import dataclass, field

from cutheal.harness.faults.sweep_faults import SweepFault
from cutheal.harness.sweep.checks import recovery
from cutheal.harness.sweep.checks.comparisons import needs_second_control
from cutheal.harness.sweep.checks.suspects import Suspect
from cutheal.harness.sweep.effects.exemptions import Exemptions
from cutheal.harness.sweep.errors import OutOfTime
from cutheal.harness.sweep.experiments.evidence import (
    Evidence,
    inject_error_responses,
    inject_resets,
    is_http,
    unexplained,
)
from cutheal.harness.sweep.experiments.repetition import NotRepeatable, RepeatedTest
from cutheal.harness.sweep.experiments.second_attempts import with_second_attempt
from cutheal.harness.sweep.planning.candidates import Candidate
from cutheal.harness.sweep.recording.fault_selector import FaultSelector
from cutheal.harness.sweep.recording.runs import Run, SentRequest
from cutheal.harness.sweep.recording.site_finder import NO_GUARDS
from cutheal.harness.sweep.results import AdviceKind, FindingKind
from cutheal.harness.sweep.workers.messages import BODY_SCOPE

CONFIRMATIONS = 2
"""How often a suspect must appear again. With one repetition, a flaky test would pass too often by chance."""


@dataclass
class SiteOutcome:
    """What the faults at a call site have shown.

    Attributes:
        faults: The faults that fired.
        lost_request: The run in which the request was lost. The site counts as tried if there is one, and
            no later fault has failed to fire.
        has_note: Whether it has shown a note, even one that is known from another call site.
        advice: The confirmed advice, with the run that shows it.
        waits_forever: Whether the client never gave up on a silent connection.

    """

    faults: list[SweepFault] = field(default_factory=list)
    lost_request: Run | None = None
    has_unfired_fault: bool = False
    has_note: bool = False
    confirmed: list[Suspect] = field(default_factory=list)
    unconfirmed: list[Suspect] = field(default_factory=list)
    advice: dict[AdviceKind, Run] = field(default_factory=dict)
    waits_forever: bool = False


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
        exemptions: The writes that the project has exempted.
        is_known: Returns whether the sweep has confirmed the same bug at another call site.
        is_deep: Whether a test that passes despite a fault must also pass the next time.

    """

    def __init__(
        self,
        candidate: Candidate,
        test: RepeatedTest,
        exemptions: Exemptions,
        is_known: Callable[[Suspect], bool],
        *,
        is_deep: bool,
    ) -> None:
        self.outcome = SiteOutcome()
        self._candidate = candidate
        self._test = test
        self._exemptions = exemptions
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
        self.outcome.has_unfired_fault |= evidence.has_unfired_fault
        suspects = self._new(evidence.all_suspects(self._test.controls, self._exemptions))
        self.outcome.confirmed += [suspect for suspect in suspects if suspect.is_evident]
        try:
            checked = self._checked(evidence)
            suspects = standing = [suspect for suspect in self._new(checked) if not suspect.is_evident]
            is_repetition = all(any(_agree(suspect, old) for old in seen_before) for suspect in suspects)
            for _ in range(0 if is_repetition else CONFIRMATIONS):
                repeated = self._checked(experiment(self._test.control())) if standing else []
                standing = [suspect for suspect in standing if any(_agree(suspect, new) for new in repeated)]
        except NotRepeatable, OutOfTime:  # A bug may have left data behind that now fails the test.
            self.outcome.unconfirmed += suspects
            raise
        self._seen_kinds |= {suspect.kind for suspect in checked if not suspect.is_note}
        self.outcome.unconfirmed += [suspect for suspect in suspects if suspect not in standing]
        self.outcome.confirmed += [
            with_second_attempt(suspect, self._test, self._exemptions) for suspect in standing
        ]
        self.outcome.has_note |= any(suspect.is_note for suspect in (*checked, *self.outcome.confirmed))

    def _checked(self, evidence: Evidence) -> list[Suspect]:
        """What an earlier control makes look wrong may only be what varies from run to run."""
        suspects = evidence.all_suspects(self._test.controls, self._exemptions)
        is_doubtful = len(self._new(suspects)) > len(self._new(evidence.suspects)) or any(
            needs_second_control(run, self._test.controls, self._exemptions) for run in evidence.runs
        )
        if not is_doubtful:
            return suspects
        self._test.control()
        return evidence.all_suspects(self._test.controls, self._exemptions)

    def _new(self, suspects: list[Suspect]) -> list[Suspect]:
        return [suspect for suspect in unexplained(suspects, self._seen_kinds) if not self._is_known(suspect)]

    def _reset_evidence(self, control: Run) -> Evidence:
        if control.first_with(self._candidate.fault_key) is None:
            return Evidence()
        evidence = inject_resets(self._inject, self._check_recovery)
        if not evidence.runs and control is not self._test.control():  # An earlier fault has left something.
            evidence = inject_resets(self._inject, self._check_recovery)
        self._reset_runs = evidence.runs
        self.outcome.lost_request = self.outcome.lost_request or next(iter(evidence.runs), None)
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
        run = self._test.run(
            FaultSelector(kind=kind, site_key=key, server=server, awaits_timeout=awaits_timeout)
        )
        if (run.faulted or run.closed_connections) and kind not in self.outcome.faults:
            self.outcome.faults.append(kind)
        return run


def _agree(suspect: Suspect, repeated: Suspect) -> bool:
    """A misdelivered reply is inferred from how the test fails, so it must fail in the same way again."""
    if (suspect.kind, suspect.run.fault, suspect.is_note) != (
        repeated.kind,
        repeated.run.fault,
        repeated.is_note,
    ):
        return False
    if suspect.kind is FindingKind.RETRY_STORM:  # One outage can start several.
        return suspect.cause == repeated.cause
    if suspect.kind is FindingKind.MISDELIVERED_REPLY and not suspect.needs_second_run:
        return suspect.run.failures[:1] == repeated.run.failures[:1]
    return True

"""Keeps track of which call sites and writes have been tried, and decides whether another test can show more.

An error that is passed on leaves the same behind in every test that has the same writes around it. What the
project makes of an error that it handles depends on the data, so there every test gets the fault.
"""

from collections import Counter, defaultdict
from collections.abc import Sequence
from dataclasses import dataclass, field

from cutheal.harness.faults.sweep_faults import SweepFault
from cutheal.harness.network.protocols.commands import CommandEffect
from cutheal.harness.sweep.checks.accounting import Account, account_for, fails_cleanly, unchecked
from cutheal.harness.sweep.checks.blind_spots import UNREPEATED, blind_spots
from cutheal.harness.sweep.checks.comparisons import effect_check
from cutheal.harness.sweep.checks.executions import execution_with
from cutheal.harness.sweep.checks.retries import find_resend
from cutheal.harness.sweep.effects.exemptions import Exemptions
from cutheal.harness.sweep.effects.statements import writes_of
from cutheal.harness.sweep.planning.candidates import Candidate
from cutheal.harness.sweep.planning.plan import PlannedSite, Trial
from cutheal.harness.sweep.recording.call_sites import Owner, position_of_call
from cutheal.harness.sweep.recording.runs import Run
from cutheal.harness.sweep.results import (
    WHY_NOT_TRIED,
    BlindSpot,
    OperationResult,
    SiteResult,
    SiteStatus,
    WriteResult,
    WriteStatus,
)

FAILED_TRIALS_MAX = 3
"""A call site that this many tests do not reach again is given up."""


@dataclass
class _SiteState:
    """`settled` has the situations about which no further test can tell anything new."""

    chosen: Candidate
    status: SiteStatus = SiteStatus.OUT_OF_TIME
    faults: dict[SweepFault, None] = field(default_factory=dict)
    attempted: set[Candidate] = field(default_factory=set)
    failed: set[Candidate] = field(default_factory=set)
    settled: set[str] = field(default_factory=set)
    account: Account | None = None
    fails_cleanly: bool = True


class Coverage:
    """What has been tried so far."""

    def __init__(
        self, sites: Sequence[PlannedSite], unseen: Sequence[WriteResult], exemptions: Exemptions
    ) -> None:
        self._unseen = unseen
        self._states = {planned: _SiteState(planned.candidates[0]) for planned in sites}
        self._exemptions = exemptions
        self._blind_spots: dict[str, set[BlindSpot]] = defaultdict(set)

    def is_needed(self, trial: Trial) -> bool:
        """Return whether a trial may show something that no earlier one has."""
        state, candidate = self._states[trial.planned], trial.candidate
        is_given_up = len(state.failed) >= FAILED_TRIALS_MAX and state.status is not SiteStatus.TRIED
        return not (is_given_up or candidate in state.attempted or candidate.situation in state.settled)

    def trials_with(self, status: SiteStatus) -> list[Trial]:
        """Return the call sites that have this status, each with the candidate that gave it that."""
        return [
            Trial(planned, state.chosen) for planned, state in self._states.items() if state.status is status
        ]

    def add_failure(self, trial: Trial, status: SiteStatus) -> None:
        """Note that a test did not pass, or that a fault did not fire in it."""
        state = self._states[trial.planned]
        state.attempted.add(trial.candidate)
        state.failed.add(trial.candidate)
        if state.status in (SiteStatus.OUT_OF_TIME, SiteStatus.NOT_REPEATABLE):
            state.status, state.chosen = status, trial.candidate

    def add_success(
        self,
        trial: Trial,
        faults: Sequence[SweepFault],
        lost: Run,
        controls: Sequence[Run],
        *,
        has_note: bool,
    ) -> None:
        """Note that the faults have fired. With other data, what is only a note here may be a finding."""
        state, candidate, control = self._states[trial.planned], trial.candidate, controls[-1]
        if state.status is not SiteStatus.TRIED:
            state.status, state.chosen = SiteStatus.TRIED, candidate
        state.attempted.add(candidate)
        state.failed.discard(candidate)
        state.faults |= dict.fromkeys(faults)
        state.fails_cleanly &= fails_cleanly(lost, self._exemptions)
        self._blind_spots[candidate.occasion.name] |= blind_spots(control, candidate.occasion.number)
        request = control.first_with(candidate.fault_key)
        check = effect_check(lost, controls, self._exemptions)
        is_unnoticed = check is not None and check.is_loss_unnoticed
        if request and trial.planned.exemptions and not _is_checked(state.account):
            state.account = account_for(control, request, self._exemptions, is_unnoticed=is_unnoticed)
        if not (has_note or is_unnoticed) and self._is_typical(candidate, lost, control):
            state.settled.add(candidate.situation)

    def _is_typical(self, candidate: Candidate, run: Run, control: Run) -> bool:
        """Return whether the fault would do the same in every test with this situation."""
        faulted, request = run.faulted, control.first_with(candidate.fault_key)
        if faulted is None or request is None:
            return False
        if faulted.effect <= CommandEffect.READ and not faulted.may_be_unsafe_to_repeat:
            resend = find_resend(run, control)
            if resend is not None and resend.is_accepted and resend.record.digest == faulted.record.digest:
                return not candidate.follows_write
        execution, usual = (
            execution_with(*pair, self._exemptions) for pair in ((run, faulted), (control, request))
        )
        if execution is None or usual is None or not execution.has_failed or request.is_handled:
            return False
        if execution.response and not (execution.call or execution.response.is_uncaught):
            return False  # An error handler has chosen this status, and may choose another for other data.
        if usual.call and request.stack[position_of_call(request.stack) or 0].owner is Owner.LIBRARY:
            return False  # Class-based views that treat an error differently can have the same stack.
        writes = usual.applied_writes if candidate.follows_write else writes_of(request)
        accounts = (account_for(control, write.request, self._exemptions) for write in writes)
        return all(account.status is not WriteStatus.UNCHECKED for account in accounts)

    def sites(self) -> tuple[SiteResult, ...]:
        """Return what has become of each call site."""
        return tuple(
            SiteResult(
                state.chosen.site,
                state.status,
                state.chosen.occasion.test,
                planned.requests,
                tuple(state.faults),
                self._untried_tests(planned),
            )
            for planned, state in self._states.items()
        )

    def _untried_tests(self, planned: PlannedSite) -> int:
        if self._states[planned].status is not SiteStatus.TRIED:
            return 0
        return len(
            {item.occasion.test for item in planned.candidates if self.is_needed(Trial(planned, item))}
        )

    def writes(self) -> tuple[WriteResult, ...]:
        """Return the account of each call site that sends a write."""
        seen = (
            WriteResult(state.chosen.site, state.chosen.occasion.name, *_account_of(planned, state))
            for planned, state in self._states.items()
            if planned.exemptions
        )
        return *seen, *self._unseen

    def operations(self) -> tuple[OperationResult, ...]:
        """Return how well each operation has been checked."""
        untried: Counter[str] = Counter()
        spots = self._blind_spots.copy()
        for planned, state in self._states.items():
            is_open = state.status is not SiteStatus.TRIED or self._untried_tests(planned) > 0
            untried[state.chosen.occasion.name] += is_open
            for candidate in () if is_open else state.failed:
                if candidate.situation not in state.settled:
                    spots[candidate.occasion.name] = spots[candidate.occasion.name] | {UNREPEATED}
        writes = Counter(write.operation for write in self.writes() if write.status is WriteStatus.UNCHECKED)
        return tuple(
            OperationResult(name, untried[name], tuple(sorted(spots[name])), writes[name])
            for name in sorted({*untried, *spots, *writes})
        )


def _is_checked(account: Account | None) -> bool:
    return account is not None and account.status is WriteStatus.CHECKED


def _account_of(planned: PlannedSite, state: _SiteState) -> Account:
    if None not in planned.exemptions:
        return Account(WriteStatus.EXEMPT, min(map(str, planned.exemptions)))
    reason = WHY_NOT_TRIED.get(state.status, WHY_NOT_TRIED[SiteStatus.NOT_REACHED])
    if state.account is None:
        return unchecked(reason, "add a test that sends it in every run")
    return state.account._replace(remedy=None) if state.fails_cleanly else state.account

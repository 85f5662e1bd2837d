"""The faults that are tried once for each client, because they concern its timeouts and its pool."""

from cutheal.harness.faults.sweep_faults import SweepFault
from cutheal.harness.sweep.checks import recovery
from cutheal.harness.sweep.experiments.evidence import Evidence
from cutheal.harness.sweep.experiments.site_experiments import CONFIRMATIONS, SiteExperiments
from cutheal.harness.sweep.recording.fault_selector import FaultSelector
from cutheal.harness.sweep.recording.runs import Run
from cutheal.harness.sweep.results import AdviceKind


class ClientExperiments(SiteExperiments):
    """Asks questions about a client at one call site. Each method returns whether it got an answer."""

    def try_timeout(self) -> bool:
        """Find out whether the client has a timeout."""
        run = self._inject(SweepFault.HALF_OPEN, awaits_timeout=False)
        if run.endless_wait:  # This is read from the kernel, and does not depend on the test's outcome.
            self.outcome.advice[AdviceKind.NO_TIMEOUT] = run
        return run.faulted is not None

    def try_dead_connections(self) -> bool:
        """Find out whether the client reuses dead connections, if it has any to reuse."""
        if self._test.is_single_use:
            return False
        runs: list[Run] = []
        while len(runs) < CONFIRMATIONS:
            server = self._server_address(self._test.control())
            run = self._inject(SweepFault.DEAD_CONNECTION, server=server)
            # A connection that is not replaced afterwards belongs to a fixture, and not to a pool.
            if not (run.faulted and run.outcome == "failed" and self._test.run_again().has_passed):
                return run.closed_connections > 0
            runs.append(run)
        self.outcome.advice[AdviceKind.DEAD_CONNECTIONS] = runs[0]
        return True

    def try_leaks(self) -> bool:
        """Find out whether resets or refused connections use up the client's pool."""
        if self._test.is_single_use:
            return False
        for experiment in (self._repeated_resets, self._repeated_refusals):
            self._confirm(experiment)
        return True

    def _server_address(self, control: Run) -> str:
        """A fixture may have started the server on another port than in the reference run."""
        request = control.first_with(self._candidate.fault_key)
        return request.record.connection.server if request else self._candidate.site.server.address

    def _repeated_resets(self, _control: Run) -> Evidence:
        """A client that never recovers has no pool. Earlier faults may have used up all but one slot."""
        if not (self._recovers_from_reset() or self._recovers_from_reset()):
            return Evidence()
        return self._repeat(FaultSelector(kind=SweepFault.LOSE_REQUEST, site_key=self._candidate.fault_key))

    def _recovers_from_reset(self) -> bool:
        return self._inject(SweepFault.LOSE_REQUEST).faulted is not None and self._test.run_again().has_passed

    def _repeated_refusals(self, _control: Run) -> Evidence:
        """A reset comes first, so that the client has to connect."""
        self._inject(SweepFault.LOSE_REQUEST)
        reconnecting = self._test.run_again()
        request = reconnecting.first_with(self._candidate.fault_key)
        server = request.record.connection.server if request and reconnecting.has_passed else None
        attempts = (
            attempt for attempt in reconnecting.connects if attempt.record.connection.server == server
        )
        if (attempt := next(attempts, None)) is None:
            return Evidence()
        self._inject(SweepFault.LOSE_REQUEST)
        return self._repeat(FaultSelector(kind=SweepFault.REFUSE_ONCE, site_key=attempt.fault_key))

    def _repeat(self, selector: FaultSelector) -> Evidence:
        runs, has_recovered = self._test.repeat_fault(selector)
        return Evidence(runs[:1], [] if has_recovered else [recovery.no_recovery(runs[0], len(runs))])

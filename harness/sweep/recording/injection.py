"""Decides which requests and which attempts to connect get the fault of one run.

Most faults hit one request. An outage and an error status go on for a short time, so that a client's retries
meet them too.
"""

import math
from collections import defaultdict

from cutheal.harness.faults.sweep_faults import ERROR_STATUSES, SweepFault
from cutheal.harness.network.protocols.commands import WireProtocol
from cutheal.harness.sweep.checks.pacing import has_pauses
from cutheal.harness.sweep.interception.error_responses import RETRY_AFTER_S
from cutheal.harness.sweep.interception.interceptor import Interceptor
from cutheal.harness.sweep.recording.call_sites import is_called_by_test
from cutheal.harness.sweep.recording.fault_selector import FaultSelector
from cutheal.harness.sweep.recording.runs import Run, SentRequest
from cutheal.harness.sweep.workers.messages import BODY

OUTAGE_REAL_S = 1.0
STORM_OUTAGE_REAL_S = 5.0
STORM_SIGN_ATTEMPTS = 5
"""After this many attempts without a pause, an outage lasts longer, so that a busy machine shows a storm."""

REFUSALS_MAX = 500
"""An outage ends early after this many attempts to connect, because more would show nothing new."""

CLOCK_TOLERANCE = 0.9
"""A client that waits for `Retry-After` must get through, although it measures with another clock."""

_DURATIONS_REAL_S = {
    SweepFault.REFUSE: OUTAGE_REAL_S,
    **dict.fromkeys(ERROR_STATUSES, RETRY_AFTER_S * CLOCK_TOLERANCE),
}
_LOOPBACK_HOSTS = ("127.0.0.1:", "[::1]:")


class Injection:
    """The state of one run's fault. It sets `Run.faulted`."""

    def __init__(self, run: Run, selector: FaultSelector | None, interceptor: Interceptor) -> None:
        self._run = run
        self._selector = selector
        self._interceptor = interceptor
        self._matches = 0
        self._attempts: dict[str | None, list[SentRequest]] = defaultdict(list)
        self._ends_ns = -math.inf

    def fault_for(self, request: SentRequest) -> SweepFault | None:
        """Return what happens to a request. During an outage, it is lost."""
        kind, faulted = self._run.fault, self._run.faulted
        if kind is SweepFault.REFUSE_ONCE or (
            kind in ERROR_STATUSES and request.record.protocol is not WireProtocol.HTTP
        ):
            return None
        if faulted is None:
            is_hit = self._begins_with(request)
        else:
            is_affected = kind is SweepFault.REFUSE or faulted.may_be_repeated_by(request)
            is_hit = is_affected and self._lasts_for(request)
        if not is_hit:
            return None
        if kind is SweepFault.REFUSE and faulted is None:
            self._reset_connections(request)
        return SweepFault.LOSE_REQUEST if kind is SweepFault.REFUSE else kind

    def refuses(self, attempt: SentRequest) -> bool:
        """Return whether an attempt to connect is refused."""
        run = self._run
        if run.fault is SweepFault.REFUSE:
            return self._refuses_in_outage(attempt)
        if run.fault is not SweepFault.REFUSE_ONCE:
            return False
        if run.faulted is None:
            return self._begins_with(attempt)
        # A client that connects to `localhost` goes on to its other address.
        is_other_address = attempt.record.connection.server != run.faulted.record.connection.server
        return is_other_address and run.connects[-1] is run.faulted and _is_same_server(attempt, run.faulted)

    @property
    def _refusals(self) -> int:
        return sum(map(len, self._attempts.values()))

    def _refuses_in_outage(self, attempt: SentRequest) -> bool:
        if self._run.faulted is None and self._begins_with(attempt):
            self._reset_connections(attempt)
        if not self._lasts_for(attempt):
            return False
        attempts = self._attempts[attempt.place_key]
        attempts.append(attempt)
        if len(attempts) >= STORM_SIGN_ATTEMPTS and not has_pauses(attempts):
            limit_ns = attempts[0].record.time_ns + STORM_OUTAGE_REAL_S * 1e9
            self._ends_ns = max(self._ends_ns, min(attempt.record.time_ns + OUTAGE_REAL_S * 1e9, limit_ns))
        return self._refusals <= REFUSALS_MAX

    def _begins_with(self, request: SentRequest) -> bool:
        selector = self._selector
        if selector is None or not selector.matches(request):
            return False
        self._matches += 1
        if self._matches < selector.occurrence:
            return False
        self._run.faulted = request
        self._ends_ns = request.record.time_ns + _DURATIONS_REAL_S.get(selector.kind, -math.inf) * 1e9
        return True

    def _lasts_for(self, request: SentRequest) -> bool:
        """The test's own requests get through, and so do those that follow the web request with the fault."""
        faulted = self._run.faulted
        if faulted is None or request.site is None or request.record.time_ns >= self._ends_ns:
            return False
        is_in_operation = faulted.operation.number == BODY or request.operation is faulted.operation
        return is_in_operation and self._refusals <= REFUSALS_MAX and _shares_fault(request, faulted)

    def _reset_connections(self, faulted: SentRequest) -> None:
        """The others belong to fixtures, or are reset when the project sends on them."""
        used = (request for request in self._run.requests if request.site and _shares_fault(request, faulted))
        self._interceptor.reset_soon({request.record.connection.id for request in used})


def _shares_fault(request: SentRequest, faulted: SentRequest) -> bool:
    """A worker is cut off alone, or else the test's own calls would fail and end the run at once."""
    is_spared = faulted.is_in_background and is_called_by_test(request.stack) and not request.is_in_background
    return _is_same_server(request, faulted) and not is_spared


def _is_same_server(request: SentRequest, other: SentRequest) -> bool:
    addresses = [item.record.connection.server for item in (request, other)]
    names = {item.rpartition(":")[2] if item.startswith(_LOOPBACK_HOSTS) else item for item in addresses}
    return len(names) == 1

"""The faults of whole connections: closing the idle ones, and ending the silence of a half-open one."""

from cutheal.execution.clock import monotonic_ns
from cutheal.harness.faults.sweep_faults import SweepFault
from cutheal.harness.sweep.interception.interceptor import Interceptor
from cutheal.harness.sweep.interception.records import ClientReaction, Request
from cutheal.harness.sweep.recording.fault_selector import FaultSelector
from cutheal.harness.sweep.recording.runs import Run
from cutheal.harness.sweep.workers.messages import BODY

PATIENCE_REAL_S = 10.0
"""How long a client may wait on a silent connection before the sweep resets it."""

ENDLESS_WAIT_SAMPLES = 6
"""An event loop has no timer between two steps either, so one sample proves nothing."""

WAIT_SLICE_MAX_REAL_S = 1.0
"""A shorter timeout of a system call may be one slice of an endless wait."""


class ConnectionFaults:
    """Acts on the connections of one run, and notes in the run what the client did."""

    def __init__(self, run: Run, selector: FaultSelector | None, interceptor: Interceptor) -> None:
        self._run = run
        self._selector = selector
        self._interceptor = interceptor
        self._started_ns = monotonic_ns()
        self._endless_samples = 0
        self._is_released = False

    def close_pooled_connections(self) -> None:
        """Close the idle connections that have outlived a test or a web request, as a server would."""
        run = self._run
        if self._selector is None or run.fault is not SweepFault.DEAD_CONNECTION or run.faulted:
            return
        used = {request.record.connection.id for request in run.requests if request.operation.number != BODY}
        for connection in self._interceptor.open_connections():
            is_pooled = connection.opened_ns < self._started_ns or connection.id in used
            is_idle = connection.is_idle and not connection.is_in_transaction
            if connection.server == self._selector.server and is_pooled and is_idle:
                self._interceptor.close_connection(connection.id)
                run.closed_connections += 1

    def watch_silent_connection(self) -> None:
        """Sample how the client waits for a withheld reply, and end the wait once that is clear."""
        record = self._withheld()
        if record is None or self._selector is None:
            return
        wait = self._interceptor.blocked_wait(record)
        if wait is None:
            self._endless_samples = 0
            return
        self._endless_samples = self._endless_samples + 1 if wait.timeout_s is None else 0
        is_sliced = wait.timeout_s is not None and wait.timeout_s <= WAIT_SLICE_MAX_REAL_S
        if self._endless_samples >= ENDLESS_WAIT_SAMPLES:
            self._run.endless_wait = "waits for a reply without any timeout"
            self.end_silence()
        elif monotonic_ns() - record.time_ns > PATIENCE_REAL_S * 1e9:
            if is_sliced:
                self._run.endless_wait = f"was still waiting for a reply after {PATIENCE_REAL_S:g} s"
            self.end_silence()
        elif not is_sliced and wait.system_call != "epoll" and wait.timeout_s is not None:
            longest_real_s = PATIENCE_REAL_S if self._selector.awaits_timeout else 0
            if wait.timeout_s > longest_real_s:
                self.end_silence()

    def end_silence(self, *, has_body_ended: bool = False) -> None:
        """Reset the silent connection, so that neither the test nor its teardown waits on it forever."""
        if (record := self._withheld()) is None:
            return
        self._is_released = True
        has_stopped_waiting = has_body_ended and record.reaction is None
        self._run.kept_silent_connection = has_stopped_waiting or record.reaction is ClientReaction.SENT_AGAIN
        self._interceptor.close_connection(record.connection.id, reset=True)

    def _withheld(self) -> Request | None:
        faulted = self._run.faulted
        if faulted is None or faulted.record.fault is not SweepFault.HALF_OPEN or self._is_released:
            return None
        return faulted.record

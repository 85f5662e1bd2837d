"""Applies clock skew to the processes of one node.

A skew ends with the processes that it was applied to, so a restarted node has the correct time.
"""

import time
from collections.abc import Callable
from contextlib import AbstractContextManager, suppress
from dataclasses import dataclass
from threading import Lock
from typing import TYPE_CHECKING

from cutheal.harness.faults.active import ActiveFault, ClockFault, FaultCallback
from cutheal.harness.machine.clocks import skew
from cutheal.harness.machine.processes import Process, ProcessDied
from cutheal.harness.machine.waits.waiting import wait_for
from cutheal.harness.programs.protocol import Unsupported

if TYPE_CHECKING:
    from cutheal.harness.machine.clocks.dilation import ClusterTime

APPLY_WITHIN_REAL_S = 5.0
"""A clock cannot be patched while a thread is reading it. A read takes under a microsecond, so we retry."""

RATE_MAX = 10**6

YEAR_2200_NS = 7_258_118_400 * 10**9
"""The latest time that a clock can show. It must fit into 64 bits as nanoseconds since 1970."""

MISTIMED_WAITS = "in proxy mode, this also mistimes the node's waits for a time of day; use namespace mode"
"""The impact of a skew in proxy mode that the node would not have on a real machine."""

_NS_PER_S = 10**9


@dataclass(eq=False)
class NodeClock:
    """The active clock skews of one node. This implements `Node.clock`.

    Args:
        node: The node's name.
        on_fault: Records a new fault.
        disk_at_full_speed: Suspends a slow disk, because a process cannot be stopped while it waits for one.
        cluster_time: The cluster's clock in namespace mode, where a skew applies to sleeps and timeouts too.
    """

    node: str
    on_fault: FaultCallback
    disk_at_full_speed: Callable[[], AbstractContextManager[None]]
    cluster_time: ClusterTime | None

    def __post_init__(self) -> None:
        self._faults: list[tuple[ClockFault, int]] = []
        """Each active skew, and the time at which it began."""
        self.lock = Lock()
        """Held while the node is being paused or resumed."""
        self.is_paused = False
        """Whether the test has paused the node, which must then stay paused after its clock is set."""

    def add_skew(self, process: Process, text: str) -> ClockFault:
        """Skew the clocks of all of the node's processes. Skews that overlap add up."""
        fault = ClockFault(self.node, text, lambda fault: self._heal(process, fault))
        self._faults.append((fault, self._now_ns()))
        try:
            self._apply(process, fault)
        except Exception as error:
            self._faults.pop()
            if isinstance(error, skew.CannotSetClock):
                # Undo the skew in the processes that accepted it. The one that refused will refuse again.
                with suppress(skew.CannotSetClock):
                    self._apply(process)
                raise Unsupported(f"{self.node}.clock({text!r}): {error}") from None
            self._apply(process)
            raise
        self.on_fault(fault)
        return fault

    def on_exit(self) -> None:
        """End all skews, because the node's processes have exited."""
        self.is_paused = False
        while self._faults:
            fault, _ = self._faults.pop()
            fault.impact = "; ".join(filter(None, ("until the node exited", fault.impact)))
            fault.record_end()

    def _heal(self, process: Process, fault: ActiveFault) -> None:
        remaining = [(other, since_ns) for other, since_ns in self._faults if other is not fault]
        if len(remaining) < len(self._faults):
            fault.record_end()
            self._faults = remaining
            with suppress(ProcessDied):  # The node has crashed, and so there is no clock to correct.
                self._apply(process, fault)

    def _apply(self, process: Process, changed: ActiveFault | None = None) -> None:
        """Set the clocks of the node's processes to the sum of the active skews.

        `changed` is the skew that begins or ends. It gets a note if it cannot be simulated faithfully.
        """
        shift = self._total_shift(self._now_ns())
        if self.cluster_time:
            with self.disk_at_full_speed():
                self.cluster_time.skew(lambda: process.live_pids, shift)
            return

        def try_to_patch() -> bool:
            with self.lock, self.disk_at_full_speed():
                if not self.is_paused:
                    process.pause()
                try:
                    pids = process.live_pids
                    results = [skew.set_clock(pid, shift) for pid in pids]
                    if changed and any(map(skew.waits_for_time_of_day, pids)):
                        changed.impact = MISTIMED_WAITS
                    return False not in results
                finally:
                    if not self.is_paused:
                        process.resume()

        wait_for(f"the clock of {self.node}", try_to_patch, bool, APPLY_WITHIN_REAL_S)

    def _now_ns(self) -> int:
        return self.cluster_time.realtime_ns() if self.cluster_time else time.time_ns()

    def _total_shift(self, now_ns: int) -> skew.ClockShift:
        ahead_ns = drift = 0.0
        for fault, since_ns in self._faults:
            fault_drift = fault.skew.speed - 1
            ahead_ns += fault.skew.ahead_s * _NS_PER_S + (now_ns - since_ns) * fault_drift
            drift += fault_drift
        if not 0 <= now_ns + ahead_ns < YEAR_2200_NS or drift >= RATE_MAX:
            given = ", ".join(repr(fault.text) for fault, _ in self._faults)
            raise ValueError(f"expected a clock from 1970 to 2200, up to x{RATE_MAX}, got {given}")
        return skew.ClockShift(begin_ns=now_ns, drift=drift, ahead_ns=round(ahead_ns))

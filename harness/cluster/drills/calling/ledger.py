"""Reads `done()`, and paces the calls so that a worker always has a small backlog.

The first caller makes the readings between its calls. So `done()` runs in the test's own thread, and may use
the same objects as the operation.
"""

import threading
from asyncio import CancelledError
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from collections.abc import Set as AbstractSet
from contextlib import contextmanager
from itertools import takewhile
from math import ceil
from traceback import StackSummary

from cutheal.execution.clock import monotonic
from cutheal.harness.cluster.drills.calling.failures import raised
from cutheal.harness.cluster.drills.calling.numbers import NotNumbers, new_number, parse_numbers
from cutheal.harness.cluster.drills.calling.user_function import UserFunction
from cutheal.harness.cluster.drills.verdict.observations import EndedCall, Period, WorkLog
from cutheal.harness.machine.waits.interruption import CallBlocked

__tracebackhide__ = True  # errors point at the test's own line; --full-trace shows these frames too

BACKLOG = 3
"""With this many calls that are accepted and not done, the callers slow down."""

READING_MAX_REAL_S = 10.0

JOB_MIN_REAL_S = 0.05
"""No event can be aimed at shorter work."""


class Ledger:
    """What `done()` shows during one drill."""

    def __init__(self, done: Callable[[], object], callers: int, within_real_s: float) -> None:
        self.log = WorkLog({}, {}, 0.0)
        self.readings: list[Period] = []
        self.job_real_s = 0.25
        """The time between two finished jobs. This is a guess until the first are done."""
        self.wrong_result: NotNumbers | None = None
        self.function = UserFunction(done)
        self._callers, self._within_real_s = callers, within_real_s
        self._issued: set[int] = set()
        self._taken: set[int] = set()
        self._reading = threading.Lock()
        self._reading_since: float | None = None

    def issue(self) -> int:
        """Return the number for a call."""
        number = new_number(self._taken)
        self._issued.add(number)
        return number

    def read_if_due(self) -> None:
        """Make a reading, unless readings are suspended or have taken half of the recent time."""
        if self.readings:
            since, until = self.readings[-1]
            if monotonic() - until < min(until - since, 1):
                return
        if self._reading.acquire(blocking=False):
            try:
                self._read()
            finally:
                self._reading.release()

    @contextmanager
    def suspended(self) -> Iterator[None]:
        """Make no reading in a block, in which the traffic and the waits have to be the operation's own."""
        with self._reading:
            yield

    def interrupt_if_blocked(self) -> None:
        """End a reading that hangs, for example on a connection to a silent server."""
        since = self._reading_since
        if since is not None and monotonic() > since + READING_MAX_REAL_S:
            self.function.interrupt()

    def backlog(self, calls: Sequence[EndedCall]) -> list[EndedCall]:
        """Return a caller's accepted calls after its last finished one. Earlier ones may be lost for good."""
        done_at = self.log.done_at
        latest = takewhile(lambda call: call.number not in done_at, reversed(calls))
        return [call for call in latest if not call.failure]

    def is_call_due(self, calls: Sequence[EndedCall]) -> bool:
        """Return whether a caller should go on. It never stops, because its whole backlog may be lost."""
        backlog, share = self.backlog(calls), ceil(BACKLOG / self._callers)
        if len(backlog) < share or calls[-1].failure:
            return True
        at_half_speed_real_s = 2 * self.job_real_s * self._callers
        excess = max(0, sum(call.ended < self.log.read_at for call in backlog) - share)
        backoff_real_s = min(excess * at_half_speed_real_s, self._within_real_s / 10)
        return monotonic() > calls[-1].ended + at_half_speed_real_s + backoff_real_s

    def is_in_mid_job(self, calls: Sequence[EndedCall]) -> bool:
        """Return whether a caller's work is waiting, and a worker has recently begun its next job."""
        log = self.log
        is_waiting = any(call.ended + JOB_MIN_REAL_S < log.read_at for call in self.backlog(calls))
        since_last_real_s = monotonic() - max(log.done_at.values())
        return is_waiting and self.job_real_s / 5 < since_last_real_s < self.job_real_s / 2

    def _read(self) -> None:
        self._reading_since = began = monotonic()
        log = self.log
        try:
            shown, shows_duplicates = self.function.call(_examine)
        except CallBlocked:
            log = log._replace(problem=f"hangs for {READING_MAX_REAL_S:g} s")
        except Exception as error:  # noqa: BLE001 - it may fail while the system is down
            self.wrong_result = error if isinstance(error, NotNumbers) else None
            log = log._replace(problem=raised(error).text)
        else:
            self._taken.update(shown)
            counts = {number: times for number, times in shown.items() if number in self._issued}
            done_at = {**dict.fromkeys(counts, monotonic()), **log.done_at}
            log = WorkLog(done_at, counts, began, None, shows_duplicates)
        finally:
            self._reading_since = None
        longest_real_s = max(self.log.longest_reading_real_s, monotonic() - began)
        self.log = log._replace(longest_reading_real_s=longest_real_s)
        self.readings.append(Period(began, monotonic()))


def _examine(result: object) -> tuple[Counter[int], bool]:
    """Return the numbers in a result, and whether it could have one twice."""
    if isinstance(result, CancelledError):
        raise CallBlocked(StackSummary())
    return parse_numbers(result), not isinstance(result, AbstractSet)

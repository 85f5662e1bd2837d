"""Checkers for eventually consistent stores: bounded staleness and session guarantees.

When several operations can have written a value, the newest one counts, so a read is never considered
staler than it is. An indeterminate write may take effect at any later time.
"""

from bisect import bisect_left, bisect_right
from collections import defaultdict
from collections.abc import Iterable, Sequence
from itertools import accumulate, pairwise
from math import inf
from operator import attrgetter

from cutheal.harness.checkers.formatting import format_value
from cutheal.harness.checkers.grouping import (
    group_map_operations,
    successful,
    writers_by_value,
)
from cutheal.harness.checkers.models import value_written
from cutheal.harness.checkers.operation import Operation, Outcome, Value, end_of
from cutheal.harness.checkers.verdict import Anomaly, Conclusion, Finding, conclude

_NS_PER_S = 1_000_000_000


def check_staleness(operations: Iterable[Operation], *, at_most_real_s: float = 0.0) -> Conclusion:
    """Check that no read returns a value that was overwritten too long ago.

    `figures["worst_real_s"]` is the greatest staleness that was observed.

    Example:
        require(check_staleness(history.operations, at_most_real_s=0.5))

    Args:
        operations: `write`, `delete`, and `read`, which returns null for a missing key.
        at_most_real_s: How long a value may still be read after a newer write was acknowledged. It is
            measured on the history's clock, which under time dilation is that of the nodes.
    """
    findings = []
    checked, worst_s = 0, 0.0
    for key, subhistory in group_map_operations(operations).items():
        overwrites = _Overwrites(successful(subhistory, "write", "delete"))
        writers = _Writers(subhistory)
        for read in successful(subhistory, "read"):
            checked += 1
            if not writers.of(read.result) and read.result is not None:
                what = "read a value that was never written"
                findings.append(Finding(kind=Anomaly.UNEXPECTED, key=key, what=what, operations=(read,)))
                continue
            overwrite = overwrites.missed_by(read, writers.last_end(read.result, end_of(read)))
            if overwrite is None:
                continue
            stale_s = (read.invoked_ns - (overwrite.returned_ns or overwrite.invoked_ns)) / _NS_PER_S
            worst_s = max(worst_s, stale_s)
            if stale_s > at_most_real_s:
                what = f"read {stale_s:.3f} s after it was overwritten"
                findings.append(
                    Finding(kind=Anomaly.STALE_READ, key=key, what=what, operations=(overwrite, read))
                )
    return conclude(checked, findings, figures={"worst_real_s": worst_s})


class _Writers:
    """An index of the operations that can have written each value of one key. Null may have very many."""

    def __init__(self, subhistory: Sequence[Operation]) -> None:
        self._writers = writers_by_value(subhistory)
        self._last_ends = {
            value: list(accumulate(map(end_of, writers), max)) for value, writers in self._writers.items()
        }

    def of(self, value: Value) -> Sequence[Operation]:
        """Return the writers of a value, in invocation order."""
        return self._writers.get(value, ())

    def last_end(self, value: Value, invoked_before: float = inf) -> float | None:
        """Return when the last of a value's writers that began before a position has ended, if any has."""
        count = bisect_left(self.of(value), invoked_before, key=attrgetter("invoked"))
        return self._last_ends[value][count - 1] if count else None


class _Overwrites:
    """An index of the acknowledged writes of one key, for finding when a value was overwritten."""

    def __init__(self, writes: Sequence[Operation]) -> None:
        self._invocations = [write.invoked for write in writes]
        self._earliest_from: list[Operation] = []
        """For each index, the write that completed first among those from that index on."""
        for write in reversed(writes):
            earliest = self._earliest_from[-1] if self._earliest_from else write
            self._earliest_from.append(min(write, earliest, key=end_of))
        self._earliest_from.reverse()

    def missed_by(self, read: Operation, written_by: float | None) -> Operation | None:
        """Return the first write that overwrote the value of a read before the read began."""
        if written_by is None:
            written_by = -1 if read.result is None else inf  # Null is also the initial value.
        index = bisect_right(self._invocations, written_by)
        if index < len(self._earliest_from) and self._earliest_from[index].ended_before(read):
            return self._earliest_from[index]
        return None


def check_sessions(operations: Iterable[Operation]) -> Conclusion:
    """Check the session guarantees "read your writes" and "monotonic reads" (Terry et al., 1994).

    Each process of the history is a session. A value counts as older only if all of its writes completed
    before the newer write began, or if the same session has already seen it overwritten.

    Example:
        require(check_sessions(history.operations))

    Args:
        operations: `write`, `delete`, and `read`, which returns null for a missing key.
    """
    findings = []
    checked = 0
    for key, subhistory in group_map_operations(operations).items():
        writers = _Writers(subhistory)
        sessions: dict[str, list[Operation]] = defaultdict(list)
        for operation in subhistory:
            if operation.outcome is Outcome.OK:
                sessions[operation.process].append(operation)
        for session in sessions.values():
            checked += sum(operation.f == "read" for operation in session[1:])
            if finding := _first_regression(key, session, writers):
                findings.append(finding)
    return conclude(checked, findings)


def _first_regression(key: Value, session: Sequence[Operation], writers: _Writers) -> Finding | None:
    """Return a finding for the first read that is older than the previous operation of its session."""
    overwritten: set[Value] = set()
    for previous, current in pairwise(session):
        known, value = _value_after(previous), _value_after(current)
        if value == known:
            continue
        is_revived = value in overwritten and _occurrences(value, writers) == 1
        if current.f == "read" and (is_revived or _is_older(value, previous, writers)):
            verb = "read" if previous.f == "read" else "written"
            what = (
                f"a client that had {verb} {format_value(known)} read the older value {format_value(value)}"
            )
            return Finding(kind=Anomaly.STALE_READ, key=key, what=what, operations=(previous, current))
        overwritten.add(known)
    return None


def _value_after(operation: Operation) -> Value:
    """Return what the client believes that the key holds after an operation."""
    return operation.result if operation.f == "read" else value_written(operation)


def _occurrences(value: Value, writers: _Writers) -> int:
    """Return how often a key can have taken on a value. Initially it holds null or an unrecorded value."""
    writes = len(writers.of(value))
    return writes + 1 if value is None else max(writes, 1)


def _is_older(value: Value, previous: Operation, writers: _Writers) -> bool:
    """Return whether all writes of a value completed before the write of the previous value began."""
    if previous.f != "read":
        sources: Sequence[Operation] = [previous]
    elif previous.result is None:
        return False  # That may have been the initial value.
    else:
        sources = writers.of(previous.result)
    if not sources:
        return False
    last_end = writers.last_end(value)
    return last_end is None or last_end < sources[0].invoked

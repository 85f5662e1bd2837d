"""Says for a fault how long the clients of each workload and each load went without a success."""

from collections.abc import Iterable, Sequence
from math import inf

from cutheal.harness.checkers.operation import SCRIPTED_PREFIX, Operation, Outcome, of_clients
from cutheal.harness.faults.success_gaps import Gap, Successes
from cutheal.harness.load.load_result import successes_of
from cutheal.harness.report.bundle_reader import Bundle, in_machine_time, load_time_ns
from cutheal.harness.report.headline import Timeline
from cutheal.harness.report.run_record import Span

NOTABLY_LONGER_S = 1.0
"""Writes get a clause of their own if reads have hidden this much of their outage."""


class ClientOutages:
    """The successes in a bundle. Each workload is kept apart, so that none hides another's outage."""

    def __init__(self, bundle: Bundle, timeline: Timeline) -> None:
        self._timeline = timeline
        self._starts_s = [self._seconds(span.since_ns) for span in timeline.faults]
        self._all = [
            successes_of(
                load["over_time"], load["lasted_real_s"], timeline.speed, self._seconds(load_time_ns(load))
            )
            for load in bundle.loads
            if load.keys() >= {"over_time", "lasted_real_s"}
        ]
        self._writes: list[Successes] = []
        for history in bundle.histories.values() if timeline.faults else ():
            operations = [
                in_machine_time(operation, history.pace)
                for operation in of_clients(history.operations)
                if not operation.process.startswith(SCRIPTED_PREFIX)
            ]
            if not operations:
                continue
            last_ns = _stopped_ns(operations, bundle.record.failed_ns)
            self._all.append(self._successes(operations, last_ns))
            if writes := [operation for operation in operations if operation.f != "read"]:
                self._writes.append(self._successes(writes, last_ns))

    def describe(self, span: Span) -> str | None:
        """Return a clause such as "at most 2.31 s without a success", or None if no client ran."""
        gap, write_gap = self._longest(self._all, span), self._longest(self._writes, span)
        if gap is None:
            return None
        if write_gap and write_gap.length_s > gap.length_s + NOTABLY_LONGER_S:
            return f"{gap.describe()}; {write_gap.describe('successful write')}"
        return gap.describe()

    def _longest(self, clients: Iterable[Successes], span: Span) -> Gap | None:
        until_s = inf if span.until_ns is None else self._seconds(span.until_ns)
        gaps = (
            successes.longest_gap(self._seconds(span.since_ns), until_s, self._starts_s)
            for successes in clients
        )
        return max(filter(None, gaps), default=None)

    def _successes(self, operations: Sequence[Operation], last_ns: int) -> Successes:
        times_ns = sorted(
            operation.returned_ns or 0 for operation in operations if operation.outcome is Outcome.OK
        )
        return Successes(
            self._seconds(operations[0].invoked_ns),
            self._seconds(last_ns),
            list(map(self._seconds, times_ns)),
        )

    def _seconds(self, time_ns: int) -> float:
        return (time_ns - self._timeline.begin_ns) * self._timeline.speed / 1e9


def _stopped_ns(operations: Sequence[Operation], test_ended_ns: int) -> int:
    """Return when the clients stopped. If one has ended on a success, the others were only finishing."""
    last_of_each = {operation.process: operation for operation in operations}.values()
    served_ns = [last.returned_ns or 0 for last in last_of_each if last.outcome is Outcome.OK]
    ends_ns = served_ns or [last.returned_ns or test_ended_ns for last in last_of_each]
    return max(*ends_ns, operations[-1].invoked_ns)

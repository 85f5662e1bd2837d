"""Checks which share of its requests each side of a partition served."""

from bisect import bisect_left
from collections import defaultdict
from collections.abc import Collection, Iterable, Sequence
from math import inf
from operator import attrgetter

from cutheal.harness.checkers.operation import ABSENT, Operation, Outcome, of_clients
from cutheal.harness.checkers.verdict import Anomaly, Conclusion, Finding, conclude

MAX_EVIDENCE = 3
"""How many unsuccessful operations a finding keeps."""

_INVOKED_NS = attrgetter("invoked_ns")


def check_availability(
    operations: Iterable[Operation],
    sides: Sequence[Collection[str]],
    *,
    since_ns: int,
    until_ns: int | None = None,
    at_least: float = 1.0,
) -> Conclusion:
    """Check that each side served its clients. `figures` has the success rate of each side, from 0 to 1.

    Example:
        fault = history.faults[0]
        minority = check_availability(
            history.operations, [{"s1"}], since_ns=fault.since_ns, until_ns=fault.until_ns, at_least=0.9
        )
        print(minority.figures)  # {'s1': 0.25}

    Args:
        operations: Operations that name the node they were sent to. Final reads do not count.
        sides: The names of the nodes on each side.
        since_ns: The start of the period to check, on the history's clock.
        until_ns: The end of that period, or None for the end of the history.
        at_least: The success rate that each side must reach.
    """
    return RequestsByNode(operations).check(sides, since_ns, until_ns, at_least)


class RequestsByNode:
    """The clients' requests in the order of time, so that checking a period does not read them all."""

    def __init__(self, operations: Iterable[Operation]) -> None:
        self._times: dict[str, list[int]] = defaultdict(list)
        self._failures: dict[str, list[Operation]] = defaultdict(list)
        for operation in sorted(of_clients(operations), key=_INVOKED_NS):
            self._times[operation.node].append(operation.invoked_ns)
            if operation.outcome is not Outcome.OK:
                self._failures[operation.node].append(operation)

    def check(
        self, sides: Sequence[Collection[str]], since_ns: int, until_ns: int | None, at_least: float
    ) -> Conclusion:
        """Check one period. See `check_availability`."""
        period = since_ns, inf if until_ns is None else until_ns
        sent, failed = {}, {}
        for node, times in self._times.items():
            sent[node] = len(range(*(bisect_left(times, bound) for bound in period)))
            failed[node] = range(
                *(bisect_left(self._failures[node], bound, key=_INVOKED_NS) for bound in period)
            )
        findings = []
        success_rates = {}
        idle_sides = []
        for side in sides:
            name = ", ".join(sorted(side))
            nodes = [node for node in sent if node in side]
            requests, failures = sum(sent[node] for node in nodes), sum(len(failed[node]) for node in nodes)
            if not requests:
                idle_sides.append(name)
                continue
            success_rates[name] = 1 - failures / requests
            if success_rates[name] < at_least:
                what = f"{requests - failures} of {requests} operations succeeded on {name}"
                first = [
                    self._failures[node][index] for node in nodes for index in failed[node][:MAX_EVIDENCE]
                ]
                evidence = tuple(sorted(first, key=attrgetter("invoked"))[:MAX_EVIDENCE])
                findings.append(Finding(kind=Anomaly.UNAVAILABLE, key=ABSENT, what=what, operations=evidence))
        checked = sum(count for node, count in sent.items() if any(node in side for side in sides))
        inconclusive = f"no operation was sent to {' or '.join(idle_sides)}" if idle_sides else None
        return conclude(checked, findings, inconclusive, success_rates)

"""Checks which share of its requests each side of a partition served."""

from collections.abc import Collection, Iterable, Sequence

from cutheal.harness.checkers.operation import ABSENT, Operation, Outcome, of_clients
from cutheal.harness.checkers.verdict import Anomaly, Conclusion, Finding, conclude

MAX_EVIDENCE = 3
"""How many unsuccessful operations a finding keeps."""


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
    in_period = [
        operation
        for operation in of_clients(operations)
        if operation.invoked_ns >= since_ns and (until_ns is None or operation.invoked_ns < until_ns)
    ]
    findings = []
    success_rates = {}
    idle_sides = []
    for side in sides:
        name = ", ".join(sorted(side))
        requests = [operation for operation in in_period if operation.node in side]
        if not requests:
            idle_sides.append(name)
            continue
        failures = [operation for operation in requests if operation.outcome is not Outcome.OK]
        success_rates[name] = 1 - len(failures) / len(requests)
        if success_rates[name] < at_least:
            what = f"{len(requests) - len(failures)} of {len(requests)} operations succeeded on {name}"
            evidence = tuple(failures[:MAX_EVIDENCE])
            findings.append(Finding(kind=Anomaly.UNAVAILABLE, key=ABSENT, what=what, operations=evidence))
    checked = sum(any(operation.node in side for side in sides) for operation in in_period)
    inconclusive = f"no operation was sent to {' or '.join(idle_sides)}" if idle_sides else None
    return conclude(checked, findings, inconclusive, success_rates)

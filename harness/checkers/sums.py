"""Checkers for counters and for bank accounts: every read must return a sum that is possible."""

from bisect import bisect_left
from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from itertools import accumulate

from cutheal.harness.checkers.formatting import format_value, format_values
from cutheal.harness.checkers.grouping import as_integer, group_by_key, successful
from cutheal.harness.checkers.operation import BadOperation, JsonObject, Operation, Outcome, Value
from cutheal.harness.checkers.verdict import Anomaly, Conclusion, Finding, conclude


def check_counter(operations: Iterable[Operation]) -> Conclusion:
    """Check that each read of a counter lies between the lowest and the highest possible sum.

    The bounds allow for any subset of the additions that are concurrent with the read or indeterminate. This
    is weaker than linearizability, and needs no search.

    Example:
        require(check_counter(history.operations))

    Args:
        operations: `add` adds an integer, which may be negative. `read` returns the sum, which starts at 0.
    """
    findings = []
    checked = 0
    for key, subhistory in group_by_key(operations, takes=["add"], returns=["read"]).items():
        adds = [
            (operation, as_integer(operation, operation.value))
            for operation in subhistory
            if operation.f == "add" and operation.outcome is not Outcome.FAIL
        ]
        increments = _PrefixSums([(add, max(0, amount)) for add, amount in adds])
        decrements = _PrefixSums([(add, min(0, amount)) for add, amount in adds])
        for read in successful(subhistory, "read"):
            checked += 1
            # Many stores return null for a counter that does not exist yet.
            result = 0 if read.result is None else as_integer(read, read.result)
            lowest = increments.completed_before(read) + decrements.possible(read)
            highest = increments.possible(read) + decrements.completed_before(read)
            if not lowest <= result <= highest:
                expected = f"{lowest}" if lowest == highest else f"{lowest} to {highest}"
                what = f"expected {expected}, got {result}"
                findings.append(Finding(kind=Anomaly.WRONG_SUM, key=key, what=what, operations=(read,)))
    return conclude(checked, findings)


class _PrefixSums:
    """Running totals of additions of one sign, in the order of their invocations and of their completions."""

    def __init__(self, adds: Sequence[tuple[Operation, int]]) -> None:
        invoked = sorted((add.invoked, amount) for add, amount in adds)
        returned = sorted((add.returned, amount) for add, amount in adds if add.returned is not None)
        self._invocations = [position for position, _ in invoked]
        self._completions = [position for position, _ in returned]
        self._invoked_totals = list(accumulate((amount for _, amount in invoked), initial=0))
        self._completed_totals = list(accumulate((amount for _, amount in returned), initial=0))

    def completed_before(self, read: Operation) -> int:
        """Return the total of the additions that completed before the read began."""
        return self._completed_totals[bisect_left(self._completions, read.invoked)]

    def possible(self, read: Operation) -> int:
        """Return the total of the additions that began before the read completed."""
        assert read.returned is not None, "only successful reads are checked"
        return self._invoked_totals[bisect_left(self._invocations, read.returned)]


def check_bank(
    operations: Iterable[Operation], *, total: int | None = None, may_be_negative: bool = False
) -> Conclusion:
    """Check that every read of all accounts has the same total, and that no balance is negative.

    Example:
        require(check_bank(history.operations, total=100))

    Args:
        operations: `transfer` moves money between accounts. `read` returns all balances, such as
            `{"a": 60, "b": 40}`.
        total: The expected total. By default it is the total that most reads found.
        may_be_negative: Accept overdrawn accounts.
    """
    findings = []
    checked = 0
    for key, subhistory in group_by_key(operations, takes=["transfer"], returns=["read"]).items():
        reads = [(read, _balances(read)) for read in successful(subhistory, "read")]
        checked += len(reads)
        totals = Counter(sum(balances.values()) for _, balances in reads)
        expected = total if total is not None else max(totals, key=totals.__getitem__, default=0)
        for read, balances in reads:
            actual = sum(balances.values())
            overdrawn = [account for account, balance in balances.items() if balance < 0]
            if actual != expected:
                what = f"expected a total of {expected}, got {actual}: {format_value(read.result)}"
                findings.append(Finding(kind=Anomaly.WRONG_SUM, key=key, what=what, operations=(read,)))
            elif overdrawn and not may_be_negative:
                what = f"overdrawn: {format_values(overdrawn)}: {format_value(read.result)}"
                findings.append(
                    Finding(kind=Anomaly.NEGATIVE_BALANCE, key=key, what=what, operations=(read,))
                )
    return conclude(checked, findings)


def _balances(read: Operation) -> Mapping[Value, int]:
    """Return the balance of each account, or raise BadOperation if the read returned something else."""
    if isinstance(read.result, JsonObject):
        balances: dict[Value, int] = {
            account: balance for account, balance in read.result if isinstance(balance, int)
        }
        if len(balances) == len(read.result):
            return balances
    raise BadOperation(
        f"process {read.process}: expected the balances of all accounts, such as {{'a': 60, 'b': 40}}, "
        f"got {format_value(read.result)}"
    )

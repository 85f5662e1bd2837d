"""Parses the steps of transactions, and presents a history one key at a time.

Every anomaly but a cycle concerns one key, and so does every dependency. So only the transactions of one key
have to exist as objects at a time, which would otherwise take several times the memory of their file.
"""

from array import array
from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from typing import Any, NamedTuple

from cutheal.harness.checkers.formatting import format_value
from cutheal.harness.checkers.operation import BadOperation, Operation, Outcome, Value

READ, WRITE, APPEND = "r", "w", "append"
_FUNCTIONS = {"r": READ, "read": READ, "w": WRITE, "write": WRITE, "append": APPEND}


class Step(NamedTuple):
    """A micro-operation of a transaction, such as `Step("append", "x", 5)` or `Step("r", "x", (1, 5))`."""

    f: str
    key: Value
    value: Value

    @property
    def elements(self) -> tuple[Value, ...]:
        """The value as a list. A register counts as a list with at most one element."""
        if isinstance(self.value, tuple):
            return self.value
        return () if self.value is None else (self.value,)


@dataclass(frozen=True, slots=True, eq=False)
class Transaction:
    """A `txn` operation, its place in invocation order, and its micro-operations on one key."""

    number: int
    operation: Operation
    steps: tuple[Step, ...]

    @property
    def is_known(self) -> bool:
        """Whether the transaction certainly committed, so that its reads are known."""
        return self.operation.outcome is Outcome.OK

    def writes(self) -> Iterator[Step]:
        """Yield the steps that write or append."""
        return (step for step in self.steps if step.f != READ)

    def external_reads(self) -> Iterator[tuple[Step, Value]]:
        """Yield each read with its last value that another transaction wrote, or null if it is empty."""
        if not self.is_known:
            return
        own_writes = {step.value for step in self.writes()}
        for step in self.steps:
            if step.f != READ:
                continue
            observed = step.value if isinstance(step.value, tuple) else (step.value,)
            external = [value for value in observed if value not in own_writes]
            if external:
                yield step, external[-1]
            elif not observed:
                yield step, None

    def reads_before_writing(self) -> Iterator[Value]:
        """Yield the values that the transaction read before its first write."""
        if not self.is_known:
            return
        for step in self.steps:
            if step.f != READ:
                return
            yield step.value


@dataclass(slots=True)
class KeyHistory:
    """The transactions that use one key, in invocation order, and the one that wrote each value."""

    key: Value
    transactions: list[Transaction] = field(default_factory=list)
    writers: dict[Value, Transaction] = field(default_factory=dict)
    """Transactions that committed or are indeterminate."""
    aborted_writers: dict[Value, Transaction] = field(default_factory=dict)

    @property
    def committed(self) -> list[Transaction]:
        """The transactions whose reads are known."""
        return [transaction for transaction in self.transactions if transaction.is_known]

    def add(self, transaction: Transaction) -> None:
        """Append a transaction.

        Raises:
            BadOperation: A value was written twice, so a read of it would not identify its writer.
        """
        self.transactions.append(transaction)
        is_aborted = transaction.operation.outcome is Outcome.FAIL
        index = self.aborted_writers if is_aborted else self.writers
        for step in transaction.writes():
            if index.setdefault(step.value, transaction) is not transaction and not is_aborted:
                raise BadOperation(
                    f"process {transaction.operation.process}: {format_value(step.value)} was written to "
                    f"{format_value(step.key)} twice, but each value must be written once per key"
                )


class TransactionHistory:
    """The transactions of a history, numbered in invocation order.

    Raises:
        BadOperation: An operation is not a valid transaction.
    """

    def __init__(self, operations: Iterable[Operation]) -> None:
        self._operations = operations if isinstance(operations, Sequence) else list(operations)
        rows = range(len(self._operations))
        self._rows = array("I", sorted(rows, key=lambda row: self._operations[row].invoked))
        self._numbers_by_key: dict[Value, array[int]] = defaultdict(lambda: array("I"))
        self.committed = 0
        """How many transactions have certainly committed."""
        self.has_reads = False
        """Whether one of those has read anything."""
        for number, operation in enumerate(self.operations()):
            steps = steps_of(operation)
            for key in dict.fromkeys(step.key for step in steps):
                self._numbers_by_key[key].append(number)
            if operation.outcome is Outcome.OK:
                self.committed += 1
                self.has_reads = self.has_reads or any(step.f == READ for step in steps)

    def __len__(self) -> int:
        return len(self._rows)

    def operation(self, number: int) -> Operation:
        """Return the operation of a transaction."""
        return self._operations[self._rows[number]]

    def operations(self) -> Iterator[Operation]:
        """Yield the operations in the order of their numbers."""
        return map(self._operations.__getitem__, self._rows)

    def by_key(self, used_by: frozenset[int] | None = None) -> Iterator[KeyHistory]:
        """Yield the history of each key, or of each key that one of the given transactions uses."""
        for key, numbers in self._numbers_by_key.items():
            if used_by is not None and used_by.isdisjoint(numbers):
                continue
            history = KeyHistory(key)
            for number in numbers:
                operation = self.operation(number)
                steps = (
                    Step(_FUNCTIONS[name], key, value)
                    for name, step_key, value in _listed_steps(operation)
                    if step_key == key
                )
                history.add(Transaction(number, operation, tuple(steps)))
            yield history


def steps_of(operation: Operation) -> list[Step]:
    """Return the steps of a transaction, or raise BadOperation if it is not a valid one."""
    return [_parse_step(operation, step) for step in _listed_steps(operation)]


def _listed_steps(operation: Operation) -> tuple[Any, ...]:
    steps = operation.result if operation.outcome is Outcome.OK else operation.value
    if operation.f != "txn" or not isinstance(steps, tuple):
        raise BadOperation(
            f"process {operation.process}: expected a txn with a list of steps, got {operation.f!r}"
        )
    return steps


def _parse_step(operation: Operation, step: Value) -> Step:
    if not isinstance(step, tuple) or len(step) != 3 or step[0] not in _FUNCTIONS:
        raise BadOperation(
            f"process {operation.process}: expected a step such as ['append', 'x', 5], ['r', 'x', null] or "
            f"['w', 'x', 5], got {format_value(step)}"
        )
    name, key, value = step
    function = _FUNCTIONS[str(name)]
    if function != READ and isinstance(value, tuple):
        raise BadOperation(
            f"process {operation.process}: expected a number or a string to write, got {format_value(value)}"
        )
    return Step(function, key, value)

"""Stores the operations of a history column by column, so that they take less memory than their file.

Rows are in invocation order. An operation is indeterminate (`info`) until it is completed.
"""

from array import array
from collections.abc import Sequence
from operator import eq
from typing import overload

from cutheal.harness.checkers.operation import ABSENT, Operation, Outcome, Value

_NONE = -1
"""Stands for None in the integer columns."""


class OperationTable(Sequence[Operation]):
    """A sequence that creates each `Operation` on access, and otherwise behaves like a tuple."""

    def __init__(self) -> None:
        self._processes: list[str] = []
        self._fs: list[str] = []
        self._keys: list[Value] = []
        self._values: list[Value] = []
        self._results: list[Value] = []
        self._outcomes: list[Outcome] = []
        self._nodes: list[str] = []
        self._errors: list[str] = []
        self._served_by: dict[int, str] = {}
        """By row. Most histories have none."""
        self.rows_that_may_be_lost: set[int] = set()
        self._invoked = array("q")
        self._returned = array("q")
        self._invoked_ns = array("q")
        self._returned_ns = array("q")

    def __len__(self) -> int:
        return len(self._processes)

    @overload
    def __getitem__(self, row: int) -> Operation: ...

    @overload
    def __getitem__(self, row: slice) -> tuple[Operation, ...]: ...

    def __getitem__(self, row: int | slice) -> Operation | tuple[Operation, ...]:
        if isinstance(row, slice):
            return tuple(self[index] for index in range(*row.indices(len(self))))
        returned, returned_ns = self._returned[row], self._returned_ns[row]
        return Operation(
            process=self._processes[row],
            f=self._fs[row],
            key=self._keys[row],
            value=self._values[row],
            result=self._results[row],
            outcome=self._outcomes[row],
            invoked=self._invoked[row],
            returned=None if returned == _NONE else returned,
            invoked_ns=self._invoked_ns[row],
            returned_ns=None if returned_ns == _NONE else returned_ns,
            node=self._nodes[row],
            error=self._errors[row],
            served_by=self._served_by.get(row if row >= 0 else row + len(self), ""),
            may_be_lost=(row if row >= 0 else row + len(self)) in self.rows_that_may_be_lost,
        )

    def __eq__(self, other: object) -> bool:
        if not isinstance(other, OperationTable | tuple):
            return NotImplemented
        return len(self) == len(other) and all(map(eq, self, other, strict=False))

    def __hash__(self) -> int:
        return hash(tuple(self))

    def __repr__(self) -> str:
        return repr(tuple(self))

    def __add__(self, other: Sequence[Operation]) -> tuple[Operation, ...]:
        return (*self, *other)

    def __radd__(self, other: tuple[Operation, ...]) -> tuple[Operation, ...]:
        return (*other, *self)

    def function_and_key(self, row: int) -> tuple[str, Value]:
        """Return the function and the key of an operation, without creating the `Operation`."""
        return self._fs[row], self._keys[row]

    def invoke(
        self, process: str, f: str, key: Value, value: Value, *, index: int, time_ns: int, node: str
    ) -> int:
        """Append an indeterminate operation, and return its row."""
        self._processes.append(process)
        self._fs.append(f)
        self._keys.append(key)
        self._values.append(value)
        self._results.append(None)
        self._outcomes.append(Outcome.INFO)
        self._nodes.append(node)
        self._errors.append("")
        self._invoked.append(index)
        self._returned.append(_NONE)
        self._invoked_ns.append(time_ns)
        self._returned_ns.append(_NONE)
        return len(self._processes) - 1

    def complete(self, row: int, outcome: Outcome, result: Value, *, index: int, time_ns: int) -> None:
        """Record the outcome of an operation. Only an `ok` has a result and a `returned` position."""
        self._outcomes[row] = outcome
        self._returned_ns[row] = time_ns
        if outcome is Outcome.OK:
            # Most operations return their argument, so sharing that object saves memory.
            value = self._values[row]
            self._results[row] = value if value == result and type(value) is type(result) else result
            self._returned[row] = index

    def annotate(self, row: int, *, node: str, error: str) -> None:
        """Record the error of an operation, and its node unless the invocation named one."""
        self._nodes[row] = self._nodes[row] or node
        self._errors[row] = error

    def set_served_by(self, row: int, node: str) -> None:
        """Record the node to which the client library took an operation."""
        self._served_by[row] = node

    def default_missing_values(self) -> None:
        """Treat omitted values as null, except an argument that was given only in the completion."""
        for row, result in enumerate(self._results):
            if result is ABSENT:
                self._results[row] = None
            if result in (None, ABSENT) and self._values[row] is ABSENT:
                self._values[row] = None

    def split_key_value_pairs(self) -> None:
        """Split the value [key, value] of each operation into its key and its value."""
        for row, (value, result) in enumerate(zip(self._values, self._results, strict=True)):
            self._keys[row], self._values[row] = _pair(value)
            if self._outcomes[row] is Outcome.OK:
                _, self._results[row] = _pair(result)


def _pair(value: Value) -> tuple[Value, Value]:
    assert isinstance(value, tuple), "the reader has checked that all values are pairs"
    key, rest = value
    return key, rest

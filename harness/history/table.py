"""The operations of a history in columns: a million of them take less memory than the file they stand in.

Invariant: they stand in the order of their invocation, and each is unknown (`info`) until it is ended.
"""

from array import array
from collections.abc import Sequence
from operator import eq
from typing import overload

from cutheal.harness.checkers.operation import ABSENT, Operation, Outcome, Value

_NEVER = -1
"""In a column of numbers: it did not return."""


class OperationTable(Sequence[Operation]):
    """A sequence that makes each `Operation` when it is asked for, and otherwise does what a tuple does."""

    def __init__(self) -> None:
        self._processes: list[str] = []
        self._fs: list[str] = []
        self._keys: list[Value] = []
        self._values: list[Value] = []
        self._results: list[Value] = []
        self._outcomes: list[Outcome] = []
        self._nodes: list[str] = []
        self._errors: list[str] = []
        self._invoked = array("q")
        self._returned = array("q")
        self._invoked_ns = array("q")
        self._returned_ns = array("q")

    def __len__(self) -> int:
        return len(self._processes)

    @overload
    def __getitem__(self, place: int) -> Operation: ...

    @overload
    def __getitem__(self, place: slice) -> tuple[Operation, ...]: ...

    def __getitem__(self, place: int | slice) -> Operation | tuple[Operation, ...]:
        if isinstance(place, slice):
            return tuple(self[one] for one in range(*place.indices(len(self))))
        returned, returned_ns = self._returned[place], self._returned_ns[place]
        return Operation(
            process=self._processes[place],
            f=self._fs[place],
            key=self._keys[place],
            value=self._values[place],
            result=self._results[place],
            outcome=self._outcomes[place],
            invoked=self._invoked[place],
            returned=None if returned == _NEVER else returned,
            invoked_ns=self._invoked_ns[place],
            returned_ns=None if returned_ns == _NEVER else returned_ns,
            node=self._nodes[place],
            error=self._errors[place],
        )

    def __eq__(self, other: object) -> bool:
        if not isinstance(other, OperationTable | tuple):
            return NotImplemented
        return len(self) == len(other) and all(map(eq, self, other))

    def __hash__(self) -> int:
        return hash(tuple(self))

    def __repr__(self) -> str:
        return repr(tuple(self))

    def __add__(self, other: Sequence[Operation]) -> tuple[Operation, ...]:
        return (*self, *other)

    def __radd__(self, other: tuple[Operation, ...]) -> tuple[Operation, ...]:
        return (*other, *self)

    def call(self, place: int) -> tuple[str, Value]:
        """Return what is done, and to which key."""
        return self._fs[place], self._keys[place]

    def begin(
        self, process: str, f: str, key: Value, value: Value, *, index: int, time_ns: int, node: str
    ) -> int:
        """Add an operation of unknown outcome; return its place."""
        self._processes.append(process)
        self._fs.append(f)
        self._keys.append(key)
        self._values.append(value)
        self._results.append(None)
        self._outcomes.append(Outcome.INFO)
        self._nodes.append(node)
        self._errors.append("")
        self._invoked.append(index)
        self._returned.append(_NEVER)
        self._invoked_ns.append(time_ns)
        self._returned_ns.append(_NEVER)
        return len(self._processes) - 1

    def end(self, place: int, outcome: Outcome, result: Value, *, index: int, time_ns: int) -> None:
        """Note how an operation ended; only an `ok` has a result and a moment at which it returned."""
        self._outcomes[place] = outcome
        self._returned_ns[place] = time_ns
        if outcome is Outcome.OK:
            # One value is kept, not two equal ones: most operations return what they were invoked with.
            value = self._values[place]
            self._results[place] = value if value == result and type(value) is type(result) else result
            self._returned[place] = index

    def explain(self, place: int, *, node: str, error: str) -> None:
        """Note which node was asked, where the invocation did not say it, and why the operation failed."""
        self._nodes[place] = self._nodes[place] or node
        self._errors[place] = error

    def fill_in_nulls(self) -> None:
        """Take a value that was left out for null, but for one that only the end of its operation tells."""
        for place, result in enumerate(self._results):
            if result is ABSENT:
                self._results[place] = None
            if result in (None, ABSENT) and self._values[place] is ABSENT:
                self._values[place] = None

    def split_values(self) -> None:
        """Take the value [key, value] of each operation apart."""
        for place, (value, result) in enumerate(zip(self._values, self._results, strict=True)):
            self._keys[place], self._values[place] = _pair(value)
            if self._outcomes[place] is Outcome.OK:
                _, self._results[place] = _pair(result)


def _pair(value: Value) -> tuple[Value, Value]:
    assert isinstance(value, tuple), "only pairs are taken apart"
    key, rest = value
    return key, rest

"""Sequential specifications ("models") for the linearizability checker.

A model says whether an operation's result is possible in a state, and which state follows (Herlihy and Wing,
"Linearizability: A Correctness Condition for Concurrent Objects", 1990). Each model describes a single
object. Linearizability is local, so a history is checked key by key. Operations without a key all belong to
one object.
"""

from collections.abc import Hashable, Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import ClassVar, Protocol

from cutheal.harness.checkers.operation import ABSENT, Operation, Outcome, Value

State = Hashable


class Model(Protocol):
    """The behavior of one object. Any class with these members is a model.

    Example:
        class Counter:
            begin = 0

            def step(self, state, operation):
                if operation.f == "add":
                    return True, state + operation.value
                return operation.outcome is Outcome.INFO or operation.result == state, state

            def is_read(self, operation):
                return operation.f == "read"

            def objection(self, operation):
                return "" if operation.f in ("add", "read") else "expected add or read"
    """

    @property
    def begin(self) -> State:
        """The initial state."""

    def step(self, state: State, operation: Operation) -> tuple[bool, State]:
        """Return whether the operation and its result are legal in this state, and the next state.

        The result of an `info` operation is unknown, so any result must be accepted.
        """

    def is_read(self, operation: Operation) -> bool:
        """Return whether the operation never changes the state. False is always correct, but slower."""

    def objection(self, operation: Operation) -> str:
        """Return why the model does not support the operation, or "" if it does."""


@dataclass(frozen=True, slots=True)
class _SingleValueModel:
    """The base of models that hold one value, which one function returns and the others change."""

    begin: State = None

    object_name: ClassVar[str]
    """The name of the object in error messages."""
    functions_with_argument: ClassVar[tuple[str, ...]]
    """The functions that need an argument."""
    returns: ClassVar[str] = "read"
    other: ClassVar[tuple[str, ...]] = ()

    def step(self, state: State, operation: Operation) -> tuple[bool, State]:
        """See `Model.step`."""
        if self.is_read(operation):
            return operation.outcome is Outcome.INFO or operation.result == state, state
        return self.changed(state, operation)

    def changed(self, _state: State, operation: Operation) -> tuple[bool, State]:
        """Implement `step` for operations that are not reads. By default they overwrite the value."""
        return True, value_written(operation)

    def is_read(self, operation: Operation) -> bool:
        """See `Model.is_read`."""
        return operation.f == self.returns

    def objection(self, operation: Operation) -> str:
        """See `Model.objection`."""
        if problem := why_invalid_cas(operation):
            return problem
        return (
            why_unsupported(
                self.object_name, operation, self.functions_with_argument, (self.returns,), self.other
            )
            or ""
        )


@dataclass(frozen=True, slots=True)
class RegisterModel(_SingleValueModel):
    """A register with compare-and-set, which is null until it is written.

    `read` returns the value, and `write` sets it. `cas` with the argument `[old, new]` sets it if it equals
    `old`. A `cas` that found another value has the outcome `fail`.

    Example:
        require(check_linearizable(history.operations, RegisterModel(begin=0)))
    """

    object_name = "a register"
    functions_with_argument = ("write", "cas")

    def changed(self, state: State, operation: Operation) -> tuple[bool, State]:
        """Apply a `write`, or a `cas` that must find its expected value."""
        is_legal = operation.f != "cas" or state == cas_values(operation)[0]
        return is_legal, value_written(operation)


@dataclass(frozen=True, slots=True)
class MapModel(_SingleValueModel):
    """A key-value map. `read` returns the value of a key or null, `write` sets it, and `delete` removes it.

    Deleting a missing key is legal and changes nothing.

    Example:
        require(check_linearizable(history.operations, MapModel()))
    """

    object_name = "a map"
    functions_with_argument = ("write",)
    other = ("delete",)

    def objection(self, operation: Operation) -> str:
        """See `Model.objection`. Every operation of a map needs a key."""
        supported = (self.returns, *self.functions_with_argument, *self.other)
        if operation.key is ABSENT and operation.f in supported:
            return f"expected the key of a {operation.f}, got nothing"
        # super() without arguments does not work in a dataclass with slots.
        return _SingleValueModel.objection(self, operation)


@dataclass(frozen=True, slots=True)
class QueueModel:
    """A FIFO queue. `enqueue` adds a value, and `dequeue` returns the oldest, or null if the queue is empty.

    It implements `Model` directly, so you can use it as a template for your own model.

    Example:
        require(check_linearizable(history.operations, QueueModel()))
    """

    begin: State = ()

    def step(self, state: State, operation: Operation) -> tuple[bool, State]:
        """See `Model.step`."""
        assert isinstance(state, tuple), "the state of a queue is a tuple"
        if operation.f == "enqueue":
            return True, (*state, operation.value)
        oldest = state[0] if state else None
        return operation.outcome is Outcome.INFO or operation.result == oldest, state[1:]

    def is_read(self, operation: Operation) -> bool:  # noqa: ARG002 - both functions change the state
        """See `Model.is_read`."""
        return False

    def objection(self, operation: Operation) -> str:
        """See `Model.objection`."""
        return why_unsupported("a queue", operation, ("enqueue",), ("dequeue",)) or ""


@dataclass(frozen=True, slots=True)
class TextModel(_SingleValueModel):
    """A string per key, initially empty. `get` returns it, `put` sets it, and `append` adds to its end.

    This is the key-value store that Porcupine, and the university courses that use it, test.

    Example:
        require(check_linearizable(history.operations, MODELS["text"]))
    """

    begin: State = ""

    object_name = "a string"
    functions_with_argument = ("put", "append")
    returns = "get"

    def changed(self, state: State, operation: Operation) -> tuple[bool, State]:
        """Apply a `put` or an `append`."""
        return True, operation.value if operation.f == "put" else f"{state}{operation.value}"

    def may_follow(self, state: State, read: Operation, between: Iterable[Operation]) -> bool:
        """Return whether a read can be legal after some of the operations in `between`.

        This optional method prunes the search. True is always correct, but slower. A string only grows, so
        the result must start with the current state or with the argument of a `put`.
        """
        result = str(read.result)
        return result.startswith(str(state)) or any(
            operation.f == "put" and result.startswith(str(operation.value)) for operation in between
        )


MODELS: Mapping[str, Model] = {
    "register": RegisterModel(),
    "map": MapModel(),
    "queue": QueueModel(),
    "text": TextModel(),
}
"""The built-in models by their `--model` names, as in `check_linearizable(operations, MODELS["map"])`."""


def why_invalid_cas(operation: Operation) -> str | None:
    """Return an error message if the operation is a `cas` whose argument is not a pair."""
    if operation.f != "cas" or (isinstance(operation.value, tuple) and len(operation.value) == 2):
        return None
    return f"expected the value [old, new] of a cas, got {operation.value!r}"


def cas_values(operation: Operation) -> tuple[Value, Value]:
    """Return the expected and the new value of a `cas` that has passed `why_invalid_cas`."""
    assert isinstance(operation.value, tuple), f"{operation.value!r} is not [old, new]"
    old, new = operation.value
    return old, new


def value_written(operation: Operation) -> Value:
    """Return what an object holds after a `write`, `cas` or `delete`."""
    if operation.f == "cas":
        return cas_values(operation)[1]
    return None if operation.f == "delete" else operation.value


def why_unsupported(
    model: str, operation: Operation, takes: Sequence[str], returns: Sequence[str], other: Sequence[str] = ()
) -> str | None:
    """Return an error message if the function is unknown, or if its argument or result is missing."""
    supported = (*returns, *takes, *other)
    if operation.f not in supported:
        return f"expected an operation of {model} ({', '.join(supported)}), got {operation.f!r}"
    if operation.f in takes and operation.value is ABSENT:
        return f"expected the value of a {operation.f}, got nothing"
    if operation.f in returns and operation.outcome is Outcome.OK and operation.result is ABSENT:
        return f"expected the value that a {operation.f} returned, got nothing"
    return None

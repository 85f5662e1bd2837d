"""What an object is expected to do, one operation after another: the sequential specification of each.

A model says which state follows an operation, and whether its result is possible there (Herlihy and Wing,
"Linearizability: a correctness condition for concurrent objects", 1990). The three here are for one object
each: by locality a history is linearizable exactly when each object's part of it is, so operations are
checked key by key. An own model is any object that fulfils `Model`; operations without a key are one object.
"""

from collections.abc import Hashable, Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import ClassVar, Protocol

from cutheal.harness.checkers.operation import ABSENT, Operation, Outcome, Value

State = Hashable


class Model(Protocol):
    """One object's behaviour."""

    @property
    def begin(self) -> State:
        """How the object is before any operation."""

    def step(self, state: State, operation: Operation) -> tuple[bool, State]:
        """Return whether the operation may happen in this state with its result, and the state after it.

        The result of an `info` operation is not known: any is possible.
        """

    def is_read(self, operation: Operation) -> bool:
        """Tell whether it never changes the state, whatever that is; False is always right, and slower."""

    def objection(self, operation: Operation) -> str:
        """Return why the object has no such operation; "" where it has."""


@dataclass(frozen=True, slots=True)
class _OneValue:
    """An object with one value: an operation returns it, others change it."""

    begin: State = None

    what: ClassVar[str]
    takes: ClassVar[tuple[str, ...]]
    """Operations that need a value."""
    returns: ClassVar[str] = "read"
    other: ClassVar[tuple[str, ...]] = ()

    def step(self, state: State, operation: Operation) -> tuple[bool, State]:
        """See `Model.step`."""
        if self.is_read(operation):
            return operation.outcome is Outcome.INFO or operation.result == state, state
        return self.changed(state, operation)

    def changed(self, _state: State, operation: Operation) -> tuple[bool, State]:
        """Return the same for an operation that changes it: a `write`, unless a model has others."""
        return True, written(operation)

    def is_read(self, operation: Operation) -> bool:
        """See `Model.is_read`."""
        return operation.f == self.returns

    def objection(self, operation: Operation) -> str:
        """See `Model.objection`."""
        names = self.takes, (self.returns,), self.other
        return cas_objection(operation) or objection_to(self.what, operation, *names)


@dataclass(frozen=True, slots=True)
class RegisterModel(_OneValue):
    """A register with compare-and-set; null until it is written.

    `read` returns the value, `write` sets it, `cas` with `[old, new]` sets it where it was old. A `cas` that
    found something else is a `fail`: it took no effect.
    """

    what = "a register"
    takes = ("write", "cas")

    def changed(self, state: State, operation: Operation) -> tuple[bool, State]:
        """See `Model.step`."""
        return operation.f != "cas" or state == cas_values(operation)[0], written(operation)


@dataclass(frozen=True, slots=True)
class MapModel(_OneValue):
    """A map with delete: `read` returns the value of a key or null, `write` sets it, `delete` removes it.

    To delete what is not there changes nothing and is no error.
    """

    what = "a map"
    takes = ("write",)
    other = ("delete",)

    def objection(self, operation: Operation) -> str:
        """See `Model.objection`; each of its operations needs a key."""
        if operation.key is ABSENT and operation.f in (self.returns, *self.takes, *self.other):
            return f"expected the key of a {operation.f}, got nothing"
        return _OneValue.objection(self, operation)  # a dataclass with slots has no super()


@dataclass(frozen=True, slots=True)
class QueueModel:
    """A first-in-first-out queue: `enqueue` a value, `dequeue` returns the oldest, or null when it is empty.

    It stands as the example of an own model: a state, what follows, and what it has no operation for.
    """

    begin: State = ()

    def step(self, state: State, operation: Operation) -> tuple[bool, State]:
        """See `Model.step`."""
        assert isinstance(state, tuple), "begin is one"
        if operation.f == "enqueue":
            return True, (*state, operation.value)
        oldest = state[0] if state else None
        return operation.outcome is Outcome.INFO or operation.result == oldest, state[1:]

    def is_read(self, operation: Operation) -> bool:  # noqa: ARG002 - both change the state
        """See `Model.is_read`."""
        return False

    def objection(self, operation: Operation) -> str:
        """See `Model.objection`."""
        return objection_to("a queue", operation, ("enqueue",), ("dequeue",))


@dataclass(frozen=True, slots=True)
class TextModel(_OneValue):
    """A text under each key: `get` returns it, `put` sets it, `append` adds to its end; "" until it is put.

    Porcupine and the courses on distributed systems that use it test key-value stores of this kind.
    """

    begin: State = ""

    what = "a text"
    takes = ("put", "append")
    returns = "get"

    def changed(self, state: State, operation: Operation) -> tuple[bool, State]:
        """See `Model.step`."""
        return True, operation.value if operation.f == "put" else f"{state}{operation.value}"

    def may_follow(self, state: State, read: Operation, between: Iterable[Operation]) -> bool:
        """Tell whether a read may fit after some operations between; True is always right, and slower.

        A model need not have this. A text only grows, from what it is or from what somebody puts.
        """
        text = str(read.result)
        return text.startswith(str(state)) or any(
            one.f == "put" and text.startswith(str(one.value)) for one in between
        )


MODELS: Mapping[str, Model] = {
    "register": RegisterModel(),
    "map": MapModel(),
    "queue": QueueModel(),
    "text": TextModel(),
}
"""By the names that `cutheal check --model` knows."""


def cas_objection(operation: Operation) -> str:
    """Return why a compare-and-set is none; "" where it is, or the operation is another."""
    if operation.f != "cas" or (isinstance(operation.value, tuple) and len(operation.value) == 2):
        return ""
    return f"expected the value [old, new] of a cas, got {operation.value!r}"


def cas_values(operation: Operation) -> tuple[Value, Value]:
    """Return what a compare-and-set expects and what it sets; `cas_objection` has refused any other value."""
    assert isinstance(operation.value, tuple), f"{operation.value!r} is no [old, new]"
    old, new = operation.value
    return old, new


def written(operation: Operation) -> Value:
    """Return what an object holds after a `write`, `cas` or `delete`."""
    if operation.f == "cas":
        return cas_values(operation)[1]
    return None if operation.f == "delete" else operation.value


def objection_to(
    what: str, operation: Operation, takes: Sequence[str], returns: Sequence[str], other: Sequence[str] = ()
) -> str:
    """Return why an object has no such operation: it is another one, or lacks what the model judges."""
    known = (*returns, *takes, *other)
    if operation.f not in known:
        return f"expected an operation of {what} ({', '.join(known)}), got {operation.f!r}"
    if operation.f in takes and operation.value is ABSENT:
        return f"expected the value of a {operation.f}, got nothing"
    if operation.f in returns and operation.outcome is Outcome.OK and operation.result is ABSENT:
        return f"expected the value that a {operation.f} returned, got nothing"
    return ""

"""The operations that checkers work on, and the hashable form of their JSON values.

`invoked` and `returned` are positions in the real-time order of all events. An operation that never returned,
or whose outcome is indeterminate, has no `returned`.
"""

from collections.abc import Hashable, Iterable, Iterator, Mapping
from dataclasses import dataclass
from enum import Enum, StrEnum
from math import inf
from operator import itemgetter

from cutheal.outcomes.errors import CuthealError

Value = Hashable
"""A JSON value in a form that can be compared and hashed. `frozen` makes one."""


class BadOperation(CuthealError, ValueError):
    """A history contains an operation that the model or checker does not support.

    Example:
        try:
            check_linearizable(operations, MODELS["map"])
        except BadOperation as error:
            pytest.skip(str(error))
    """


class Outcome(StrEnum):
    """How an operation ended. These are Jepsen's completion types.

    Example:
        indeterminate = history.count(Outcome.INFO)
    """

    OK = "ok"
    """The operation took effect, and its result is known."""
    FAIL = "fail"
    """The operation did not take effect, and never will."""
    INFO = "info"
    """Indeterminate: the operation may take effect at any time after its invocation, or never."""


class _Literal(Enum):
    """A value that equals only itself and is printed as its JSON literal."""

    def __str__(self) -> str:
        return str(self.value)


class Truth(_Literal):
    """A JSON boolean. Python's `bool` does not work here, because it compares equal to 1 and 0."""

    TRUE = "true"
    FALSE = "false"


class NotANumber(_Literal):
    """NaN. Python's `nan` does not work here, because it is not equal to itself."""

    NAN = "NaN"


class JsonObject(frozenset[tuple[str, Value]]):
    """A JSON object, as a set of (name, value) pairs that iterate by name. It never equals a list."""

    __slots__ = ()

    def __iter__(self) -> Iterator[tuple[str, Value]]:
        return iter(sorted(super().__iter__(), key=itemgetter(0)))

    def __getitem__(self, index: int) -> tuple[str, Value]:
        return tuple(self)[index]


class Absent(_Literal):
    """A field that is missing from a history, as opposed to one that is null."""

    ABSENT = "nothing"


ABSENT = Absent.ABSENT

FINAL_READ_PREFIX = "last-"
"""The prefix of the processes that perform the final reads, which are cutheal's own."""

SCRIPTED_PREFIX = "@"
"""The prefix of the processes of a replication check, such as `@s1`. They often send nothing."""

MAX_VALUE_DEPTH = 300
"""How deeply lists and objects may be nested in a value. Much more would overflow Python's stack."""

_PLAIN_TYPES = frozenset({str, int, type(None)})


@dataclass(frozen=True, slots=True, kw_only=True)
class Operation:
    """One operation of a client, from its invocation to its completion.

    Example:
        Operation(process="3", f="write", key="k1", value=5, invoked=0, returned=2)

    Args:
        process: The client. A process runs one operation at a time.
        f: The function, such as "read" or "write".
        key: The object that the operation applies to.
        value: The argument.
        result: The return value, if the outcome is `ok`.
        outcome: Whether the operation took effect.
        invoked: The position of the invocation in the order of all events.
        returned: The position of the completion. It is None unless the outcome is `ok`.
    """

    process: str
    f: str
    key: Value = None
    value: Value = None
    result: Value = None
    outcome: Outcome = Outcome.OK
    invoked: int
    returned: int | None = None
    invoked_ns: int = 0
    """The CLOCK_MONOTONIC time of the invocation."""
    returned_ns: int | None = None
    """The CLOCK_MONOTONIC time of the completion, whatever its outcome. None if there was none."""
    node: str = ""
    """The node that received the request. Empty if the history does not say."""
    error: str = ""
    """Why the operation failed or is indeterminate."""
    served_by: str = ""
    """The node to which the client library took the request, if that is not `node`."""
    may_be_lost: bool = False
    """Whether it is a write that some replica lacked, and another fault or another leader has followed."""

    @property
    def serving_node(self) -> str:
        """The node that messages name for the operation: `served_by`, or else `node`.

        Example:
            print(f"acknowledged by {write.serving_node}")
        """
        return self.served_by or self.node

    def ended_before(self, other: Operation) -> bool:
        """Return whether this operation took effect before the other one was invoked.

        Example:
            is_stale = write.ended_before(read) and read.result is None
        """
        return self.returned is not None and self.returned < other.invoked


def of_clients(operations: Iterable[Operation]) -> list[Operation]:
    """Return the operations without the final reads, which say nothing about what the clients saw."""
    return [operation for operation in operations if not operation.process.startswith(FINAL_READ_PREFIX)]


def end_of(operation: Operation) -> float:
    """Return the position of an operation's completion, or infinity if it is indeterminate."""
    return inf if operation.returned is None else operation.returned


def frozen(value: object, depth_left: int = MAX_VALUE_DEPTH) -> Value:
    """Make a JSON value hashable: lists become tuples, and objects become `JsonObject`.

    Raises:
        BadOperation: The value is nested too deeply.
    """
    if type(value) in _PLAIN_TYPES:
        return value
    if type(value) is list and depth_left:  # The tests below take several times as long.
        return tuple([frozen(element, depth_left - 1) for element in value])
    if isinstance(value, bool):
        return Truth.TRUE if value else Truth.FALSE
    if not isinstance(value, Mapping | list | tuple):
        assert isinstance(value, Hashable), f"{value!r} is not a JSON value"
        return NotANumber.NAN if value != value else value  # noqa: PLR0124 - only NaN differs from itself
    if not depth_left:
        raise BadOperation(f"a value is nested deeper than the limit of {MAX_VALUE_DEPTH} levels")
    if isinstance(value, Mapping):
        return JsonObject((str(name), frozen(member, depth_left - 1)) for name, member in value.items())
    return tuple(frozen(element, depth_left - 1) for element in value)

"""The arguments of a drill. A wrong one gets one line, before any fault."""

from collections.abc import Callable, Collection
from dataclasses import dataclass
from math import inf

from cutheal.execution.signatures import signature_of
from cutheal.harness.cluster.drills.results import DRILLS
from cutheal.harness.cluster.nodes.node import Node

__tracebackhide__ = True  # errors point at the test's own line; --full-trace shows these frames too

CALL = "cluster.drill()"

CALLERS_MAX = 100
NODE_EVENTS = ("kill", "rolling_restart")
ALLOWABLE = ("lost", "duplicate")


@dataclass(frozen=True)
class DrillPlan:
    """`Cluster.drill` documents the fields. Raises TypeError or ValueError."""

    event: str
    operation: Callable[..., object]
    done: Callable[[], object] | None
    allow: str | Collection[str]
    node: Node | str | None
    for_s: float | None
    within_real_s: float
    callers: int
    key: str | None

    def __post_init__(self) -> None:
        _check_functions(self.operation, self.done)
        _check_seconds("within_real_s", self.within_real_s)
        if self.for_s is not None:
            _check_seconds("for_s", self.for_s)
        if problem := self._wrong_value() or self._misfit():
            raise ValueError(f"{CALL}: {problem}")

    @property
    def allowed(self) -> Collection[str]:
        """The kinds of wrong work that do not fail the drill."""
        return [self.allow] if isinstance(self.allow, str) else self.allow or ()

    def _wrong_value(self) -> str | None:
        allowed: object = self.allowed
        if self.event not in DRILLS:
            return f"expected one of the events {', '.join(DRILLS)}, got {self.event!r}"
        if type(self.callers) is not int or not 1 <= self.callers <= CALLERS_MAX:
            return f"callers: expected an integer from 1 to {CALLERS_MAX}, got {self.callers!r}"
        if not isinstance(allowed, Collection) or any(kind not in ALLOWABLE for kind in allowed):
            return f'allow: expected "lost", "duplicate" or a list of both, got {self.allow!r}'
        return None

    def _misfit(self) -> str | None:
        if self.allowed and self.done is None:
            return "allow= has no effect unless the drill counts the finished work; pass done= too"
        if self.node is not None and self.event not in NODE_EVENTS:
            return (
                'with node=, expected the event "kill" (a crash) or "rolling_restart" (a deployment), '
                f"got {self.event!r}"
            )
        if self.for_s is not None and self.event != "outage":
            return f'for_s= is the length of an "outage"; leave it out for {self.event!r}'
        if self.node is not None and self.key is not None:
            return "key= selects a server, and node= selects a node of the application; pass only one of them"
        return None


def _check_functions(operation: object, done: object) -> None:
    if not callable(operation):
        raise TypeError(
            f"{CALL}: expected a function, such as lambda: client.incr('visits'), got {operation!r}"
        )
    if done is None:
        return
    if not callable(done) or not _accepts(done):
        raise TypeError(
            f"{CALL}: done: expected a function without parameters, such as lambda: sent, got {done!r}"
        )
    if not _accepts(operation, 1):
        raise TypeError(
            f"{CALL}: with done=, the operation must take a number, as in lambda number: submit(number)"
        )


def _accepts(function: Callable[..., object], *arguments: object) -> bool:
    try:
        signature = signature_of(function, follow_wrapped=False)
    except TypeError, ValueError:  # Some functions in C have none, and their first call decides.
        return True
    try:
        signature.bind(*arguments)
    except TypeError:
        return False
    return True


def _check_seconds(name: str, value: object) -> None:
    if not isinstance(value, int | float) or not 0 < value < inf:
        raise ValueError(f"{CALL}: {name}: expected a number of seconds above 0, got {value!r}")

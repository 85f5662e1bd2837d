"""Polls a test's callback until its result is the expected one. `Cluster` and `ServerLink` both use this."""

from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from typing import Generic, TypeAlias, TypeVar

from msgspec import Struct

from cutheal.coroutines import CoroutineTimeout, WrongLoop, resolve_in_test_loop
from cutheal.excerpt import excerpt

__tracebackhide__ = True  # errors point at the test's own line; --full-trace shows these frames too

T = TypeVar("T")

Observe: TypeAlias = Callable[[], Awaitable[T] | T]
"""A function or coroutine function that returns the current state of something."""

Expected: TypeAlias = T | Callable[[T], object]
"""A value, or a predicate, which may be a coroutine function."""

_ARGUMENT_CHARS_MAX = 80
"""How much of an invalid argument its error message shows."""


class NoAnswer(Struct, frozen=True):
    """The result of a poll in which the server did not respond, or responded with an error."""

    reason: str


@dataclass(eq=False)
class Observation(Generic[T]):
    """One call of `wait_until`.

    Args:
        callback: The test's function, which is called at each poll.
        expected: The value or predicate that ends the wait.
        tolerated: The exceptions of the callback after which the wait continues.
        within_real_s: The timeout for each call of a coroutine function.
        async_alternative: The call to recommend if this one would block the test's event loop.
    """

    callback: Observe[T]
    expected: Expected[T]
    tolerated: tuple[type[Exception], ...]
    within_real_s: float
    async_alternative: str

    def __post_init__(self) -> None:
        if not callable(self.callback):
            raise TypeError(
                f"expected a function that is called until it returns what is expected, such as lambda: ..., "
                f"got {excerpt(repr(self.callback), _ARGUMENT_CHARS_MAX)}"
            )
        self.tolerated = (CoroutineTimeout, *self.tolerated)

    def awaited(self, wait: Callable[..., T | NoAnswer], timeout: float) -> T:
        """Poll with `wait`, whose first arguments are those of `wait_for`, and return the accepted result."""
        goal = "the predicate holds" if callable(self.expected) else repr(self.expected)
        result = wait(f"wait_until {goal}", self._poll, self._is_expected, timeout)
        assert not isinstance(result, NoAnswer), "_is_expected rejects these"
        return result

    def _poll(self) -> T | NoAnswer:
        try:
            return resolve_in_test_loop(self.callback(), self.async_alternative, self.within_real_s)
        except WrongLoop:
            raise
        except self.tolerated as error:
            return NoAnswer(str(error) or type(error).__name__)

    def _is_expected(self, result: T | NoAnswer) -> bool:
        if isinstance(result, NoAnswer):
            return False
        if not callable(self.expected):
            return result == self.expected
        return bool(resolve_in_test_loop(self.expected(result), self.async_alternative, self.within_real_s))

"""Polls a test's callback until its result is the expected one. `Cluster` and `ServerLink` both use this."""

from collections.abc import Awaitable, Callable
from dataclasses import dataclass

from msgspec import Struct

from cutheal.execution.clock import monotonic
from cutheal.execution.coroutines import CoroutineTimeout, WrongLoop, resolve_in_test_loop
from cutheal.harness.machine.waits.interruption import RETRY_REAL_S
from cutheal.harness.machine.waits.waiting import WithDifferences
from cutheal.harness.machine.waits.watchdog import OVERRUN_REAL_S
from cutheal.output.differences import differences_if_long
from cutheal.output.excerpt import LINE_CHARS_MAX, excerpt
from cutheal.output.stacks import describe_blocked

__tracebackhide__ = True  # errors point at the test's own line; --full-trace shows these frames too


type Observe[T] = Callable[[], Awaitable[T] | T]
"""A function or coroutine function that returns the current state of something."""

type Expected[T] = T | Callable[[T], object]
"""A value, or a predicate, which may be a coroutine function."""

_ARGUMENT_CHARS_MAX = 80
"""How much of an invalid argument its error message shows."""


class NoAnswer(Struct, frozen=True):
    """The result of a poll in which the server did not respond, or responded with an error."""

    reason: str

    def __repr__(self) -> str:
        first_line, *stack = self.reason.split("\n")
        return "\n".join([f"NoAnswer(reason={first_line!r})", *stack])


@dataclass(eq=False)
class Polling[T]:
    """One call of `wait_until`.

    Args:
        callback: The test's function, which is called at each poll.
        expected: The value or predicate that ends the wait.
        is_tolerated: Returns whether the wait continues after an exception of the callback.
        within_real_s: The timeout of the wait, after which a coroutine is canceled.
        async_alternative: The call to recommend if this one would block the test's event loop.
    """

    callback: Observe[T]
    expected: Expected[T]
    is_tolerated: Callable[[Exception], bool]
    within_real_s: float
    async_alternative: str

    def __post_init__(self) -> None:
        if not callable(self.callback):
            raise TypeError(
                f"expected a function to call repeatedly, such as lambda: ..., "
                f"got {excerpt(repr(self.callback), _ARGUMENT_CHARS_MAX)}"
            )
        self._deadline = monotonic() + self.within_real_s

    def awaited(self, wait: Callable[..., T | NoAnswer], timeout: float) -> T:
        """Poll with `wait`, whose first arguments are those of `wait_for`, and return the accepted result."""
        if callable(self.expected):
            goal = "the predicate of wait_until() to hold"
        else:
            goal = f"the function of wait_until() to return {excerpt(repr(self.expected), LINE_CHARS_MAX)}"
        result = wait(goal, self._poll, self._is_expected, timeout, describe=self._describe)
        assert not isinstance(result, NoAnswer), "_is_expected rejects these"
        return result

    def _describe(self, result: T | NoAnswer) -> str:
        if isinstance(result, NoAnswer) or callable(self.expected):
            return repr(result)
        if differences := differences_if_long(result, self.expected):
            return WithDifferences(excerpt(repr(result), LINE_CHARS_MAX), differences)
        return repr(result)

    def _poll(self) -> T | NoAnswer:
        try:
            return self._resolve(self.callback())
        except WrongLoop:
            raise
        except CoroutineTimeout as timeout:
            return NoAnswer(f"{timeout}, {describe_blocked(timeout.stack)}")
        except Exception as error:
            if not self.is_tolerated(error):
                raise
            return NoAnswer(str(error) or type(error).__name__)

    def _is_expected(self, result: T | NoAnswer) -> bool:
        if isinstance(result, NoAnswer):
            return False
        if not callable(self.expected):
            return result == self.expected
        return bool(self._resolve(self.expected(result)))

    def _resolve[R](self, result: Awaitable[R] | R) -> R:
        """Cancel a coroutine just before the watchdog would interrupt this thread, whose stack shows less."""
        left_real_s = max(0.0, self._deadline - monotonic()) + OVERRUN_REAL_S - RETRY_REAL_S
        return resolve_in_test_loop(result, self.async_alternative, min(left_real_s, self.within_real_s))

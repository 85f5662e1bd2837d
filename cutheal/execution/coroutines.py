"""Lets synchronous code call the user's callbacks, whether or not they are coroutine functions.

Code that calls a callback passes its result through `resolve_awaitable`, as in
`resolve_awaitable(check(api))`. If the result is awaitable, it is run to completion.

Awaitables run in one shared event loop in a background thread. An asyncio client can use its connections
only in the loop that opened them, whichever thread calls it. The caller's own loop cannot be used, because it
is blocked until the call returns.

asyncio is imported only where it is needed, because the import takes 30 ms.
"""

import os
import threading
from collections.abc import AsyncGenerator, Awaitable, Callable
from concurrent.futures import CancelledError, Future
from contextlib import AbstractContextManager, suppress
from contextvars import ContextVar
from dataclasses import dataclass
from functools import cache
from queue import Empty, SimpleQueue
from traceback import StackSummary
from types import TracebackType
from typing import TYPE_CHECKING, Any, Self, cast

from cutheal.outcomes.errors import CuthealError
from cutheal.output.stacks import stack_of_coroutine

if TYPE_CHECKING:
    from asyncio import AbstractEventLoop

__tracebackhide__ = True  # errors point at the test's own line; --full-trace shows these frames too


_Outcome = tuple[object, BaseException | None]
"""The value that a call returned, or the exception that it raised."""

_LOOP_START_LOCK = threading.Lock()


class CoroutineTimeout(CuthealError, TimeoutError):
    """A coroutine exceeded its timeout and was canceled."""

    stack = StackSummary()
    """The frames in which it was waiting."""


class WrongLoop(CuthealError, TypeError):
    """A coroutine would have to run in an event loop that is blocked. The message names an alternative."""


def resolve_awaitable[T](
    result: Awaitable[T] | T, *, within_real_s: float | None = None, loop: AbstractEventLoop | None = None
) -> T:
    """Return a callback's result, after running it to completion if it is awaitable.

    Exceptions that the awaitable raises propagate to the caller.

    Raises:
        TypeError: The result is an asynchronous generator, whose body would never run.
        CoroutineTimeout: The awaitable did not finish in time.
        WrongLoop: The caller is itself running in the loop that would have to run the awaitable.
    """
    if isinstance(result, AsyncGenerator):
        raise TypeError(f"expected a function that returns its result, got one that yields: {result!r}")
    if not isinstance(result, Awaitable):
        return result
    return _run_in_loop(result, within_real_s, loop or _background_loop())


class ThreadedAsyncContext(AbstractContextManager[Any]):
    """A base class that adds `async with` to a context manager that is slow to enter and exit.

    Both steps run in a thread, so that the test's event loop keeps running.
    """

    async def __aenter__(self) -> Self:
        from asyncio import to_thread  # noqa: PLC0415

        return cast("Self", await to_thread(self.__enter__))

    async def __aexit__(
        self, kind: type[BaseException] | None, raised: BaseException | None, trace: TracebackType | None
    ) -> None:
        from asyncio import to_thread  # noqa: PLC0415

        await to_thread(self.__exit__, kind, raised, trace)


@dataclass(frozen=True, slots=True)
class SyncWrapper:
    """A synchronous wrapper around a function that may be a coroutine function.

    `SyncWrapper(ping)(address)` is the same as `resolve_awaitable(ping(address))`. Unlike closures, two
    wrappers around the same function are equal.
    """

    function: Callable[..., Any]

    def __call__(self, *arguments: object) -> Any:
        """Call the function, and wait for its result."""
        return resolve_awaitable(self.function(*arguments))


@dataclass(slots=True)
class _TestLoop:
    """The event loop of an asynchronous test, on whose behalf a worker thread is waiting."""

    loop: AbstractEventLoop
    is_abandoned: bool = False
    """Whether the test has stopped waiting, as when it is canceled. The thread then ends at its next poll."""


_TEST_LOOP: ContextVar[_TestLoop | None] = ContextVar("_TEST_LOOP", default=None)


def resolve_in_test_loop[T](result: Awaitable[T] | T, instead: str, within_real_s: float | None) -> T:
    """Like `resolve_awaitable`, for a callback that may use objects that belong to the test's own event loop.

    Args:
        result: What the callback returned.
        instead: The asynchronous call that the error message recommends.
        within_real_s: The timeout for an awaitable.

    Raises:
        WrongLoop: The result is awaitable, and this call is blocking the test's loop.
    """
    test_loop = _TEST_LOOP.get()
    if test_loop is not None:
        import asyncio  # noqa: PLC0415

        if test_loop.is_abandoned:
            _discard(result)
            raise asyncio.CancelledError
        return resolve_awaitable(result, within_real_s=within_real_s, loop=test_loop.loop)
    if isinstance(result, Awaitable) and running_loop() is not None:
        _discard(result)
        raise WrongLoop(f"this call blocks the event loop that its coroutine function needs; use `{instead}`")
    return resolve_awaitable(result, within_real_s=within_real_s)


async def wait_in_thread[T](wait: Callable[[], T]) -> T:
    """Run a blocking wait in a thread, so that the caller's event loop keeps running.

    Awaitables that the wait passes to `resolve_in_test_loop` run in the caller's loop.
    """
    import asyncio  # noqa: PLC0415

    loop = running_loop()
    if loop is None:
        raise WrongLoop(
            "expected a test that runs in an asyncio event loop; others, such as trio, cannot work"
        )
    test_loop = _TestLoop(loop)

    def run() -> _Outcome:
        _TEST_LOOP.set(
            test_loop
        )  # This affects only this call, because the thread has a copy of the context.
        try:
            return wait(), None
        except BaseException as error:  # noqa: BLE001 - raised below, without the thread pool's frames
            return None, error

    try:
        value, error = await asyncio.to_thread(run)
    finally:
        test_loop.is_abandoned = True
    return cast("T", _unwrap(value, error))


def _run_in_loop[T](awaitable: Awaitable[T], within_real_s: float | None, loop: AbstractEventLoop) -> T:
    import asyncio  # noqa: PLC0415

    if loop is running_loop():
        _discard(awaitable)
        raise WrongLoop(
            "a coroutine made a call that blocks the loop it needs; use `await asyncio.to_thread(...)`"
        )

    async def run() -> _Outcome:
        try:
            return await awaitable, None
        except asyncio.CancelledError:
            raise
        except BaseException as error:  # noqa: BLE001 - raised to the caller; some would stop the loop
            return None, error

    # When a signal interrupts the wait on a SimpleQueue, the handler's exception propagates unchanged.
    finished: SimpleQueue[Future[_Outcome]] = SimpleQueue()
    future = asyncio.run_coroutine_threadsafe(run(), loop)
    future.add_done_callback(finished.put)
    try:
        value, error = finished.get(timeout=within_real_s).result()
    except Empty:
        raise _timeout_of(awaitable, within_real_s) from None
    except CancelledError:  # The loop has shut down, perhaps before the coroutine started.
        _discard(awaitable)
        raise
    finally:
        future.cancel()  # This has no effect if it has finished.
        del future, finished
    return cast("T", _unwrap(value, error))


def _timeout_of(awaitable: object, within_real_s: float | None) -> CoroutineTimeout:
    timeout = CoroutineTimeout(f"no response within {within_real_s:.3g} s")
    timeout.stack = stack_of_coroutine(awaitable)
    return timeout


def _unwrap(value: object, error: BaseException | None) -> object:
    """Return the value or raise the error, without a reference cycle between the error and this frame."""
    try:
        if error is not None:
            raise error
        return value
    finally:
        del error


def _discard(result: object) -> None:
    """Close a coroutine that will never run, so that Python does not warn that it was never awaited."""
    close = getattr(result, "close", None)
    if callable(close):
        close()


def running_loop() -> AbstractEventLoop | None:
    """Return the event loop that is running in this thread, if any."""
    import asyncio  # noqa: PLC0415

    with suppress(RuntimeError):
        return asyncio.get_running_loop()
    return None


def _background_loop() -> AbstractEventLoop:
    """Return the shared loop, which runs until the process exits. A forked child starts its own."""
    with _LOOP_START_LOCK:
        return _start_loop(os.getpid())


@cache
def _start_loop(pid: int) -> AbstractEventLoop:
    import asyncio  # noqa: PLC0415

    loop = asyncio.new_event_loop()
    threading.Thread(target=loop.run_forever, name=f"coroutines of {pid}", daemon=True).start()
    return loop

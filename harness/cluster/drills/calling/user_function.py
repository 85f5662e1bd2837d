"""Calls a function of the test, which may be asynchronous, so that another thread can end the call."""

import asyncio
import types
from collections.abc import Awaitable, Callable, Generator
from concurrent.futures import Future
from functools import partial
from traceback import StackSummary
from typing import Any

from cutheal.execution.coroutines import resolve_in_test_loop
from cutheal.harness.cluster.drills.calling.greenlets import GreenletCalls, is_patched
from cutheal.harness.machine.waits.interruption import InterruptibleCalls
from cutheal.output.stacks import stack_of_coroutine

__tracebackhide__ = True  # errors point at the test's own line; --full-trace shows these frames too


class UserFunction:
    """A function that one thread calls."""

    def __init__(self, function: Callable[..., object]) -> None:
        self._function = function
        self._calls = GreenletCalls() if is_patched() else InterruptibleCalls()
        self._steps = InterruptibleCalls()
        self._task: asyncio.Future[object] | None = None
        self._awaitable: object = None

    def call[T](self, convert: Callable[[object], T], *arguments: object) -> T:
        """Return the converted result. A lazy result does its work only then. Raises CallBlocked."""
        return self._calls.call(lambda: convert(self._result(arguments)))

    def stack(self) -> StackSummary:
        """Return where the call in progress is."""
        return self._steps.stack() or stack_of_coroutine(self._awaitable) or self._calls.stack()

    def interrupt(self) -> None:
        """Try to end the call in progress."""
        if task := self._task:
            self._steps.interrupt()
            task.get_loop().call_soon_threadsafe(task.cancel)
        else:
            self._calls.interrupt()

    def _result(self, arguments: tuple[object, ...]) -> object:
        result = self._function(*arguments)
        if isinstance(result, Awaitable):
            result = self._await(result)
        result = resolve_in_test_loop(result, "await cluster.drill(...)", None)
        return result.result() if isinstance(result, Future) else result

    async def _await(self, awaitable: Awaitable[object]) -> object:
        async def run() -> object:
            return await self._stepwise(awaitable.__await__())

        self._awaitable, self._task = awaitable, asyncio.ensure_future(run())
        try:
            return await self._task
        except asyncio.CancelledError as canceled:
            return canceled
        finally:
            self._awaitable = self._task = None

    @types.coroutine
    def _stepwise(self, steps: Generator[Any, Any, object]) -> Generator[Any, Any, object]:
        """Act as `yield from`. A step that blocks the loop cannot be canceled, so each is interruptible."""
        step: Callable[[], object] = partial(next, steps)
        while True:
            try:
                awaited = self._steps.call(step)
            except StopIteration as stop:
                return stop.value
            try:
                yield awaited
                step = partial(next, steps)
            except BaseException as thrown:  # noqa: BLE001 - it is passed on to the coroutine
                step = partial(steps.throw, thrown)

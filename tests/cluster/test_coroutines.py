"""Coroutine functions work as callbacks from any thread, whether or not an event loop is running."""

import asyncio
import functools
import threading
from collections.abc import Callable
from typing import Any

import pytest

from cutheal.execution.coroutines import (
    CoroutineTimeout,
    SyncWrapper,
    WrongLoop,
    resolve_awaitable,
    resolve_in_test_loop,
    wait_in_thread,
)
from cutheal.harness.machine.waits.waiting import wait_for


async def echo(word: str = "hello") -> str:
    """Yield to the event loop once before returning, as a client would."""
    await asyncio.sleep(0)
    return word


class Client:
    """A callable object whose `__call__` is a coroutine function."""

    async def __call__(self) -> str:
        return await echo()


@pytest.mark.parametrize(
    "function",
    [echo, functools.partial(echo, "hello"), Client(), lambda: "hello"],
    ids=["function", "partial", "object", "no coroutine"],
)
def test_every_kind_of_callable_returns_its_result(function: Callable[[], Any]) -> None:
    assert resolve_awaitable(function()) == "hello"
    assert SyncWrapper(function)() == "hello"


def test_all_threads_share_a_loop() -> None:
    """An asyncio client's connections belong to one loop, but any thread may query a node."""
    loops = [resolve_awaitable(current_loop())]
    thread = threading.Thread(target=lambda: loops.append(resolve_awaitable(current_loop())))
    thread.start()
    thread.join()
    assert loops[0] is loops[1]


async def current_loop() -> asyncio.AbstractEventLoop:
    return asyncio.get_running_loop()


@pytest.mark.parametrize("error", [ValueError("no price"), KeyboardInterrupt()], ids=repr)
def test_exception_propagates_and_the_loop_survives(error: BaseException) -> None:
    async def fails() -> None:
        raise error

    with pytest.raises(type(error)) as raised:
        resolve_awaitable(fails())
    assert raised.value is error
    assert resolve_awaitable(echo()) == "hello"


def test_async_generator_is_rejected() -> None:
    """Nothing would iterate over it, so its body would never run."""

    async def yields() -> Any:
        yield "hello"

    with pytest.raises(TypeError, match="yields"):
        resolve_awaitable(yields())


def test_coroutine_is_canceled_at_its_timeout() -> None:
    """A cut link is silent, and asyncio's connections have no timeout by default."""
    ended = threading.Event()

    async def hangs() -> None:
        try:
            await asyncio.Event().wait()
        finally:
            ended.set()

    with pytest.raises(CoroutineTimeout):
        resolve_awaitable(hangs(), within_real_s=0.01)
    assert ended.wait(60)


def test_call_that_would_deadlock_its_loop_raises() -> None:
    """A coroutine that does not need the test's loop still runs, in the background loop."""

    async def in_a_test() -> str:
        with pytest.raises(WrongLoop, match="await it"):
            resolve_in_test_loop(echo(), "await it", 1)
        return resolve_awaitable(echo())

    assert asyncio.run(in_a_test()) == "hello"
    with pytest.raises(WrongLoop):
        resolve_awaitable(block_the_background_loop())


async def block_the_background_loop() -> None:
    resolve_awaitable(echo())


def test_wait_in_a_thread_runs_coroutines_in_the_loop_of_the_test() -> None:
    async def in_a_test() -> str:
        opened = asyncio.Event()
        opening = asyncio.create_task(open_soon(opened))

        async def is_open() -> str:
            await opened.wait()
            return "open"

        seen = await wait_in_thread(lambda: resolve_in_test_loop(is_open(), "", 60))
        await opening
        return seen

    assert asyncio.run(in_a_test()) == "open"


async def open_soon(opened: asyncio.Event) -> None:
    await asyncio.sleep(0)
    opened.set()


def test_wait_ends_when_its_test_is_canceled() -> None:
    """Otherwise its thread would keep polling until its own deadline, and delay the loop's shutdown."""

    async def observe() -> int:
        has_begun.set()
        return 0

    def wait() -> int:
        return wait_for("an hour", lambda: resolve_in_test_loop(observe(), "", 60), lambda _: False, 3600)

    async def in_a_test() -> None:
        waiting = asyncio.create_task(wait_in_thread(wait))
        await has_begun.wait()
        waiting.cancel()
        with pytest.raises(asyncio.CancelledError):
            await waiting

    has_begun = asyncio.Event()
    asyncio.run(in_a_test())  # returns when the thread has ended

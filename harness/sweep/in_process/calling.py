"""Lets one coroutine serve synchronous and asynchronous clients, and puts hooks on their classes."""

import asyncio
import functools
import inspect
import sys
from collections.abc import Awaitable, Callable, Coroutine
from concurrent.futures import ThreadPoolExecutor
from contextvars import ContextVar, copy_context
from types import ModuleType
from typing import Any

from cutheal.outcomes.errors import CuthealError

__tracebackhide__ = True

Method = Callable[..., Any]
Perform = Callable[[], Awaitable[Any]]
"""Makes the call that a hook has intercepted."""

_IS_BLOCKING: ContextVar[bool] = ContextVar("cutheal_is_blocking", default=False)

_MISSING_HOOKS: dict[tuple[ModuleType, str], None] = {}


class LoopUnavailable(CuthealError):
    """A connection's event loop is closed, or is blocked by the caller."""


def run_blocking[T](coroutine: Coroutine[Any, Any, T]) -> T:
    """Run a coroutine that makes only synchronous calls, in this thread and without an event loop."""
    token = _IS_BLOCKING.set(True)
    try:
        coroutine.send(None)
    except StopIteration as stop:
        result: T = stop.value
        return result
    finally:
        _IS_BLOCKING.reset(token)
    coroutine.close()
    raise LoopUnavailable


def as_awaitable[T](function: Callable[..., T], /, *args: Any, **kwargs: Any) -> Callable[[], Awaitable[T]]:
    """Return a synchronous call in the form of `Perform`."""

    async def perform() -> T:
        token = _IS_BLOCKING.set(False)  # The call may run an event loop of its own.
        try:
            return function(*args, **kwargs)
        finally:
            _IS_BLOCKING.reset(token)

    return perform


async def run_in_loop[T](
    loop: asyncio.AbstractEventLoop | None, start: Callable[[], Coroutine[Any, Any, T]]
) -> T:
    """Run a coroutine in the loop to which its connection belongs, or in any loop if that is None.

    Raises:
        LoopUnavailable: That is not possible now.

    """
    current_loop = asyncio._get_running_loop()  # noqa: SLF001 - the public function raises without a loop
    if current_loop is not None and loop in (None, current_loop) and not _IS_BLOCKING.get():
        return await start()
    if loop is None:
        return run_in_thread(start)
    if current_loop is not loop and loop.is_running():
        return asyncio.run_coroutine_threadsafe(start(), loop).result()
    if current_loop is not None or loop.is_closed():
        raise LoopUnavailable
    return loop.run_until_complete(start())


def run_in_thread[T](start: Callable[[], Coroutine[Any, Any, T]]) -> T:
    """Run a coroutine in a new loop in another thread, because the caller may be blocking the project's."""
    with ThreadPoolExecutor(1) as thread:
        return thread.submit(copy_context().run, asyncio.run, start()).result()


def hook(owner: object, name: str, wrap: Callable[[Method], Method], *, is_optional: bool = False) -> None:
    """Replace a function of a class or a module. An optional one is missing in some supported versions."""
    original = getattr(owner, name, None)
    if inspect.isfunction(original) or inspect.isbuiltin(original):
        setattr(owner, name, functools.wraps(original)(wrap(original)))
    elif not is_optional and isinstance(owner, type | ModuleType):
        module = owner.__module__ if isinstance(owner, type) else owner.__name__
        note_missing_hook(module, f"{owner.__name__}.{name}")


def note_missing_hook(module: str, lacking: str) -> None:
    """Note that an installed library is not as cutheal expects. A project's own module may have any name."""
    package = sys.modules.get(module.partition(".")[0])
    if package is not None and "-packages/" in str(vars(package).get("__file__")):
        _MISSING_HOOKS[package, lacking] = None


def missing_hooks() -> tuple[str, ...]:
    """Return a sentence for each hook that could not attach. A package has its version only once imported."""
    return tuple(
        f"{package.__name__} {vars(package).get('__version__', '')}".strip() + f" has no {lacking}"
        for package, lacking in _MISSING_HOOKS
    )


def after_init(owner: type, callback: Callable[[Any], None]) -> None:
    """Pass each new instance of a class to a function."""

    def wrap(original: Method) -> Method:
        def initialize(instance: object, /, *args: Any, **kwargs: Any) -> None:
            original(instance, *args, **kwargs)
            callback(instance)

        return initialize

    hook(owner, "__init__", wrap)

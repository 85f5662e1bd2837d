"""Keeps a drill from hanging under gevent's monkey patching, which turns its threads into greenlets."""

import sys
import threading
from collections.abc import Callable
from traceback import StackSummary, extract_stack
from typing import Any

from cutheal.harness.machine.waits.interruption import CallBlocked, shut_down_awaited_connections

BLOCKED_REAL_S = 10

BLOCKED = (
    f"a C library has blocked all greenlets for {BLOCKED_REAL_S} s, so the drill cannot continue; make the "
    "library cooperate with gevent, as psycogreen does for psycopg2, or run the application as a node"
)


def is_patched() -> bool:
    """Return whether threads are greenlets."""
    monkey = sys.modules.get("gevent.monkey")
    return monkey is not None and bool(monkey.is_module_patched("threading"))


class GreenletCalls:
    """Acts as `InterruptibleCalls`, for a call that waits in gevent."""

    def __init__(self) -> None:
        self._gevent = sys.modules["gevent"]
        self._caller: Any = None

    def call[T](self, function: Callable[[], T]) -> T:
        """Return the result of a function. Raises CallBlocked if it was interrupted."""
        self._caller = self._gevent.getcurrent()
        try:
            return function()
        except self._gevent.GreenletExit:
            raise CallBlocked(StackSummary()) from None
        finally:
            self._caller = None

    def stack(self) -> StackSummary:
        """Return the frames of the call in progress."""
        return extract_stack(self._caller.gr_frame) if self._caller else StackSummary()

    def interrupt(self) -> None:
        """Interrupt the call in progress. Only the hub may switch to another greenlet."""
        self._gevent.get_hub().loop.run_callback(lambda: self._caller and self._caller.throw())


class BlockageGuard:
    """Ends a wait in C that keeps every greenlet from running. Without gevent, it does nothing."""

    def __init__(self) -> None:
        self.has_intervened = False
        self._silent_real_s = 0
        self._is_over = False

    def __enter__(self) -> None:
        if is_patched():
            original = sys.modules["gevent.monkey"].get_original
            arguments = (threading.get_native_id(), original("time", "sleep"))
            original("_thread", "start_new_thread")(self._watch, arguments)

    def __exit__(self, *_: object) -> None:
        self._is_over = True

    def note_progress(self) -> None:
        """Show that greenlets still take turns. Call this several times a second."""
        self._silent_real_s = 0

    def _watch(self, thread_id: int, sleep: Callable[[float], None]) -> None:
        while not self._is_over:
            self._silent_real_s += 1
            if self._silent_real_s > BLOCKED_REAL_S:
                self.has_intervened = True
                shut_down_awaited_connections(thread_id)
            sleep(1)

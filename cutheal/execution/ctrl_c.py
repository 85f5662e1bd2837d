"""Delays Ctrl-C during a short step that must not stop halfway, such as killing a node and recording that."""

import signal
import threading
from contextlib import AbstractContextManager, nullcontext
from types import FrameType

__tracebackhide__ = True  # pytest then shows the interrupt at the test's own line


class _Deferral:
    def __init__(self) -> None:
        self._previous = signal.getsignal(
            signal.SIGINT
        )  # `_defer` can run before `signal.signal` returns it.
        self._is_pending = False

    def __enter__(self) -> None:
        signal.signal(signal.SIGINT, self._defer)

    def __exit__(self, *_: object) -> None:
        signal.signal(signal.SIGINT, self._previous)
        if self._is_pending:  # It replaces an error of the block, because a terminal also interrupts tools.
            signal.raise_signal(signal.SIGINT)

    def _defer(self, number: int, _frame: FrameType | None) -> None:
        self._is_pending = True
        signal.signal(number, self._previous)


def interrupt_deferred() -> AbstractContextManager[None]:
    """Delay Ctrl-C until the block ends. A second Ctrl-C is not delayed.

    With `with interrupt_deferred(): stash[KEY] = start()`, cleanup code always finds what was started.
    """
    # Only the main thread handles signals, and a handler that C code has installed could not be restored.
    if threading.current_thread() is not threading.main_thread() or signal.getsignal(signal.SIGINT) is None:
        return nullcontext()
    return _Deferral()

"""Interrupts a wait with a signal at a chosen moment, as Ctrl-C does."""

import gc
import signal
from collections.abc import Callable, Iterator
from contextlib import contextmanager


class Interrupted(BaseException):
    """Raised by the signal handler. Like KeyboardInterrupt, it is not an `Exception`."""


@contextmanager
def alarms() -> Iterator[None]:
    """Make SIGALRM raise `Interrupted`, and disable garbage collection.

    Python would swallow the exception if the signal arrived during a finalizer.
    """
    previous_handler = signal.signal(signal.SIGALRM, _raise_interrupted)
    gc.collect()
    gc.disable()
    try:
        yield
    finally:
        gc.enable()
        signal.signal(signal.SIGALRM, previous_handler)


def call_with_alarm(after_s: float, wait: Callable[[], object]) -> None:
    signal.setitimer(signal.ITIMER_REAL, after_s)
    wait()


def _raise_interrupted(_number: int, _frame: object) -> None:
    raise Interrupted

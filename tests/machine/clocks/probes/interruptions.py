"""Checks how a blocking call responds to its timeout, to ignored signals and to handled signals."""

import errno
import signal
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager

from tests.machine.clocks.probes.kernel import Kernel

LONG_S = 100_000
"""A timeout that never expires during a test."""

Block = Callable[[float], int]
"""Makes a call that blocks for the given number of seconds, and returns its result."""


@contextmanager
def repeated_signal(number: int, interval_s: float) -> Iterator[None]:
    """Send a signal to the calling thread again and again."""
    target = threading.get_ident()
    is_over = threading.Event()

    def send() -> None:
        while not is_over.wait(interval_s):
            signal.pthread_kill(target, number)

    sender = threading.Thread(target=send)
    sender.start()
    try:
        yield
    finally:
        is_over.set()
        sender.join()


def timed_s(block: Block, timeout_s: float, expected_result: int) -> float:
    started_s = time.monotonic()
    result = block(timeout_s)
    assert result == expected_result, f"{result} instead of {expected_result}"
    return time.monotonic() - started_s


def assert_handler_interrupts(kernel: Kernel, block: Block) -> None:
    kernel.checks_stack = False
    signal.signal(signal.SIGUSR1, lambda *_: None)
    with repeated_signal(signal.SIGUSR1, kernel.timeout_s / 4):
        assert block(LONG_S) == -errno.EINTR

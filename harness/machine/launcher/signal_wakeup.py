"""Waits for signals without a race, using the self-pipe trick (`signal.set_wakeup_fd`).

These waits have no deadline. They are for the main thread of a program that runs until it is stopped.
"""

import os
import select
import signal

_INPUT_BYTES = 64 * 1024


def wait_for_signal(*input_fds: int) -> None:
    """Block the main thread until a signal handler has run, or until one of `input_fds` reaches end of file.

    An exception from the handler propagates. Data on `input_fds` is discarded.

    `signal.pause()` and `Event().wait()` can miss a signal that arrives just before they block, because
    CPython runs the handler only after the next wake-up. Here the signal itself causes that wake-up.
    """
    readable, writable = os.pipe()
    os.set_blocking(writable, False)
    previous_wakeup_fd = signal.set_wakeup_fd(writable, warn_on_full_buffer=False)
    try:
        while True:
            ready, _, _ = select.select([readable, *input_fds], [], [])
            if readable in ready or not os.read(ready[0], _INPUT_BYTES):
                return
    finally:
        signal.set_wakeup_fd(previous_wakeup_fd)
        os.close(readable)
        os.close(writable)


def wake_on(*numbers: signal.Signals) -> int:
    """Return a descriptor that becomes readable when one of these signals arrives.

    This is for an event loop in the main thread. From now on, the signals have no other effect.
    """
    readable, writable = os.pipe()
    os.set_blocking(writable, False)
    signal.set_wakeup_fd(writable, warn_on_full_buffer=False)  # First, so that no signal is lost.
    for number in numbers:
        signal.signal(number, lambda _number, _frame: None)
    return readable

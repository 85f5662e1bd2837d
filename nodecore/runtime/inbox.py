"""A queue that a thread can wait for with `poll`, together with its sockets (the self-pipe trick).

The node's timers wait in this way too, and not with `threading`. Some builds of Python, such as that of
conda-forge, measure the timeouts of locks on the wall clock, so a clock that is set back would stall them.
"""

import select
import socket
import threading
import time
from collections import deque
from collections.abc import Callable, Iterator
from concurrent.futures import Future
from contextlib import closing, suppress

_JOIN_TIMEOUT_S = 5.0

_WAIT_MAX_S = 86_400.0
"""`poll` takes its timeout in milliseconds, as a 32-bit integer."""


class Inbox[Item]:
    """A thread-safe queue whose file descriptor becomes readable when an item arrives.

    `put` and `wake` never block, and are safe to call after `close`.
    """

    def __init__(self) -> None:
        self._items: deque[Item] = deque()
        self._read_end, self._write_end = socket.socketpair()
        self._read_end.setblocking(False)
        self._write_end.setblocking(False)

    def fileno(self) -> int:
        """Return the file descriptor to poll for reading."""
        return self._read_end.fileno()

    def put(self, item: Item) -> None:
        """Queue an item and wake the consumer."""
        self._items.append(item)
        self.wake()

    def wake(self) -> None:
        """Make the file descriptor readable, so that the consumer's poll returns."""
        with suppress(OSError):  # The socket is closed, or is already full of unread wake-ups.
            self._write_end.send(b"x")

    def take(self) -> Iterator[Item]:
        """Yield and remove all queued items, including those that arrive during the iteration."""
        self._clear_wake_ups()
        while self._items:
            yield self._items.popleft()

    def wait(self, timeout_s: float) -> bool:
        """Wait for a wake-up and consume it. Return False after the timeout, or after a day at most."""
        poller = select.poll()
        poller.register(self._read_end, select.POLLIN)
        if not poller.poll(max(0.0, min(timeout_s, _WAIT_MAX_S)) * 1000):
            return False
        self._clear_wake_ups()
        return True

    def close(self) -> None:
        """Close the socket pair."""
        self._write_end.close()
        self._read_end.close()

    def _clear_wake_ups(self) -> None:
        with suppress(BlockingIOError):
            self._read_end.recv(4096)


class Worker[Item](Inbox[Item]):
    """An inbox together with its consumer thread, which starts when the first item arrives.

    `run` is the thread's body. It must check `is_closed` between each `take` and its next wait.
    """

    def __init__(self, name: str, run: Callable[[], None]) -> None:
        super().__init__()
        self.is_closed = False
        self.thread = threading.Thread(target=run, name=name, daemon=True)

    def put(self, item: Item) -> None:
        """Queue an item. Until the thread has started, calls must not be concurrent."""
        if self.thread.ident is None and not self.is_closed:
            self.thread.start()
        super().put(item)

    def close(self) -> None:
        """Stop the thread and close the inbox. Calling it again has no effect.

        Raises:
            RuntimeError: The thread did not exit in time.
        """
        self.is_closed = True
        if self.thread.is_alive():
            self.wake()
            self.thread.join(_JOIN_TIMEOUT_S)
        if self.thread.is_alive():
            raise RuntimeError(f"thread {self.thread.name!r} did not exit within {_JOIN_TIMEOUT_S} s")
        super().close()


def result_within[Item](future: Future[Item], timeout_s: float) -> Item:
    """Return the result of a future. Unlike `Future.result`, a wall clock that jumps cannot end this early.

    Raises:
        TimeoutError: The future is not done after `timeout_s`.
    """
    deadline_s = time.monotonic() + timeout_s
    try:  # Nearly every wait ends here, and needs no sockets.
        return future.result(timeout_s)
    except TimeoutError:
        pass
    with closing(Inbox[None]()) as done:
        future.add_done_callback(lambda _: done.wake())
        done.wait(deadline_s - time.monotonic())
    return future.result(0)

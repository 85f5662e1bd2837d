"""An event loop in a thread of its own, to which other threads hand work."""

import os
import threading
from collections import deque
from collections.abc import Callable
from concurrent.futures import Future

from cutheal.harness.machine.event_loop import READ, EventLoop


class LoopThread(EventLoop):
    """Runs until the process exits. Only `post` and `call` may be used from another thread."""

    def __init__(self) -> None:
        super().__init__()
        self._posted = deque[Callable[[], object]]()
        reading, self._wakeup_fd = os.pipe()
        self._wakeup = os.fdopen(reading, "rb", buffering=0)
        self.watch(self._wakeup, READ, self._run_next)
        threading.Thread(target=self.run, daemon=True).start()

    def post(self, function: Callable[[], object]) -> None:
        """Make the loop call a function, after those that were posted before."""
        self._posted.append(function)
        os.write(self._wakeup_fd, b"x")

    def call[T](self, function: Callable[[], T]) -> T:
        """Like `post`, but wait for the function's result or exception."""
        outcome = Future[T]()

        def run() -> None:
            try:
                outcome.set_result(function())
            except Exception as error:  # noqa: BLE001 - it is raised in the calling thread
                outcome.set_exception(error)

        self.post(run)
        return outcome.result()

    def _run_next(self, _events: int) -> None:
        self._wakeup.read(1)
        self._posted.popleft()()

"""A waitress task dispatcher that handles short requests on the event loop's own thread.

Handing a request to a worker thread and back takes two wake-ups and two GIL handovers, which costs more than
handling a heartbeat. So the loop tries each request itself, and uses a worker only if it raises `WouldBlock`.
"""

import logging
from collections import deque
from typing import Any

from waitress.task import ThreadedTaskDispatcher

from cutheal.nodecore.runtime.nonblocking import WouldBlock, this_thread

_Channel = Any
"""A `waitress.channel.HTTPChannel`. Its type stubs lack attributes that this module uses."""

_MAX_INLINE_BODY_BYTES = 64 * 1024
"""Parsing a longer body would hold up the event loop."""

_log = logging.getLogger(__name__)


class InlineDispatcher:
    """Runs requests inline where it can, and on a pool of worker threads that grows on demand otherwise.

    A request that raises `WouldBlock` is restarted from the beginning on a worker, so whatever it did before
    must be idempotent. The loop never blocks, and only one thread at a time serves a channel.
    """

    def __init__(self, max_threads: int) -> None:
        self._max_threads = max_threads
        self._pool = ThreadedTaskDispatcher()
        self._inline_queue: deque[_Channel] = deque()

    def requests_in_flight(self) -> int:
        """Return how many requests are queued or running. Any thread may call this."""
        return len(self._inline_queue) + len(self._pool.queue) + self._pool.active_count

    def add_task(self, channel: _Channel) -> None:
        """Queue a channel with a complete request. waitress calls this from the loop and from workers."""
        if not this_thread.may_block and _can_run_inline(channel):
            self._inline_queue.append(channel)
        else:
            self._pool.add_task(channel)

    def run_queued(self) -> None:
        """Run the inline requests, and start workers for the others. The loop calls this after each poll."""
        while self._inline_queue:
            # The channel stays in the queue while it runs, so that `requests_in_flight` counts it.
            is_done = self._try_inline(self._inline_queue[0])
            channel = self._inline_queue.popleft()
            if not is_done:
                self._pool.add_task(channel)
        if self._pool.queue:
            self._grow_pool()

    def shutdown(self, timeout_s: float) -> None:
        """Stop the workers after their current requests."""
        self._pool.shutdown(timeout=max(0.1, timeout_s))  # type: ignore[arg-type]  # The stubs say int.

    def _try_inline(self, channel: _Channel) -> bool:
        """Run a request on this thread. Return False if it has to be restarted on a worker."""
        # `channel.service` answers every exception with a 500, so the application has to run before it.
        request = channel.requests[0]
        try:
            if request.error or not channel.connected:
                channel.service()
            else:
                _finish(channel, _ServedTask(channel.task_class(channel, request)))
        except WouldBlock:
            request.get_body_stream().seek(0)
            return False
        except Exception:  # noqa: BLE001 - A bug in one request must not stop the loop.
            _log.exception("a request could not be served")
        return True

    def _grow_pool(self) -> None:
        threads = len(self._pool.threads)
        idle_threads = threads - self._pool.active_count
        missing = len(self._pool.queue) - idle_threads
        if missing > 0 and threads < self._max_threads:
            self._pool.set_thread_count(min(threads + missing, self._max_threads))


class _ServedTask:
    """Runs a task of waitress at once, and stands in for it afterward. Raises `WouldBlock`."""

    def __init__(self, task: Any) -> None:
        self._error: Exception | None = None
        try:
            task.service()
        except Exception as error:  # noqa: BLE001 - `service` passes it on to waitress
            self._error = error
        self.request = task.request
        self.wrote_header = task.wrote_header
        self.close_on_finish = task.close_on_finish

    def service(self) -> None:
        if self._error:
            raise self._error


def _finish(channel: _Channel, task: _ServedTask) -> None:
    """Let waitress do what follows a task: answer its error, and close the connection or keep it."""
    channel.task_class = lambda *_: task
    try:
        channel.service()
    finally:
        del channel.task_class


def _can_run_inline(channel: _Channel) -> bool:
    # Pipelined requests need a worker, because a response may block until the previous one has been sent.
    body = channel.requests[0].body_rcv
    return len(channel.requests) == 1 and (body is None or len(body) <= _MAX_INLINE_BODY_BYTES)

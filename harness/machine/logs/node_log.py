"""The log of a node or an agent as a test sees it, and the times at which its lines were written."""

import os
import select
import threading
from collections.abc import Callable, Iterable
from contextlib import suppress
from pathlib import Path

from cutheal.execution.clock import monotonic_ns
from cutheal.harness.machine.kernel.linux import writes_in
from cutheal.harness.machine.logs.logs import Log, LogFile, Mark
from cutheal.harness.machine.waits.timeout_policy import TimeoutPolicy

SAMPLE_INTERVAL_REAL_S = 0.004
"""Sizes are sampled at most this often, because a node may write a thousand lines a second."""

ARRIVALS_MAX = 10_000
_EVENTS_BYTES = 64 * 1024


class NodeLog(LogFile):
    """The log of a node or an agent, across all of its restarts.

    Example:
        mark = s2.log.mark()
        s1.kill()
        s2.log.wait_for("took over", mark)
    """

    def __init__(self, path: Path, patience: TimeoutPolicy) -> None:
        super().__init__(path)
        self.timeouts = patience
        self.arrivals: list[tuple[int, int]] = []
        """Pairs of a CLOCK_MONOTONIC time in nanoseconds and the log's size then, recorded by `Arrivals`."""

    def record_size(self) -> None:
        """Record the size if it has changed. Reusing a cluster truncates the log and the record."""
        now_ns, size = monotonic_ns(), self.mark().offset_bytes
        previous_size = self.arrivals[-1][1] if self.arrivals else 0
        if size < previous_size:
            self.arrivals.clear()
        if size != previous_size:
            self.arrivals.append((now_ns, size))
        if len(self.arrivals) > ARRIVALS_MAX:  # Halve the resolution of the older half.
            del self.arrivals[: ARRIVALS_MAX // 2 : 2]

    def size_at(self, time_ns: int) -> int:
        """Return how many bytes the log is known to have had at a CLOCK_MONOTONIC time."""
        return max((size for arrived_ns, size in self.arrivals if arrived_ns <= time_ns), default=0)

    def since(self, mark: Mark) -> str:
        """Return all complete lines after the mark."""
        return "\n".join(self.lines(mark))

    def wait_for(self, pattern: str, mark: Mark | None = None, *, within_s: float = 60.0) -> str:
        """Return the first complete line after `mark` that matches a regular expression.

        Raises:
            WaitTimeout: No line matched within `within_s` scaled seconds. The message quotes the last line.
        """
        return Log(self.path).wait_for(pattern, mark, within_real_s=self.timeouts.real_s(within_s))


class Arrivals:
    """A thread that records when logs grow, so that reports can date lines that have no timestamp."""

    def __init__(self, logs: Callable[[], Iterable[NodeLog]]) -> None:
        self._logs = logs
        self._stop_read_fd, self._stop_write_fd = os.pipe()
        self._inotify_fd = writes_in({log.path.parent for log in logs()})
        self._thread = threading.Thread(target=self._run, name="cutheal-log-arrivals", daemon=True)
        self._thread.start()

    def close(self) -> None:
        """Stop the thread."""
        os.close(self._stop_write_fd)
        self._thread.join()
        for descriptor in filter(None, (self._stop_read_fd, self._inotify_fd)):
            os.close(descriptor)

    def _run(self) -> None:
        stop_poller, write_poller = select.poll(), select.poll()
        stop_poller.register(self._stop_read_fd)
        write_poller.register(self._stop_read_fd)
        if self._inotify_fd is not None:
            write_poller.register(self._inotify_fd, select.POLLIN)
        while not stop_poller.poll(SAMPLE_INTERVAL_REAL_S * 1000):
            if self._inotify_fd is not None:
                write_poller.poll()
                with suppress(BlockingIOError):
                    os.read(self._inotify_fd, _EVENTS_BYTES)
            for log in self._logs():
                log.record_size()

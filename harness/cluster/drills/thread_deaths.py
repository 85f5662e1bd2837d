"""Finds the threads and asyncio tasks of the test's own process that an exception ends during a drill."""

import asyncio
import threading
from collections.abc import Iterator
from contextlib import contextmanager

from cutheal.harness.cluster.drills.calling.failures import raised
from cutheal.harness.cluster.drills.verdict.observations import DeadThread


class ThreadDeaths:
    """Watches all threads, and the tasks of the test's event loop if it has one."""

    def __init__(self, loop: asyncio.AbstractEventLoop | None) -> None:
        self._loop = loop
        self._threads: list[threading.Thread] = []
        self._tasks: set[asyncio.Task[object]] = set()
        self._dead: list[DeadThread] = []

    def note_running(self) -> None:
        """Note which are running. Call this just before the event."""
        self._threads = threading.enumerate()
        if self._loop:
            self._tasks |= asyncio.all_tasks(self._loop)

    @contextmanager
    def watching(self) -> Iterator[None]:
        """Note each thread that dies during a block."""
        report = threading.excepthook

        def note(death: threading.ExceptHookArgs) -> None:
            if isinstance(death.exc_value, Exception):
                self._dead.append(_describe(death.exc_value, was_running=death.thread in self._threads))
            report(death)

        threading.excepthook = note
        try:
            yield
        finally:
            threading.excepthook = report

    def so_far(self) -> tuple[DeadThread, ...]:
        """Return each kind of death once. A task counts only if nothing has retrieved its exception."""
        # `Task.exception()` would mark it as retrieved, and asyncio would then no longer log it.
        unheeded = (task for task in self._tasks if getattr(task, "_log_traceback", False))
        errors = (getattr(task, "_exception", None) for task in unheeded)
        tasks = [_describe(error, was_running=True) for error in errors if isinstance(error, Exception)]
        return tuple(dict.fromkeys([*self._dead, *tasks]))


def _describe(error: Exception, *, was_running: bool) -> DeadThread:
    return DeadThread(f"it {raised(error).text.rstrip('.')}", was_running)

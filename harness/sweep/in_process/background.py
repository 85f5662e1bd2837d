"""Follows the threads and the asyncio tasks that the project starts, to learn which of them a fault ends."""

import ast
import inspect
import textwrap
import threading
import traceback
from dataclasses import dataclass
from functools import cache
from types import CodeType
from typing import Any

from cutheal.execution.clock import monotonic
from cutheal.harness.sweep.in_process.calling import Method, hook
from cutheal.harness.sweep.in_process.reporter import Reporter
from cutheal.harness.sweep.recording.call_sites import Owner
from cutheal.harness.sweep.workers import messages

__tracebackhide__ = True

SETTLE_REAL_S = 0.05
"""How long the end of a test waits for threads that may be about to notice a fault."""

LOOP_DEPTH = 2
"""A loop in a deeper frame belongs to a client, and does not make a thread a long-lived one."""


@dataclass
class _Work:
    """A thread or a task.

    Attributes:
        entry: The function that it runs.
        starters: The files on the stack that started it, innermost first.
        error: What has ended a thread.

    """

    runner: Any
    entry: CodeType
    starters: tuple[str, ...]
    error: Exception | None = None

    @property
    def is_thread(self) -> bool:
        return isinstance(self.runner, threading.Thread)

    @property
    def has_ended(self) -> bool:
        return bool(not self.runner.is_alive() if self.is_thread else self.runner.done())

    @property
    def is_attended(self) -> bool:
        """Whether some code has cancelled a task, or has received its exception."""
        if self.is_thread:
            return False
        has_seen_error = getattr(self.runner, "_exception", None) is not None and self.unseen_error is None
        return has_seen_error or bool(self.runner.cancelled() or self.runner.cancelling())

    @property
    def unseen_error(self) -> BaseException | None:
        """Asking a task for its exception would count as seeing it."""
        if self.is_thread or not getattr(self.runner, "_log_traceback", False):
            return self.error
        error: BaseException | None = self.runner._exception  # noqa: SLF001
        return error


class BackgroundWork:
    """The threads and tasks of the worker, including those that were started before the test."""

    def __init__(self, reporter: Reporter) -> None:
        self._reporter = reporter
        self._work: list[_Work] = []
        hook(threading.Thread, "start", self._wrap_start)

    def _wrap_start(self, original: Method) -> Method:
        def start(thread: threading.Thread) -> None:
            run = thread.run
            target = getattr(thread, "_target", None) or run
            entry = getattr(getattr(target, "func", target), "__code__", None)
            if not isinstance(entry, CodeType):
                original(thread)
                return
            work = _Work(thread, entry, _files_on_stack())

            def run_and_note_error() -> None:
                del vars(thread)["run"]
                try:
                    run()
                except Exception as error:
                    work.error = error
                    raise

            vars(thread)["run"] = run_and_note_error
            original(thread)
            self._work.append(work)

        return start

    def add_task(self, task: Any) -> None:
        """Follow a new task if it runs a coroutine of the project."""
        entry = getattr(task.get_coro(), "cr_code", None) if hasattr(task, "cancelling") else None
        if isinstance(entry, CodeType) and self._reporter.owner_of(entry.co_filename) is Owner.PROJECT:
            self._work.append(_Work(task, entry, _files_on_stack()))

    def forget_ended(self) -> None:
        """Forget what has ended before a test."""
        self._work = [work for work in self._work if not work.has_ended]

    def report(self) -> None:
        """Tell the sweep about the state of everything that the project has started."""
        own = list(filter(self._is_started_by_project, self._work))
        deadline = monotonic() + SETTLE_REAL_S
        for work in own:
            if (
                work.is_thread
                and self._reporter.owner_of(work.entry.co_filename) is not Owner.STANDARD_LIBRARY
            ):
                work.runner.join(max(deadline - monotonic(), 0))
        for work in own:
            self._reporter.note(self._describe(work))

    def _is_started_by_project(self, work: _Work) -> bool:
        """What the test starts is the test's to wait for, so its error reaches a caller."""
        owners = map(self._reporter.owner_of, work.starters)
        return (
            next((owner for owner in owners if owner in (Owner.PROJECT, Owner.TESTS)), None) is Owner.PROJECT
        )

    def _describe(self, work: _Work) -> messages.Background:
        error = work.unseen_error if work.has_ended else None
        steps = traceback.walk_tb(error.__traceback__) if error else ()
        codes = [frame.f_code for frame, _line in steps] or [work.entry]
        own = [
            code for code in codes if self._reporter.owner_of(code.co_filename) is not Owner.STANDARD_LIBRARY
        ]
        return messages.Background(
            kind="thread" if work.is_thread else "task",
            entry=(work.entry.co_filename, work.entry.co_firstlineno, work.entry.co_qualname),
            has_ended=work.has_ended and not work.is_attended,
            has_loop=any(map(_has_loop, own[:LOOP_DEPTH])),
            exception=type(error).__name__ if error else None,
        )


def _files_on_stack() -> tuple[str, ...]:
    return tuple(frame.f_code.co_filename for frame, _line in traceback.walk_stack(inspect.currentframe()))


@cache
def _has_loop(code: CodeType) -> bool:
    try:
        function = ast.parse(textwrap.dedent(inspect.getsource(code)))
    except OSError, SyntaxError:
        return False
    return any(isinstance(node, ast.For | ast.AsyncFor | ast.While) for node in ast.walk(function))

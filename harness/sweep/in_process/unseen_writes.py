"""Notices the writes that the project makes through a client into which a sweep cannot inject faults."""

import re
import sys
from collections.abc import Callable
from contextlib import suppress
from functools import wraps
from inspect import isbuiltin
from traceback import walk_stack
from types import ModuleType
from typing import Any

from cutheal.harness.network.protocols.commands import CommandEffect
from cutheal.harness.network.protocols.sql import SQL_BYTES_KEPT, sql_commands
from cutheal.harness.sweep.in_process.reporter import Reporter
from cutheal.harness.sweep.recording.call_sites import Location, Owner, project_callers
from cutheal.harness.sweep.workers.messages import UnseenWrite

__tracebackhide__ = True

_WRITE_VERBS = ("INSERT", "UPDATE", "DELETE", "REPLACE")
_MAY_WRITE = re.compile("|".join(_WRITE_VERBS), re.IGNORECASE)
_HOOKED_LAYERS = ("django/db/", "sqlalchemy/")


class UnseenWrites:
    """Reports such writes during the reference run."""

    def __init__(self, reporter: Reporter) -> None:
        self._reporter = reporter
        self._reported: set[tuple[int, UnseenWrite]] = set()

    def hook_sqlite(self, module: ModuleType) -> None:
        """Trace the statements of each new connection."""
        original = module.connect

        @wraps(original)
        def connect(*args: Any, **kwargs: Any) -> Any:
            connection = original(*args, **kwargs)
            with suppress(AttributeError):  # A factory may return anything.
                connection.set_trace_callback(self._trace)
            return connection

        if isbuiltin(original):
            vars(module)["connect"] = staticmethod(connect)  # Like the original, it does not bind in a class.

    def hook_aiosqlite(self, module: ModuleType) -> None:
        """Leave out the connections that SQLAlchemy opens, which their own thread cannot tell from others."""
        original = module.Connection.__init__

        @wraps(original)
        def initialize(connection: object, connector: Callable[[], Any], *args: Any, **kwargs: Any) -> None:
            def connect_untraced() -> Any:
                opened = connector()
                opened.set_trace_callback(None)
                return opened

            is_hooked = any(location.frame.path.startswith(_HOOKED_LAYERS) for location in self._stack())
            original(connection, connect_untraced if is_hooked else connector, *args, **kwargs)

        module.Connection.__init__ = initialize

    def _trace(self, statement: str) -> None:
        reporter = self._reporter
        is_reference_run = reporter.command.watch is None and not reporter.command.has_fault
        if not (is_reference_run and reporter.is_recording and _MAY_WRITE.search(statement)):
            return
        if (sender := self._sender()) is None:
            return
        text = statement[:SQL_BYTES_KEPT].encode(errors="replace")
        for command in sql_commands(text, b"", is_mysql=False):
            if command.effect is CommandEffect.WRITE and command.verb in _WRITE_VERBS:
                write = UnseenWrite(command.verb, str(command.target).rpartition(".")[2], sender.frame)
                if (reporter.epoch, write) not in self._reported:
                    self._reported.add((reporter.epoch, write))
                    reporter.note(write)

    def _sender(self) -> Location | None:
        """Return the project's frame, or None if the statement is a test's own, or can get a fault."""
        stack = self._stack()
        for location in stack:
            if location.frame.path.startswith(_HOOKED_LAYERS):
                return None
            if location.owner in (Owner.PROJECT, Owner.TESTS):
                return next(iter(project_callers(stack)), None)
        return next((item for item in stack if item.frame.path.startswith("aiosqlite/")), None)

    def _stack(self) -> list[Location]:
        """Return the frames of this thread, from the innermost."""
        project = self._reporter.project
        if project is None:
            return []
        frames = walk_stack(sys._getframe())  # noqa: SLF001
        return [
            project.locate(frame.f_code.co_filename, line, frame.f_code.co_qualname) for frame, line in frames
        ]

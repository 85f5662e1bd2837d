"""Learns what each call from the body of a test into the project returns, or that it raises.

That is what a response is to a web application: the only sign of whether the call claims to have succeeded.
A thread is traced only from a call's first request until the call ends.
"""

import asyncio
import dis
import sys
import time
from collections.abc import Sequence
from types import FrameType
from typing import cast

from cutheal.clock import monotonic_ns
from cutheal.harness.sweep.effects.return_values import features_of
from cutheal.harness.sweep.in_process.reporter import Reporter
from cutheal.harness.sweep.interception.journal_writer import CallId
from cutheal.harness.sweep.recording.call_sites import Owner
from cutheal.harness.sweep.workers import messages

_SUSPENDING_OPERATIONS = ("YIELD_VALUE", "RESUME")


class CallResults:
    """Traces the outermost frames of the project while the body of a test is watched."""

    def __init__(self, reporter: Reporter) -> None:
        self._reporter = reporter
        self._unfinished: set[int] = set()

    def follow(self, frames: Sequence[FrameType]) -> None:
        """Trace the call that is sending a request from this stack. A debugger's tracing takes precedence."""
        reporter = self._reporter
        if reporter.is_in_body and _is_sleep_mocked():
            reporter.note(messages.SleepMocked())
        if not reporter.is_watching_body or reporter.is_in_request:
            return
        frame = self._outermost_of_project(frames)
        if frame and isinstance(frame.f_trace, CallId) and sys.gettrace() in (None, self._on_call):
            frame.f_trace.on_return = self._on_return
            self._unfinished.add(int(frame.f_trace))
            sys.settrace(self._on_call)

    def stop(self) -> None:
        """End the tracing. Other threads end theirs with their next call."""
        self._unfinished.clear()
        self._on_call()

    def _outermost_of_project(self, frames: Sequence[FrameType]) -> FrameType | None:
        outermost = None
        for frame in frames:
            owner = self._reporter.owner_of(frame.f_code.co_filename)
            if owner is Owner.TESTS:
                break
            if owner is Owner.PROJECT:
                outermost = frame
        return outermost

    def _on_call(self, *_event: object) -> None:
        if not self._unfinished and sys.gettrace() == self._on_call:
            sys.settrace(None)

    def _on_return(self, frame: FrameType, value: object) -> None:
        """Tracing reports a return also if a frame raises or is suspended. Its instruction tells which."""
        operation = dis.opname[frame.f_code.co_code[frame.f_lasti]]
        call_id = cast("CallId", frame.f_trace)
        if operation in _SUSPENDING_OPERATIONS or call_id not in self._unfinished:
            return
        self._unfinished.discard(call_id)
        features = features_of(value) if operation.startswith("RETURN") else None
        self._reporter.note(messages.CallResult(int(call_id), monotonic_ns(), features))


def _is_sleep_mocked() -> bool:
    """Libraries for green threads replace these functions too, but theirs do wait."""
    sleeps = (vars(module)["sleep"] for module in (time, asyncio))
    modules = (str(getattr(sleep, "__module__", None)).partition(".")[0] for sleep in sleeps)
    return any(module not in ("time", "asyncio", "gevent", "eventlet") for module in modules)

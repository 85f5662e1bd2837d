"""A long-lived pytest process whose connections are intercepted. It is replaced after a hang or a crash.

Session fixtures, such as a database with its migrations, are therefore set up once and not for each run.
"""

import fcntl
import math
import os
import select
import signal
import socket
import subprocess
import sys
import threading
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from typing import Self

import msgspec

from cutheal.execution.clock import monotonic
from cutheal.harness.faults.sweep_faults import IN_PROCESS_FAULTS, SweepFault
from cutheal.harness.machine.processes import process_tree
from cutheal.harness.machine.processes.run_directories import temporary_directory
from cutheal.harness.sweep.errors import OutOfTime, SweepInconclusive, SweepInterrupted
from cutheal.harness.sweep.interception.interceptor import Interceptor
from cutheal.harness.sweep.interception.self_check import check_interception
from cutheal.harness.sweep.recording.call_sites import Owner, Project
from cutheal.harness.sweep.recording.connection_faults import PATIENCE_REAL_S
from cutheal.harness.sweep.recording.fault_selector import FaultSelector
from cutheal.harness.sweep.recording.recorder import Recorder, Recording
from cutheal.harness.sweep.recording.runs import Run
from cutheal.harness.sweep.workers import messages
from cutheal.harness.sweep.workers.messages import RunTest
from cutheal.harness.sweep.workers.progress import Activity
from cutheal.outcomes.errors import CuthealError

FIXTURE_LIMIT_REAL_S = 600.0
"""How long collection and fixtures may take, which may pull images and run migrations."""

UNTIMED_BODY_LIMIT_REAL_S = 120.0
"""How long the body of a test may take when its usual duration is not known yet."""

HANG_GRACE_REAL_S = 10.0
HANG_FACTOR = 3
"""A test hangs if it exceeds this multiple of its usual duration by `HANG_GRACE_REAL_S`."""

EXIT_LIMIT_REAL_S = 60.0
INTERRUPTED_EXIT_LIMIT_REAL_S = 5.0
INTERRUPTED_BODY_LIMIT_REAL_S = 2.0
POLL_REAL_S = 0.05
LOG_TAIL_LINES = 30


@dataclass(frozen=True, kw_only=True)
class WorkerSettings:
    """How to start a worker.

    Attributes:
        arguments: pytest's command-line arguments.
        directory: The working directory.
        other_servers: The servers on other machines that may get faults.
        keeps_bodies: Whether the start of each request is recorded.
        uses_terminal: Whether the worker shares our terminal, for a debugger. It then has no time limits.
        xdist_input: pytest-xdist's description of this worker, if there are several.
        temporary_directory: As in `WorkerSetup`.

    """

    arguments: Sequence[str]
    directory: Path
    other_servers: Sequence[str] = ()
    keeps_bodies: bool = False
    uses_terminal: bool = False
    xdist_input: Mapping[str, str | int] = field(default_factory=dict)
    temporary_directory: str | None = None


RunInFork = Callable[[FaultSelector | None], Run]
"""Runs one operation in a fork of the worker. It raises `ForkFailed` if that hangs or crashes."""


class ForkFailed(CuthealError):
    """An operation cannot be run in a fork."""


class Worker:
    """Runs tests one at a time, and starts its process whenever it has none.

    Attributes:
        activity: What the process is busy with.
        out_of_time_at: From this moment on, each method that waits for the process raises `OutOfTime`.

    """

    def __init__(self, settings: WorkerSettings, project: Project, stopping: threading.Event) -> None:
        self.tests: dict[str, messages.CollectedTest] = {}
        self.activity: Activity | None = None
        self.out_of_time_at = math.inf
        self._settings = settings
        self._project = project
        self._stopping = stopping
        self._resources = ExitStack()
        self._process: subprocess.Popen[bytes] | None = None
        self._only_files: tuple[str, ...] = ()
        self._is_busy = False
        self._is_tearing_down = False
        self._is_new = True
        self._needs_reset = False

    def __enter__(self) -> Self:
        check_interception()
        self.interceptor = Interceptor(
            other_servers=self._settings.other_servers,
            keeps_previews=self._settings.keeps_bodies,
            late_reply_s=PATIENCE_REAL_S * 1.5,
        )
        self._recording = Recording(self._project, self.interceptor)
        with ExitStack() as resources:
            resources.enter_context(self.interceptor)
            self._log = resources.enter_context(temporary_directory("sweep")) / "worker.log"
            resources.callback(self.stop)
            self._resources = resources.pop_all()
        return self

    def __exit__(self, *_: object) -> None:
        self._resources.close()

    @property
    def is_running(self) -> bool:
        """Whether the next run will use the same process as the last one."""
        return self._process is not None

    def start(self, only_files: Sequence[str] = ()) -> None:
        """Start a new process, and wait until it has collected the tests.

        Raises:
            SweepInconclusive: pytest ended or hung before that.

        """
        self.stop()
        self._only_files = tuple(only_files)
        ours, theirs = socket.socketpair()
        with ours, theirs, ExitStack() as cleanup:
            worker_end, own_end = os.pipe()
            cleanup.callback(os.close, worker_end)
            self._lifeline = os.fdopen(own_end, "wb")
            self._process = self._spawn(theirs.fileno(), worker_end)
            _kill_on_close(worker_end, self._process.pid, with_group=not self._settings.uses_terminal)
            self._channel: messages.Channel[messages.FromWorker] = messages.Channel(
                ours.detach(), msgspec.msgpack.Decoder(messages.FromWorker)
            )
        self._is_busy = self._is_new = True
        self.activity = Activity("the collection of the tests", monotonic())
        message = None
        with suppress(TimeoutError):
            message = self._receive(self._deadline(FIXTURE_LIMIT_REAL_S))
        if not isinstance(message, messages.Collected):
            self._is_busy = not self._is_readable(0)  # It is exiting if it has closed the channel.
            self.stop()
            raise SweepInconclusive(f"pytest stopped before it ran a test{self.log_tail()}")
        self._is_busy, self.activity = False, None
        self.tests |= {test.node_id: test for test in message.tests}
        self._project.add_test_files(test.path for test in message.tests)

    def _spawn(self, channel_fd: int, lifeline_fd: int) -> subprocess.Popen[bytes]:
        settings = self._settings
        setup = messages.WorkerSetup(
            channel_fd,
            self._only_files,
            dict(settings.xdist_input),
            settings.keeps_bodies,
            settings.temporary_directory,
        )
        # Up to version 6, pytest-cov starts to measure in every process that has these variables.
        environment = {name: value for name, value in os.environ.items() if not name.startswith("COV_CORE_")}
        environment[messages.WORKER_VARIABLE] = msgspec.json.encode(setup).decode()
        if xdist := settings.xdist_input:
            environment["PYTEST_XDIST_WORKER"] = str(xdist["workerid"])
            environment["PYTEST_XDIST_WORKER_COUNT"] = str(xdist["workercount"])
            environment["PYTEST_XDIST_TESTRUNUID"] = str(xdist["testrunuid"])
        # `python -m pytest` puts the working directory on the import path, and `pytest` does not.
        keeps_path = [] if str(settings.directory) in sys.path[:2] or "" in sys.path[:2] else ["-P"]
        command = [sys.executable, *keeps_path, "-m", "pytest", *settings.arguments]
        with self._log.open("wb") as log:
            detached = {"stdin": subprocess.DEVNULL, "stdout": log, "stderr": log, "start_new_session": True}
            return self.interceptor.start(
                command,
                env=environment,
                cwd=settings.directory,
                pass_fds=(channel_fd, lifeline_fd),
                **({} if settings.uses_terminal else detached),
            )

    def run(self, command: RunTest, selector: FaultSelector | None = None) -> Run:
        """Run a test, with a fault if there is a selector.

        Raises:
            SweepInconclusive: The project's reset hook failed.
            SweepInterrupted: The sweep is being stopped.

        """
        recorder = self._begin_run(command, selector)
        return self._finish_run(recorder, command)

    @contextmanager
    def paused_before(self, command: RunTest) -> Iterator[RunInFork]:
        """Run a test up to `fork_at`, and yield a function that runs the watched operation in a fork.

        Raises:
            ForkFailed: The worker did not offer to fork there.

        """
        recorder = self._begin_run(command, None)
        message = self._follow(recorder, command)
        recorder.finish()
        if not isinstance(message, messages.ForkPoint):
            self._end_run(message)
            raise ForkFailed
        try:
            yield partial(self._run_in_fork, command)
        except ForkFailed:
            self._end_run(None)
            raise
        recorder = self._recorder_at(command, None, None)
        self._channel.send(messages.Proceed())
        self._finish_run(recorder, command)

    def _run_in_fork(self, command: RunTest, selector: FaultSelector | None) -> Run:
        recorder = self._recorder_at(command, selector, command.watch)
        self.activity = Activity(command.test, monotonic())
        self._channel.send(messages.Fork(selector is not None))
        try:
            has_ended = isinstance(self._follow(recorder, command), messages.RunFinished)
        finally:
            run = recorder.finish()
        if not (has_ended and isinstance(self._follow(recorder, command), messages.ForkPoint)):
            raise ForkFailed
        return run

    def _recorder_at(
        self, command: RunTest, selector: FaultSelector | None, watch: messages.Watch | None
    ) -> Recorder:
        recorder = Recorder(command.test, selector, watch, self._recording)
        if command.fork_at != messages.BODY:
            recorder.handle([messages.BodyChanged(is_running=True)])
        return recorder

    def _finish_run(self, recorder: Recorder, command: RunTest) -> Run:
        try:
            message = self._follow(recorder, command)
        finally:
            run = recorder.finish()
        if run.outcome == "hung" and run.faulted is not None and not run.background:
            run.background = self._interrupt_body()
        self._end_run(message)
        return run

    def _interrupt_body(self) -> list[messages.Background]:
        """Return the state of the project's threads and tasks. A test often hangs because one has ended."""
        assert self._process is not None
        self._process.send_signal(signal.SIGINT)
        deadline = monotonic() + INTERRUPTED_BODY_LIMIT_REAL_S
        events: list[messages.Event] = []
        with suppress(TimeoutError):
            while messages.BodyChanged(is_running=False) not in events:
                if not isinstance(message := self._receive(deadline), messages.Events):
                    break
                events += message.events
                self._channel.send(messages.Proceed())
        self._is_tearing_down = messages.BodyChanged(is_running=False) in events
        return [event for event in events if isinstance(event, messages.Background)]

    def _begin_run(self, command: RunTest, selector: FaultSelector | None) -> Recorder:
        if self._process is None:
            self.start(self._only_files)
        recorder = Recorder(
            command.test, selector, command.watch if command.fork_at is None else None, self._recording
        )
        needs_sockets = selector is not None and selector.kind not in IN_PROCESS_FAULTS
        command = msgspec.structs.replace(
            command,
            resets_servers=self._needs_reset,
            has_fault=selector is not None or command.repeat is not None,
            uses_sockets=command.uses_sockets or needs_sockets,
        )
        self._is_busy, self.activity = True, Activity(command.test, monotonic())
        self._channel.send(command)
        return recorder

    def _end_run(self, last_message: messages.FromWorker | None) -> None:
        self._is_new, self._is_busy = False, not isinstance(last_message, messages.RunFinished)
        self.activity = None
        self._needs_reset = (
            not isinstance(last_message, messages.RunFinished) or last_message.has_failed_reset
        )
        if self._needs_reset:
            self.stop()

    def _follow(
        self, recorder: Recorder, command: RunTest
    ) -> messages.RunFinished | messages.ForkPoint | None:
        """Respond to the worker until a test or a fork has ended, or until it pauses, hangs or dies."""
        body_limit, fixture_limit = UNTIMED_BODY_LIMIT_REAL_S, FIXTURE_LIMIT_REAL_S
        if command.usual_real_s is not None:
            body_real_s, total_real_s = command.usual_real_s
            body_limit = HANG_GRACE_REAL_S + HANG_FACTOR * body_real_s
            fixture_limit = 3 * HANG_GRACE_REAL_S + HANG_FACTOR * total_real_s
        if recorder.run.fault in (SweepFault.HALF_OPEN, SweepFault.LATE_REPLY):
            body_limit += PATIENCE_REAL_S
        was_in_body = recorder.is_in_body
        first_limit = FIXTURE_LIMIT_REAL_S if self._is_new else fixture_limit
        deadline = self._deadline(body_limit if was_in_body else first_limit)
        try:
            while isinstance(message := self._receive(deadline, recorder), messages.Events):
                response = recorder.handle(message.events)
                if recorder.is_in_body != was_in_body:
                    was_in_body = recorder.is_in_body
                    deadline = self._deadline(body_limit if was_in_body else fixture_limit)
                self._channel.send(response)
        except TimeoutError:
            recorder.run.outcome = "hung"
            return None
        if isinstance(message, messages.ResetFailed):
            self._is_busy = False
            raise SweepInconclusive(f"pytest_cutheal_sweep_reset failed:\n{message.traceback.rstrip()}")
        assert not isinstance(message, messages.Collected)
        if isinstance(message, messages.RunFinished):
            run = recorder.run
            run.outcome, run.failures, run.reports = message.outcome, message.failures, message.reports
            run.missing_hooks = message.missing_hooks
            run.has_failed_in_project = run.outcome == "failed" and self._is_in_project(message.failures[:1])
        return message

    def _is_in_project(self, failures: Sequence[messages.Failure]) -> bool:
        owners = [self._project.owner_of(path) for failure in failures for path, _line in failure.traceback]
        return Owner.PROJECT in owners and owners[0] is not Owner.TESTS

    def _deadline(self, limit_real_s: float) -> float:
        return math.inf if self._settings.uses_terminal else monotonic() + limit_real_s

    def _receive(self, deadline: float, recorder: Recorder | None = None) -> messages.FromWorker | None:
        assert self._process is not None
        while not self._stopping.is_set():
            if monotonic() > self.out_of_time_at:
                raise OutOfTime
            if self._is_readable(POLL_REAL_S):
                return self._channel.receive()
            if self._process.poll() is not None:  # A forked child can keep the channel open.
                return None
            if monotonic() > deadline:
                raise TimeoutError
            if recorder is not None and recorder.is_in_body:
                recorder.connection_faults.watch_silent_connection()
        raise SweepInterrupted

    def _is_readable(self, within_real_s: float) -> bool:
        poller = select.poll()
        poller.register(self._channel.fd, select.POLLIN)
        return bool(poller.poll(within_real_s * 1000))

    def stop(self) -> None:
        """End the process. It first gets a chance to tear down its session fixtures."""
        process, self._process = self._process, None
        if process is None:
            return
        try:
            os.close(self._channel.fd)
            if self._is_busy and not self._is_tearing_down:
                process.send_signal(signal.SIGINT)
            with suppress(subprocess.TimeoutExpired):
                process.wait(INTERRUPTED_EXIT_LIMIT_REAL_S if self._is_busy else EXIT_LIMIT_REAL_S)
        finally:
            if process.poll() is None:
                descendants = process_tree.descendants(process.pid)
                process.kill()
                process_tree.send(signal.SIGKILL, descendants)
            if not self._settings.uses_terminal:
                with suppress(ProcessLookupError, PermissionError):
                    os.killpg(process.pid, signal.SIGKILL)
            process.wait()
            self._lifeline.close()
            self._is_busy = self._is_tearing_down = False

    def log_tail(self) -> str:
        """Return the end of the last process's output, as the continuation of an error message."""
        lines = self._log.read_text(encoding="utf-8", errors="replace").strip().splitlines()
        return "; its last output was:\n" + "\n".join(lines[-LOG_TAIL_LINES:]) if lines else ""


def _kill_on_close(read_fd: int, pid: int, *, with_group: bool) -> None:
    """Make the kernel kill a process once the write end of a pipe is closed, as it is when we die.

    A parent-death signal would not do, because it fires when the thread that started the process ends.
    """
    fcntl.fcntl(read_fd, fcntl.F_SETSIG, signal.SIGKILL)  # type: ignore[attr-defined, unused-ignore]
    fcntl.fcntl(read_fd, fcntl.F_SETOWN, -pid if with_group else pid)
    fcntl.fcntl(read_fd, fcntl.F_SETFL, os.O_ASYNC)

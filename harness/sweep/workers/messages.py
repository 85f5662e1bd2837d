"""The messages between the sweep and a worker, which is a pytest process that runs tests on command.

The worker speaks first and waits for a response to each message. The sweep therefore knows in which part of a
test each request was sent.
"""

import os
import struct
from enum import StrEnum
from typing import Literal

import msgspec

from cutheal.harness.faults.sweep_faults import SweepFault
from cutheal.harness.network.protocols.commands import Command, Reply, WireProtocol
from cutheal.harness.sweep.effects.changes import Change
from cutheal.harness.sweep.results import Frame

WORKER_VARIABLE = "CUTHEAL_SWEEP_WORKER"
"""The environment variable that makes pytest a worker. It holds a `WorkerSetup` as JSON."""

_LENGTH = struct.Struct("!I")

BODY = 0
"""The number of the operation that is the body of a test. Its web requests are numbered from 1."""

BODY_SCOPE, FIXTURE_SCOPE = "body", "fixtures"
"""The scopes of what is sent while the body of a test runs, and at other times."""

HIDDEN_SCOPE = "hidden"
"""Starts the scope of what the worker sends for itself. The names of the protocols that it uses follow."""

PytestOutcome = Literal["passed", "failed", "skipped", "not collected", "uses cutheal"]


class WorkerSetup(msgspec.Struct, frozen=True):
    """What a worker knows when it starts.

    Attributes:
        channel_fd: Its end of the channel.
        only_files: The files to collect, or none to collect what the command line selects.
        xdist_input: The `workerinput` of pytest-xdist, by which projects choose a database for each worker.
        keeps_bodies: Whether to report the start of each request that is made inside the process.
        temporary_directory: pytest's `basetemp`, if its parent must be that of the other workers.

    """

    channel_fd: int
    only_files: tuple[str, ...] = ()
    xdist_input: dict[str, str | int] | None = None
    keeps_bodies: bool = False
    temporary_directory: str | None = None


class CollectedTest(msgspec.Struct, frozen=True):
    """A selected test. `xdist_group` is the name in its mark of that name."""

    node_id: str
    path: str
    uses_cutheal: bool
    xdist_group: str | None = None
    has_fault_mark: bool = False


class Failure(msgspec.Struct, frozen=True):
    """An exception that failed a test.

    Attributes:
        phase: `setup`, `call` or `teardown`.
        exception: The name of its class.
        message: The first line of its message. It may contain secrets, so no report has it.
        traceback: The file and line of each frame, innermost first.

    """

    phase: str
    exception: str
    message: str
    traceback: tuple[tuple[str, int], ...]


class Collected(msgspec.Struct, frozen=True, tag=True):
    """The worker is ready for its first `RunTest`."""

    tests: tuple[CollectedTest, ...]


class BodyChanged(msgspec.Struct, frozen=True, tag=True):
    """The body of the test begins or ends. Setup and teardown are outside of it."""

    is_running: bool


class Phase(StrEnum):
    """The part of an application that has a request. In an unknown framework, all of it is the view."""

    BEFORE_VIEW = "before view"
    VIEW = "view"
    VIEW_HOOK = "view hook"
    """A method of a middleware that Django calls next to the view, such as `process_view`."""
    AFTER_VIEW = "after view"
    BACKGROUND = "background"


class Response(msgspec.Struct, frozen=True):
    """What an application has told its caller.

    Attributes:
        status: The HTTP status.
        location: The path to which it redirects, without identifiers.
        text: Its headers, its flash messages and its decoded body, if the operation is watched.
        is_uncaught: Whether it stands for an exception that no error handler of the application has taken.

    """

    status: int
    location: str | None = None
    text: bytes = b""
    is_uncaught: bool = False


class RequestStarted(msgspec.Struct, frozen=True, tag=True):
    """A WSGI or ASGI application has been called. The first name is shown, and a mark may use any."""

    number: int
    names: tuple[str, ...]


class PhaseChanged(msgspec.Struct, frozen=True, tag=True):
    """The request enters another part of the application, which may know its route."""

    phase: Phase
    name: str | None = None


class RequestFinished(msgspec.Struct, frozen=True, tag=True):
    """The application has returned. There is no response if other requests overlapped with this one."""

    response: Response | None


class Repeated(msgspec.Struct, frozen=True, tag=True):
    """The second attempt that `RunTest.repeat` has asked for begins, unless there is an obstacle."""

    obstacle: str | None = None


class TablesRead(msgspec.Struct, frozen=True, tag=True):
    """What a watched operation has changed in SQL databases since the last such message.

    Attributes:
        is_complete: Whether there is a database, and all of them could be read.
        large_tables: The tables of which not every change can be seen.
        call_id: The direct call that has made exactly these changes, or 0.

    """

    operation: int
    changes: tuple[tuple[Change, int], ...]
    is_complete: bool
    large_tables: tuple[str, ...] = ()
    call_id: int = 0


class CallStarted(msgspec.Struct, frozen=True, tag=True):
    """A client makes a request whose fault, if it gets one, is injected inside the process.

    Attributes:
        call: Identifies the request within its run.
        stack_id: The caller's stack in the journal.
        call_ids: As in `Request`.
        has_socket: Whether the client talks to a real server, as it does inside a test's transaction.
        is_forkable: Whether a fork of the process gets a copy of all that the request can change.

    """

    call: int
    time_ns: int
    protocol: WireProtocol
    address: str
    commands: tuple[Command, ...]
    stack_id: int
    call_ids: tuple[int, ...] = ()
    has_socket: bool = False
    is_forkable: bool = False
    preview: str | None = None


class CallEnded(msgspec.Struct, frozen=True, tag=True):
    """The database or the mock has executed that request."""

    call: int
    reply: Reply


class RolledBack(msgspec.Struct, frozen=True, tag=True):
    """The application has rolled back its transaction on a connection whose requests are reported here."""

    protocol: WireProtocol
    address: str


class Circumstance(StrEnum):
    """Something about a test that decides what can be checked in it."""

    HIDDEN_TRANSACTION = "the application does not see the test's transaction"
    VISIBLE_TRANSACTION = "the body sees that transaction, for the sake of its hooks, and gets no SQL faults"
    DEFERRED_HOOK = "an on_commit hook was held back"
    MOCKED_SLEEP = "the test has replaced sleep(), so the pauses of its code cannot be measured"


class CallResult(msgspec.Struct, frozen=True, tag=True):
    """A call from the body of a test into the project has ended.

    Attributes:
        call_id: The ID of its frame, as in `Request.call_ids`.
        number: Its position among the calls of the test that have sent requests.
        name: The function or the view, as findings name it.
        features: Digests that describe the returned value, or the class of the exception.
        exception: The name of that class, if it has raised.
        response: What a client would get, if it is a view.
        has_safe_method: Whether it is a view of Django whose request is not meant to change anything.
        is_atomic: Whether it is a view that its framework runs in one transaction in production.

    """

    call_id: int
    number: int
    name: str
    time_ns: int
    features: frozenset[int]
    exception: str | None = None
    response: Response | None = None
    has_safe_method: bool = False
    is_atomic: bool = False


class Background(msgspec.Struct, frozen=True, tag=True):
    """A thread or a task that the project has started, at the end of the body of the test.

    Attributes:
        entry: The file, the line and the name of the function that it runs.
        has_ended: Whether it has ended, unless some code has cancelled it or received its exception.
        has_loop: Whether it is written to do more than one job.
        exception: The class of the exception that has ended it.

    """

    kind: Literal["thread", "task"]
    entry: tuple[str, int, str]
    has_ended: bool
    has_loop: bool
    exception: str | None


class UnseenWrite(msgspec.Struct, frozen=True, tag=True):
    """The project has written to SQLite through a client that can get no fault."""

    verb: str
    table: str
    frame: Frame


Event = (
    BodyChanged
    | RequestStarted
    | PhaseChanged
    | RequestFinished
    | Repeated
    | TablesRead
    | CallStarted
    | CallEnded
    | RolledBack
    | CallResult
    | Circumstance
    | Background
    | UnseenWrite
)


class Events(msgspec.Struct, frozen=True, tag=True):
    """What has happened since the last message. The response concerns the last event."""

    events: tuple[Event, ...]


class ForkPoint(msgspec.Struct, frozen=True, tag=True):
    """The worker is about to begin an operation, and can run it in a fork first."""


class RunFinished(msgspec.Struct, frozen=True, tag=True):
    """A test has ended, and the worker is ready for the next `RunTest`.

    Attributes:
        outcome: The outcome of setup and call. Teardown often fails only because a connection was reset.
        failures: The failures of all three phases.
        reports: pytest's reports as JSON, if they were requested.
        has_failed_reset: Whether the reset hook raised after a fault, which may have broken its client.
        missing_hooks: What the installed libraries lack, as phrases.

    """

    outcome: PytestOutcome
    failures: tuple[Failure, ...] = ()
    reports: tuple[str, ...] = ()
    has_failed_reset: bool = False
    missing_hooks: tuple[str, ...] = ()


class ResetFailed(msgspec.Struct, frozen=True, tag=True):
    """The project's reset hook raised an exception."""

    traceback: str


class Watch(msgspec.Struct, frozen=True):
    """The operations whose effect is read from the servers.

    Attributes:
        operation: Its number, or None for all.
        usual_writes: The labels of its SQL writes in the reference run, if they are known.

    """

    operation: int | None = None
    usual_writes: tuple[str, ...] | None = None

    def covers(self, operation: int) -> bool:
        """Return whether the operation with this number is watched."""
        return self.operation in (None, operation)


class Repeat(msgspec.Struct, frozen=True):
    """The web request, or the call of the body, that is made twice in a row. The test sees it only once."""

    operation: int
    call: int | None = None
    function: str | None = None


class RunTest(msgspec.Struct, frozen=True, tag=True):
    """Run one test.

    Attributes:
        test: Its node ID.
        next_test: The test whose fixtures are kept. Without one, those of packages and the session are.
        resets_servers: Whether to call the project's reset hook first, because the last process could not.
        is_reported: Whether the user sees this run. It then returns reports, and may enter the debugger.
        has_fault: Whether a fault is armed. The reset hook then runs last.
        watch: The operations whose effect is needed.
        fork_at: The number of the operation before which to send `ForkPoint`.
        keeps_fixtures: Whether to keep the fixtures of the test's class and module for its next run.
        uses_sockets: Whether to leave connections to servers to the proxy, even in a test's transaction.
        defers_commit_hooks: Whether `on_commit` hooks wait for the test's transaction, as they usually do.
        repeat: What gets a second attempt.
        usual_real_s: How long its body and the whole test usually take, if that is known.

    """

    test: str
    next_test: str | None = None
    resets_servers: bool = False
    is_reported: bool = False
    has_fault: bool = False
    watch: Watch | None = None
    fork_at: int | None = None
    keeps_fixtures: bool = False
    uses_sockets: bool = False
    defers_commit_hooks: bool = False
    repeat: Repeat | None = None
    usual_real_s: tuple[float, float] | None = None


class Proceed(msgspec.Struct, frozen=True, tag=True):
    """The response to a message that is sent while a test runs.

    Attributes:
        fault: After `CallStarted`, the fault of that request.
        is_ignored: After `RequestStarted`, whether the application only stands in for a service.

    """

    fault: SweepFault | None = None
    is_ignored: bool = False


class Fork(msgspec.Struct, frozen=True, tag=True):
    """The response to `ForkPoint` that makes a fork run the watched operation. `Proceed` ends the forking."""

    has_fault: bool


FromWorker = Collected | Events | ForkPoint | RunFinished | ResetFailed
ToWorker = RunTest | Proceed | Fork


class Channel[Incoming]:
    """One end of a socket pair. It uses `read` and `write`, which are neither intercepted nor mocked."""

    def __init__(self, fd: int, decoder: msgspec.msgpack.Decoder[Incoming]) -> None:
        self.fd = fd
        self._decoder = decoder
        # A test may replace these functions, as pyfakefs does.
        self._read, self._write = os.read, os.write

    def send(self, message: FromWorker | ToWorker) -> None:
        """Send a message. If the other end is closed, the next `receive` reports that."""
        payload = msgspec.msgpack.encode(message)
        unsent = memoryview(_LENGTH.pack(len(payload)) + payload)
        try:
            while unsent:
                unsent = unsent[self._write(self.fd, unsent) :]
        except ConnectionError:
            return

    def receive(self) -> Incoming | None:
        """Return the next message, or None if the other end is closed."""
        header = self._read_exactly(_LENGTH.size)
        payload = header and self._read_exactly(_LENGTH.unpack(header)[0])
        return self._decoder.decode(payload) if payload else None

    def _read_exactly(self, size: int) -> bytes | None:
        data = b""
        while len(data) < size:
            try:
                chunk = self._read(self.fd, size - len(data))
            except ConnectionError:
                return None
            if not chunk:
                return None
            data += chunk
        return data

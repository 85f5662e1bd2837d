"""The messages between the sweep and a worker, which is a pytest process that runs tests on command.

The worker speaks first and waits for a response to each message. The sweep therefore knows in which part of a
test each request was sent.
"""

import os
import struct
from typing import Generic, Literal, TypeVar

import msgspec

WORKER_VARIABLE = "CUTHEAL_SWEEP_WORKER"
"""The environment variable that makes pytest a worker. It holds a `WorkerSetup` as JSON."""

_LENGTH = struct.Struct("!I")

Outcome = Literal["passed", "failed", "skipped", "not collected", "uses cutheal"]

Incoming = TypeVar("Incoming")


class WorkerSetup(msgspec.Struct, frozen=True):
    """What a worker knows when it starts.

    Attributes:
        channel_fd: Its end of the channel.
        only_files: The files to collect, or none to collect what the command line selects.
        xdist_input: The `workerinput` of pytest-xdist, by which projects choose a database for each worker.

    """

    channel_fd: int
    only_files: tuple[str, ...] = ()
    xdist_input: dict[str, str | int] | None = None


class CollectedTest(msgspec.Struct, frozen=True):
    """A selected test. `xdist_group` is the name in its mark of that name."""

    node_id: str
    path: str
    uses_cutheal: bool
    xdist_group: str | None = None


class Failure(msgspec.Struct, frozen=True):
    """An exception that failed a test. Its message may contain secrets, so only a digest is sent.

    Attributes:
        phase: `setup`, `call` or `teardown`.
        exception: The name of its class.
        message_digest: Differs between failures with different messages.
        traceback: The file and line of each frame, innermost first.

    """

    phase: str
    exception: str
    message_digest: str
    traceback: tuple[tuple[str, int], ...]


class Collected(msgspec.Struct, frozen=True, tag=True):
    """The worker is ready for its first `RunTest`."""

    tests: tuple[CollectedTest, ...]


class BodyChanged(msgspec.Struct, frozen=True, tag=True):
    """The body of the test begins or ends. Setup and teardown are outside of it."""

    is_running: bool


class EndpointStarted(msgspec.Struct, frozen=True, tag=True):
    """A web framework's test client passes a request, such as `POST /orders`, to the application."""

    name: str
    is_django: bool


class EndpointFinished(msgspec.Struct, frozen=True, tag=True):
    """The application has responded. The status is None if other requests overlapped with this one."""

    status: int | None


class AtomicChanged(msgspec.Struct, frozen=True, tag=True):
    """One of Django's `atomic` blocks begins or ends. Inside a `TestCase`, the server sees no commits."""

    event: Literal["begin", "commit", "rollback"]


class RunFinished(msgspec.Struct, frozen=True, tag=True):
    """A test has ended, and the worker is ready for the next `RunTest`.

    Attributes:
        outcome: The outcome of setup and call. Teardown often fails only because a connection was reset.
        failures: The failures of all three phases.
        reports: pytest's reports as JSON, if they were requested.
        has_failed_reset: Whether the reset hook raised after a fault, which may have broken its client.

    """

    outcome: Outcome
    failures: tuple[Failure, ...] = ()
    reports: tuple[str, ...] = ()
    has_failed_reset: bool = False


class ResetFailed(msgspec.Struct, frozen=True, tag=True):
    """The project's reset hook raised an exception."""

    traceback: str


class RunTest(msgspec.Struct, frozen=True, tag=True):
    """Run one test.

    Attributes:
        test: Its node ID.
        next_test: The test whose fixtures are kept. Without one, only session fixtures are kept.
        resets_servers: Whether to call the project's reset hook first, because the last process could not.
        is_reported: Whether the user sees this run. It then returns reports, and may enter the debugger.
        has_fault: Whether a fault is armed. Invocations are then numbered, and the reset hook runs last.

    """

    test: str
    next_test: str | None = None
    resets_servers: bool = False
    is_reported: bool = False
    has_fault: bool = False


class Proceed(msgspec.Struct, frozen=True, tag=True):
    """The response to a message that is sent while a test runs."""


Event = BodyChanged | EndpointStarted | EndpointFinished | AtomicChanged
FromWorker = Collected | Event | RunFinished | ResetFailed
ToWorker = RunTest | Proceed


class Channel(Generic[Incoming]):
    """One end of a socket pair. It uses `read` and `write`, which are neither intercepted nor mocked."""

    def __init__(self, fd: int, decoder: "msgspec.msgpack.Decoder[Incoming]") -> None:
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

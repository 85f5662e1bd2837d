"""The messages that a pytest process and its launcher exchange over their socket pair.

Every request has a number and gets exactly one response with the same number. Only `Died` is sent
unrequested. A process is identified by the number of the request that spawned it, because names and pids are
reused.

A frame is a length followed by a pickle. Pickle is safe here, because both ends are this package on the same
interpreter.
"""

import pickle
import struct
from collections.abc import Iterator
from pathlib import Path

from msgspec import Struct

from cutheal.harness.machine.processes.launch_spec import Exit, Launch, RunDirectory

LAUNCHER_LOG = "launcher.log"
"""The name of the launcher's own log file in its directory."""

_LENGTH = struct.Struct("!I")


class LauncherMessage(Struct, frozen=True, kw_only=True):
    """The base of all messages. A response carries the number of its request."""

    number: int


class LauncherStart(LauncherMessage, frozen=True, kw_only=True):
    """The first request, which configures the launcher. The response is `LauncherReady`."""

    directory: Path
    spawned_path: Path
    sys_path: tuple[str, ...]
    shared: RunDirectory | None
    allowed_users: tuple[int, ...] = ()


class ChildSpec(Struct, frozen=True):
    """Everything that a new child of the launcher needs to run its program.

    Attributes:
        number: The number of the `Spawn` request.
        launch: What to run.
        start: The launcher's configuration.
        launcher_pid: Lets the child detect that the launcher has already died.
        started_fd: The pipe on which the child reports that its setup is complete.
        signal_pipe_fd: The pipe from which a supervisor reads signals to forward. None if there is no
            supervisor.
    """

    number: int
    launch: Launch
    start: LauncherStart
    launcher_pid: int
    started_fd: int
    signal_pipe_fd: int | None


class LauncherReady(LauncherMessage, frozen=True, kw_only=True):
    """The launcher is initialized and accepts requests."""


class Spawn(LauncherMessage, frozen=True, kw_only=True):
    """Requests a new process. The response is `Spawned` or `StartRefused`."""

    launch: Launch


class Spawned(LauncherMessage, frozen=True, kw_only=True):
    """The process is running, and from now on dies with its launcher.

    `root_pid` is the ancestor of everything that it starts: the process itself, or its supervisor.
    """

    pid: int
    root_pid: int


class StartRefused(LauncherMessage, frozen=True, kw_only=True):
    """The process could not be started."""

    why: str


class Died(LauncherMessage, frozen=True, kw_only=True):
    """The process of request `number` has exited and was reaped. This is sent unrequested."""

    exit: Exit


class Signal(LauncherMessage, frozen=True, kw_only=True):
    """Sends `signal` to the process that request number `process` spawned. The response is `Signaled`."""

    process: int
    signal: int


class Signaled(LauncherMessage, frozen=True, kw_only=True):
    """Reports whether the process still existed to receive the signal."""

    delivered: bool


class Close(LauncherMessage, frozen=True, kw_only=True):
    """Kills and reaps all processes, and stops the launcher. The response is `Closed`."""


class Closed(LauncherMessage, frozen=True, kw_only=True):
    """The launcher is exiting. `survivors` lists the processes that outlived SIGKILL, as "name (pid N)"."""

    survivors: tuple[str, ...]


LauncherRequest = LauncherStart | Spawn | Signal | Close
LauncherResponse = LauncherReady | Spawned | StartRefused | Signaled | Closed | Died


def encode(message: LauncherRequest | LauncherResponse) -> bytes:
    """Serialize a message as one frame."""
    body = pickle.dumps(message)
    return _LENGTH.pack(len(body)) + body


class Decoder:
    """Reassembles messages from a byte stream, regardless of how the stream is chunked."""

    def __init__(self) -> None:
        self._buffer = bytearray()

    def feed(self, received: bytes) -> Iterator[LauncherRequest | LauncherResponse]:
        """Add received bytes, and yield every message that is now complete."""
        self._buffer += received
        while len(self._buffer) >= _LENGTH.size:
            (length,) = _LENGTH.unpack_from(self._buffer)
            end = _LENGTH.size + length
            if len(self._buffer) < end:
                return
            body = bytes(self._buffer[_LENGTH.size : end])
            del self._buffer[:end]
            yield pickle.loads(body)

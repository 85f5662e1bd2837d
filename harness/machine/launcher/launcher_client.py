"""The pytest side of the connection to the launcher.

A reader thread handles the launcher's messages as they arrive, so `Process.exit` and `is_alive` are always
current. Once the launcher is lost, every request fails immediately with `LauncherDied`.
"""

import contextlib
import itertools
import os
import select
import signal
import socket
import subprocess
import sys
import threading
from collections.abc import Sequence
from pathlib import Path
from typing import Self

from cutheal.execution.clock import monotonic
from cutheal.harness.machine.containers.container_process import ContainerProcess
from cutheal.harness.machine.kernel import linux
from cutheal.harness.machine.launcher import launcher_protocol
from cutheal.harness.machine.launcher.launcher_protocol import LauncherRequest, LauncherResponse
from cutheal.harness.machine.logs.log_tail import last_lines
from cutheal.harness.machine.processes import process_tree
from cutheal.harness.machine.processes.launch_spec import Launch, RunDirectory, signal_name
from cutheal.harness.machine.processes.process import Process
from cutheal.harness.machine.processes.process_errors import LauncherDied, LaunchRefused, ProcessesSurvived
from cutheal.harness.machine.sockets.allowed_users import LAUNCHER_MODULE

START_TIMEOUT_REAL_S = 60.0
"""Long enough for imports, and for new interpreters under a debugger on a busy machine."""
RESPONSE_TIMEOUT_REAL_S = 10.0
STOP_TIMEOUT_REAL_S = 5.0
SIGNAL_CHECK_INTERVAL_MS = 100
"""A signal that arrives just before poll() does not interrupt it, so the wait wakes up this often."""
SPAWNED_FILE = "spawned.txt"
_CHUNK_BYTES = 64 * 1024


class PendingRequests:
    """A batch of requests whose responses are awaited together.

    The wait uses a socket pair instead of a lock. An interrupted lock occasionally raises "release unlocked
    lock" instead of KeyboardInterrupt, and pytest would then continue.
    """

    def __init__(self, requests: Sequence[LauncherRequest]) -> None:
        self.requests = {request.number: request for request in requests}
        self.responses: dict[int, LauncherResponse | Process] = {}
        self._done_reader, self._done_writer = socket.socketpair()

    def wait(self, within_real_s: float) -> None:
        """Block until the last response arrives or `end` is called. Raises TimeoutError."""
        deadline = monotonic() + within_real_s
        poller = select.poll()  # select() cannot handle descriptors above 1023.
        poller.register(self._done_reader, select.POLLIN)
        while not poller.poll(SIGNAL_CHECK_INTERVAL_MS):
            if monotonic() >= deadline:
                raise TimeoutError

    def close(self) -> None:
        """Give up the waiting side, also if an interrupt has come before the wait."""
        self._done_reader.close()

    def add_response(self, number: int, response: LauncherResponse | Process) -> None:
        """Record a response. The last one ends the wait."""
        self.responses[number] = response
        if len(self.responses) == len(self.requests):
            self.end()

    def end(self) -> None:
        """End the wait, even if responses are missing."""
        self._done_writer.close()


class Launcher(contextlib.AbstractContextManager["Launcher"]):
    """The handle of this process's launcher. Start it from the main thread, and close it at the end.

    Example:
        with Launcher.start(directory) as launcher:
            launcher.spawn(Launch(name="s1", log_path=directory / "s1.log", argv=("true",)))
    """

    def __init__(self, directory: Path, popen: subprocess.Popen[bytes], channel: socket.socket) -> None:
        """Use `Launcher.start`."""
        self.directory = directory
        self.pid = popen.pid
        self._popen = popen
        self._channel = channel
        self._numbers = itertools.count()
        self._send_lock = threading.Lock()
        self._pending: dict[int, PendingRequests] = {}
        self._processes: dict[int, Process] = {}
        self._death: LauncherDied | None = None
        self._closing = False
        self._reader = threading.Thread(
            target=self._read_messages, name="cutheal-launcher-reader", daemon=True
        )

    @classmethod
    def start(
        cls,
        directory: Path,
        *,
        spawned_path: Path | None = None,
        shared: RunDirectory | None = None,
        allowed_users: tuple[int, ...] = (),
    ) -> Self:
        """Start a launcher and wait until it is ready.

        Args:
            directory: The launcher creates it, and removes it if this process dies without `close`.
                Pass a path that does not exist yet, so that no crash can leave it behind.
            spawned_path: The file that gets a line "NAME PID" per process. The default is spawned.txt in
                `directory`.
            shared: The directory of the whole run. The launcher removes it too if both this process and the
                directory's owner die, because a killed xdist controller cannot.
            allowed_users: The further accounts that may connect to the listeners of its helper processes.

        Raises:
            LauncherDied: The launcher did not start.
            RuntimeError: This is not the main thread. The kernel ties the launcher's life to the thread that
                starts it.
        """
        if threading.current_thread() is not threading.main_thread():
            raise RuntimeError(
                "start the launcher from the main thread: it dies with the thread that starts it. "
                "If this is a worker of pytest-xdist, run `pip install 'pytest-xdist>=3.6'`"
            )
        ours, theirs = socket.socketpair()
        with theirs:
            launcher = cls(directory, _execute(theirs.fileno()), ours)
        launcher._reader.start()
        start = launcher_protocol.LauncherStart(
            number=next(launcher._numbers),
            directory=directory,
            spawned_path=spawned_path or directory / SPAWNED_FILE,
            sys_path=tuple(sys.path),
            shared=shared,
            allowed_users=allowed_users,
        )
        try:
            launcher._request([start], START_TIMEOUT_REAL_S)
        except BaseException:
            launcher.close()
            raise
        return launcher

    def __exit__(self, *_: object) -> None:
        self.close()

    @property
    def processes(self) -> list[Process]:
        """The running processes, in the order in which they were spawned."""
        return [process for _, process in sorted(self._processes.items()) if process.is_alive]

    @property
    def is_alive(self) -> bool:
        """Whether the launcher still accepts requests, as far as this process knows."""
        return self._death is None and not self._closing

    def spawn(self, launch: Launch) -> Process:
        """Start one process, as `spawn_all` does."""
        return self.spawn_all([launch])[0]

    def fork(self, name: str, directory: Path, entry: str, *argv: str) -> Process:
        """Run "module:function" in a new process that logs to NAME.log in `directory`."""
        return self.spawn(Launch(name=name, log_path=directory / f"{name}.log", argv=argv, entry=entry))

    def spawn_all(self, launches: Sequence[Launch]) -> list[Process]:
        """Start processes concurrently, and return once each of them is tied to the launcher's life.

        Raises:
            LaunchRefused: At least one could not be started. The others keep running.
            LauncherDied: The launcher is gone.
        """
        requests = [launcher_protocol.Spawn(number=next(self._numbers), launch=launch) for launch in launches]
        responses = self._request(requests, START_TIMEOUT_REAL_S)
        refused = [
            response.why for response in responses if isinstance(response, launcher_protocol.StartRefused)
        ]
        if refused:
            raise LaunchRefused("; ".join(refused))
        return [response for response in responses if isinstance(response, Process)]

    def signal_process(self, spawn_number: int, signal_number: int) -> bool:
        """Signal the process that the request with this number spawned. Return whether it still existed."""
        request = launcher_protocol.Signal(
            number=next(self._numbers), process=spawn_number, signal=signal_number
        )
        (response,) = self._request([request], RESPONSE_TIMEOUT_REAL_S)
        return isinstance(response, launcher_protocol.Signaled) and response.delivered

    def raise_if_lost(self) -> None:
        """Raise LauncherDied when the launcher is gone."""
        if self._death is not None:
            raise LauncherDied(self._death.how, self._death.lost)

    def close(self) -> None:
        """Kill and reap all processes, and stop the launcher. This is safe if the launcher has already died.

        Raises:
            ProcessesSurvived: Some processes outlived SIGKILL. All others have been stopped.
        """
        if self._closing:
            return
        self._closing = True
        survivors = self._request_close()
        self._reader.join()
        self._channel.close()
        if survivors:
            raise ProcessesSurvived(survivors)

    def _request_close(self) -> tuple[str, ...]:
        self._popen.send_signal(signal.SIGCONT)
        try:
            (response,) = self._request(
                [launcher_protocol.Close(number=next(self._numbers))], STOP_TIMEOUT_REAL_S
            )
        except LauncherDied:
            self._popen.kill()
            with contextlib.suppress(OSError):  # The socket may already be disconnected.
                self._channel.shutdown(socket.SHUT_RDWR)
            return ()
        return response.survivors if isinstance(response, launcher_protocol.Closed) else ()

    def _request(
        self, requests: Sequence[LauncherRequest], within_real_s: float
    ) -> list[LauncherResponse | Process]:
        """Send the requests together, and return their responses in the same order."""
        if not requests:  # No response would end the wait.
            return []
        try:
            with contextlib.ExitStack() as cleanup:
                with self._send_lock:
                    self.raise_if_lost()
                    pending = cleanup.enter_context(contextlib.closing(PendingRequests(requests)))
                    self._pending.update(dict.fromkeys(pending.requests, pending))
                    with contextlib.suppress(OSError):  # The reader thread ends the wait for a lost launcher.
                        self._channel.sendall(b"".join(map(launcher_protocol.encode, requests)))
                pending.wait(within_real_s)
        except TimeoutError:
            states = linux.thread_states(self.pid)
            description = (
                f"launcher (pid {self.pid}, state {states}) did not respond within {within_real_s} s"
            )
            raise LauncherDied(description, self._process_labels()) from None
        if len(pending.responses) < len(requests):
            self.raise_if_lost()
        return [pending.responses[request.number] for request in requests]

    def _read_messages(self) -> None:
        """Handle the launcher's messages until it exits. This is the body of the reader thread."""
        decoder = launcher_protocol.Decoder()
        with contextlib.suppress(ConnectionResetError):
            while received := self._channel.recv(_CHUNK_BYTES):
                for message in decoder.feed(received):
                    self._dispatch(message)  # type: ignore[arg-type]
        self._handle_launcher_exit()

    def _dispatch(self, message: LauncherResponse) -> None:
        if isinstance(message, launcher_protocol.Died):
            self._processes.pop(message.number).exit = message.exit
            return
        pending = self._pending.pop(message.number)
        request = pending.requests[message.number]
        response: LauncherResponse | Process = message
        if isinstance(message, launcher_protocol.Spawned) and isinstance(request, launcher_protocol.Spawn):
            process_class = ContainerProcess if request.launch.container else Process
            response = self._processes[message.number] = process_class(self, message, request.launch)
        pending.add_response(message.number, response)

    def _handle_launcher_exit(self) -> None:
        """Record why the launcher exited, and end the waits of all pending requests."""
        self._reap()
        with self._send_lock:
            self._death = LauncherDied(self._describe_exit(), self._process_labels())
            abandoned = set(self._pending.values())
            self._pending.clear()
        if not linux.LINUX:  # Without PR_SET_PDEATHSIG, the children have outlived the launcher.
            roots = [process.root_pid for process in list(self._processes.values())]
            process_tree.send(signal.SIGKILL, linux.with_descendants(roots))
        for pending in abandoned:
            pending.end()

    def _reap(self) -> None:
        try:
            self._popen.wait(STOP_TIMEOUT_REAL_S)
        except subprocess.TimeoutExpired:
            self._popen.kill()
            self._popen.wait()

    def _process_labels(self) -> tuple[str, ...]:
        return tuple(f"{process.name} (pid {process.pid})" for process in list(self._processes.values()))

    def _describe_exit(self) -> str:
        code = self._popen.returncode
        if self._closing:
            return f"launcher (pid {self.pid}) is closed"
        if code < 0:
            return f"launcher (pid {self.pid}) was killed by {signal_name(-code)}"
        log = last_lines(self.directory / launcher_protocol.LAUNCHER_LOG, 20)
        description = f"launcher (pid {self.pid}) exited with status {code}; its log ends with:"
        return "\n    ".join([description, *log])


def _execute(channel_fd: int) -> subprocess.Popen[bytes]:
    """Start the launcher in its own session, so that Ctrl-C reaches only pytest."""
    return subprocess.Popen(
        [
            sys.executable,
            "-P",
            "-m",
            LAUNCHER_MODULE,
            str(channel_fd),
            str(os.getpid()),
        ],
        pass_fds=[channel_fd],
        stdin=subprocess.DEVNULL,
        start_new_session=True,
    )

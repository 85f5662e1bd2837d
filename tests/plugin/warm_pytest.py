"""Starts inner pytest runs as forks of `pytest_fork_server.py`, which has already imported everything.

A new interpreter would spend most of an inner run's CPU time on importing pytest and the harness. A fork has
its own working directory, environment, arguments, output and workers. Tests of how an interpreter starts use
`subprocess` instead.
"""

import json
import os
import signal
import subprocess
import sys
import tempfile
from collections.abc import Mapping, Sequence
from multiprocessing import connection
from pathlib import Path
from types import TracebackType
from typing import IO, Self

FORK_SERVER = Path(__file__).with_name("pytest_fork_server.py")
DISABLED_PLUGINS = " ".join(
    f"-p no:{name}" for name in ("hypothesispytest", "schemathesis", "anyio", "platformdirs")
)
"""Inner runs never need these plugins, and importing them would take three quarters of their CPU time."""

DEV_NULL = Path(os.devnull)
RUN_TIMEOUT_REAL_S = 600.0
"""The timeout for a run that hangs. The longest takes 20 s on a quiet machine."""


class Run:
    """An inner run in progress, with the part of the `Popen` interface that tests use."""

    def __init__(self, replies: IO[bytes]) -> None:
        self._replies = replies
        self.pid = int(replies.readline())
        self.returncode: int | None = None

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        if kind is not None:
            self.kill()
        self.wait()

    def poll(self, within_real_s: float = 0) -> int | None:
        if self.returncode is None and connection.wait([self._replies], within_real_s):
            self.returncode = int(self._replies.readline())
        return self.returncode

    def wait(self, within_real_s: float = RUN_TIMEOUT_REAL_S) -> int:
        status = self.poll(within_real_s)
        if status is None:
            raise subprocess.TimeoutExpired(f"pytest (pid {self.pid})", within_real_s)
        return status

    def terminate(self) -> None:
        if self.poll() is None:
            os.kill(self.pid, signal.SIGTERM)

    def kill(self) -> None:
        if self.poll() is None:
            os.kill(self.pid, signal.SIGKILL)


class WarmPytest:
    """A context manager for the fork server, which starts when the first inner run needs it."""

    def __init__(self) -> None:
        self._server: subprocess.Popen[bytes] | None = None

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        if self._server is not None:
            self._server.communicate()

    def start(
        self,
        arguments: Sequence[str],
        *,
        directory: Path,
        environment: Mapping[str, str] = os.environ,
        stdin: Path = DEV_NULL,
        stdout: Path,
        stderr: Path,
    ) -> Run:
        """Run pytest in a directory as `python -m pytest` would, in a session of its own.

        The run must end before the next one starts.
        """
        self._server = self._server or self._start()
        request = [str(directory), dict(environment), list(arguments), *map(str, [stdin, stdout, stderr])]
        return Run(self._send(self._server, json.dumps(request)))

    def _start(self) -> "subprocess.Popen[bytes]":
        with tempfile.TemporaryDirectory() as empty:
            pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
            command = [sys.executable, "-P", str(FORK_SERVER), *DISABLED_PLUGINS.split()]
            server = subprocess.Popen(command, cwd=empty, bufsize=0, **pipes)
            self._send(server, "").readline()
        return server

    def _send(self, server: "subprocess.Popen[bytes]", request: str) -> IO[bytes]:
        server.stdin.write(f"{request}\n".encode())
        return server.stdout

"""Inner runs of pytest that are forked from a process which has imported everything: `forks.py`.

A new interpreter would take most of an inner run's processor time to import pytest and the harness. The fork
has nothing else of its parent: directory, environment, arguments, output and workers are its own, and it
ends as any interpreter does. How an interpreter starts is tested where `subprocess` is used.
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

FORKS = Path(__file__).with_name("forks.py")
WITHOUT = " ".join(f"-p no:{name}" for name in ("hypothesispytest", "schemathesis", "anyio", "platformdirs"))
"""Plugins that an inner run never needs: importing them costs it three seconds of processor time of four."""

NOTHING = Path(os.devnull)
ENDS_WITHIN_REAL_S = 600.0
"""Ends a run that hangs. The longest takes 20 s on a quiet machine."""


class Run:
    """An inner run that goes on; has what tests use of a `Popen`."""

    def __init__(self, told: IO[bytes]) -> None:
        self._told = told
        self.pid = int(told.readline())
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
        if self.returncode is None and connection.wait([self._told], within_real_s):
            self.returncode = int(self._told.readline())
        return self.returncode

    def wait(self, within_real_s: float = ENDS_WITHIN_REAL_S) -> int:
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
    """The parent of inner runs, started for the first of them; a context manager."""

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
        stdin: Path = NOTHING,
        stdout: Path,
        stderr: Path,
    ) -> Run:
        """Run pytest in a directory as `python -m pytest` would, in a session of its own.

        It has to end before the next one is started.
        """
        self._server = self._server or self._start()
        order = [str(directory), dict(environment), list(arguments), *map(str, [stdin, stdout, stderr])]
        return Run(self._ask(self._server, json.dumps(order)))

    def _start(self) -> "subprocess.Popen[bytes]":
        with tempfile.TemporaryDirectory() as empty:
            pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
            command = [sys.executable, "-P", str(FORKS), *WITHOUT.split()]
            server = subprocess.Popen(command, cwd=empty, bufsize=0, **pipes)
            self._ask(server, "").readline()
        return server

    def _ask(self, server: "subprocess.Popen[bytes]", order: str) -> IO[bytes]:
        server.stdin.write(f"{order}\n".encode())
        return server.stdout

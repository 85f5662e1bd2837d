"""Python programs that run under an interceptor, as a project's tests would."""

import subprocess
import sys
import textwrap
from itertools import count
from pathlib import Path

from cutheal.harness.faults.sweep_faults import SweepFault
from cutheal.harness.machine.waits.waiting import START_REAL_S
from cutheal.harness.network.protocols.commands import CommandEffect
from cutheal.harness.sweep.interception.interceptor import Interceptor
from cutheal.harness.sweep.interception.records import FaultChooser, Request

PRELUDE = """\
import os, socket, sys
from cutheal.harness.sweep.interception.hooks import install_hooks, set_scope
install_hooks()
"""


class Clients:
    """Writes programs to a directory and runs them. Keyword arguments become their global variables."""

    def __init__(self, interceptor: Interceptor, directory: Path) -> None:
        self.interceptor = interceptor
        self.directory = directory
        self._numbers = count()

    def start(self, source: str, **variables: object) -> subprocess.Popen[str]:
        path = self.directory / f"client_{next(self._numbers)}.py"
        assignments = "".join(f"{name} = {value!r}\n" for name, value in variables.items())
        path.write_text(PRELUDE + assignments + textwrap.dedent(source), encoding="utf-8")
        pipes = dict.fromkeys(("stdin", "stdout", "stderr"), subprocess.PIPE)
        return self.interceptor.start(
            [sys.executable, "-u", str(path)], cwd=self.directory, text=True, **pipes
        )

    def run(self, source: str, **variables: object) -> list[str]:
        """Return the lines that the program printed."""
        return finish(self.start(source, **variables))

    def requests_of(self, source: str, **variables: object) -> list[Request]:
        """Return the requests of the program, without those that open or close a connection."""
        self.run(source, **variables)
        return [
            request
            for request in self.interceptor.take_requests()
            if request.effect > CommandEffect.HANDSHAKE
        ]


def finish(process: subprocess.Popen[str]) -> list[str]:
    output, errors = process.communicate(timeout=START_REAL_S)
    assert (process.returncode, errors) == (0, ""), errors
    return output.splitlines()


def once(fault: SweepFault, label: str) -> FaultChooser:
    """Return a chooser that faults the first request with this label."""
    faults = [fault]
    return lambda request: faults.pop() if faults and request.label == label else None


def functions(request: Request) -> list[str]:
    """Return the functions of the client program that are on a request's stack, innermost first."""
    return [frame.function for frame in request.stack if Path(frame.path).name.startswith("client_")]

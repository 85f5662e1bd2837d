"""Runs `python -m cutheal.nodecore` as a child process of the test."""

import json
import signal
import subprocess
import sys
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import requests

from cutheal.harness.machine.logs.log_tail import last_lines
from cutheal.harness.machine.waits.waiting import wait_for
from tests.doubles.bound import bound
from tests.doubles.forked import Forked

START_REAL_S = 30.0
"""The startup timeout, which allows for all imports on a loaded machine."""


@dataclass(frozen=True, slots=True)
class NodeProcess:
    """A running node and an HTTP session for it."""

    process: subprocess.Popen[str]
    ready: dict[str, Any]
    log: Path
    session: requests.Session

    def request(self, method: str, path: str, peer: bool = False, **kwargs: Any) -> requests.Response:
        url = self.ready["peer_url" if peer else "client_url"]
        return self.session.request(method, url + path, timeout=START_REAL_S, **kwargs)

    def state(self) -> dict[str, Any]:
        found: dict[str, Any] = self.request("GET", "/cutheal/state").json()
        return found

    def await_state(self, name: str, accept: Any) -> dict[str, Any]:
        return wait_for(name, self.state, accept, START_REAL_S)

    def log_text(self) -> str:
        return self.log.read_text()

    def terminate(self) -> int:
        self.process.send_signal(signal.SIGTERM)
        return self.process.wait(START_REAL_S)


@contextmanager
def node_process(directory: Path, *flags: str, prefix: Sequence[str] = ()) -> Iterator[NodeProcess]:
    """Start a node and wait for its ready line. On exit, send SIGTERM, and kill the node if that times out.

    The log goes to `directory`. `flags` are the node's arguments, and `prefix` is a wrapper command that
    execs the node.
    """
    name = flags[flags.index("--name") + 1] if "--name" in flags else "node"
    log = directory / f"{name}.log"
    with log.open("w") as stderr:
        argv, streams = ["cutheal.nodecore.__main__", *flags], {"stdout": subprocess.PIPE, "stderr": stderr}
        if prefix:
            process = subprocess.Popen(bound([*prefix, sys.executable, "-m", *argv]), text=True, **streams)
        else:
            process = Forked(argv, text=True, **streams)
    session = requests.Session()
    session.trust_env = False
    try:
        assert process.stdout is not None
        line = process.stdout.readline()
        assert line, f"the node ended before it was ready: {last_lines(log, 50)}"
        yield NodeProcess(process, json.loads(line), log, session)
    finally:
        session.close()
        _terminate(process)


def _terminate(process: subprocess.Popen[str]) -> None:
    if process.poll() is None:
        process.terminate()
    try:
        process.wait(START_REAL_S)
    except subprocess.TimeoutExpired:
        process.kill()
        process.wait()
        raise
    finally:
        assert process.stdout is not None
        process.stdout.close()

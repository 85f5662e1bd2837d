"""Fixtures that run `cutheal up` as a subprocess and connect to it with an HTTP client or a browser."""

import json
import signal
import subprocess
import sys
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import TYPE_CHECKING, Any

import pytest
import requests

from tests.report.conftest import FOUND, PLAIN

if TYPE_CHECKING:
    from playwright.sync_api import Browser

UP_COMMAND = [sys.executable, "-m", "cutheal.harness.cli", "up"]
TIMEOUT_REAL_S = 60.0
SAVE_TIMEOUT_REAL_S = 400.0
"""`save` runs its test many times."""


class ControlClient:
    """A client of the control API: `client.execute(command="heal")`."""

    def __init__(self, url: str) -> None:
        self.url = url
        self.session = requests.Session()
        self.session.trust_env = False

    def post(self, command: dict[str, Any], route: str = "/commands") -> requests.Response:
        timeout_s = SAVE_TIMEOUT_REAL_S if command.get("command") == "save" else TIMEOUT_REAL_S
        return self.session.post(self.url + route, json=command, timeout=timeout_s)

    def execute(self, **fields: Any) -> dict[str, Any]:
        """Send a command, assert that it succeeded, and return the response."""
        response = self.post(fields)
        assert response.status_code == 200, response.text
        return dict(response.json())

    def state(self) -> dict[str, Any]:
        return dict(self.session.get(f"{self.url}/cluster", timeout=TIMEOUT_REAL_S).json())

    def events(self, after: int = 0) -> Iterator[tuple[str, dict[str, Any]]]:
        """Yield the kind and the data of each server-sent event as it arrives."""
        with self.session.get(
            f"{self.url}/events", params={"after": after}, stream=True, timeout=TIMEOUT_REAL_S
        ) as response:
            kind = ""
            for line in response.iter_lines(chunk_size=1, decode_unicode=True):
                name, _, value = line.partition(": ")
                if name == "event":
                    kind = value
                if name == "data":
                    yield kind, json.loads(value)


@contextmanager
def running_cluster(arguments: Sequence[str] = (), directory: Path | None = None) -> Iterator[ControlClient]:
    """Run `cutheal up` for the duration of the block, and check that Ctrl-C then makes it exit with 0."""
    with subprocess.Popen(
        [*UP_COMMAND, "--json", *arguments], stdout=subprocess.PIPE, text=True, cwd=directory
    ) as up:
        try:
            assert up.stdout
            client = ControlClient(json.loads(up.stdout.readline())["control"])
            with client.session:
                yield client
            up.send_signal(signal.SIGINT)
            assert up.wait(TIMEOUT_REAL_S) == 0
        finally:
            up.kill()


@contextmanager
def chromium() -> Iterator[Browser]:
    """Launch a browser that resolves `other.example` to loopback, as happens with DNS rebinding."""
    from playwright.sync_api import sync_playwright  # noqa: PLC0415 - slow to import

    with sync_playwright() as playwright:
        resolver_rules = "--host-resolver-rules=MAP other.example 127.0.0.1"
        yield playwright.chromium.launch(executable_path=FOUND, args=[*PLAIN, resolver_rules])


@pytest.fixture(scope="module")
def browser() -> Iterator[Browser]:
    """A browser that the tests of a module share, because Playwright refuses to start twice in a thread."""
    if FOUND is None:
        pytest.skip("no chromium on PATH (apt install chromium)")
    with chromium() as browser:
        yield browser


@pytest.fixture(scope="module")
def client() -> Iterator[ControlClient]:
    """A client of a three-node nodecore cluster that a module shares. Each test must leave it fault-free.

    No test waits for the nodes' timers, so those are slowed down. Fast heartbeats would take 10% of a CPU.
    """
    with running_cluster(["--time-scale", "0.25"]) as client:
        yield client

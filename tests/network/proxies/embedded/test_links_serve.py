"""The command `cutheal links serve`."""

import json
import signal
import socket
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

import psutil
import pytest
import requests

from cutheal.harness import cli
from cutheal.harness.machine.waits.waiting import wait_for
from cutheal.harness.network.proxies.backends import locate

LIMIT_REAL_S = 60.0
COMMAND = (sys.executable, "-m", "cutheal.harness.cli", "links", "serve")


@contextmanager
def serving(*arguments: str) -> Iterator[tuple[subprocess.Popen[str], str]]:
    """Run the command for the duration of the block. Yield its process and its first line of output."""
    with subprocess.Popen([*COMMAND, *arguments], stdout=subprocess.PIPE, text=True) as process:
        try:
            yield process, process.stdout.readline()
        finally:
            process.kill()


def get_json(url: str) -> Any:
    with requests.Session() as session:
        session.trust_env = False
        return session.get(url, timeout=LIMIT_REAL_S).json()


BACKENDS = [
    "embedded",
    pytest.param("toxiproxy", marks=pytest.mark.skipif(locate() is None, reason="no Toxiproxy")),
]


@pytest.mark.parametrize("backend", BACKENDS)
def test_it_serves_until_sigint(backend: str) -> None:
    with serving("--backend", backend, "--port", "0", "--json") as (process, line):
        printed = json.loads(line)
        assert (printed["backend"], printed["version"]) == (backend, "2.12.0")
        assert get_json(printed["api"] + "/version").get("backend", "toxiproxy") == backend
        assert psutil.pid_exists(printed["pid"])
        process.send_signal(signal.SIGINT)
        assert process.wait(LIMIT_REAL_S) == 0
        wait_for(
            "the server to be gone", lambda: psutil.pid_exists(printed["pid"]), lambda exists: not exists, 10
        )


def test_it_prints_its_backend_and_url_in_one_line() -> None:
    with socket.create_server(("127.0.0.1", 0)) as free:
        port = free.getsockname()[1]
    with serving("--port", str(port), "--seed", "3") as (_, line):
        assert line.startswith("links  embedded ")
        assert "(API of Toxiproxy 2.12.0)" in line
        assert f" http://127.0.0.1:{port}/" in line
        assert get_json(line.split()[-1]) == {}


@pytest.mark.parametrize("backend", BACKENDS)
def test_a_port_in_use_is_reported_in_one_line_with_status_1(
    backend: str, capsys: pytest.CaptureFixture[str]
) -> None:
    """Toxiproxy itself would keep running without an API."""
    with socket.create_server(("127.0.0.1", 0)) as taken:
        port = taken.getsockname()[1]
        assert cli.main(["links", "serve", "--backend", backend, "--port", str(port)]) == 1
    printed = f"cutheal: cannot listen on 127.0.0.1:{port}: address already in use; use --port 0"
    assert capsys.readouterr().err.startswith(printed)


@pytest.mark.parametrize(
    ("arguments", "named"),
    [
        (["--port", "65536"], "65536"),
        (["--port", "http"], "http"),
        (["--backend", "toxiproxy", "--seed", "3"], "--seed 3"),
    ],
)
def test_an_invalid_option_is_reported_in_one_line_with_status_64(
    arguments: list[str], named: str, capsys: pytest.CaptureFixture[str]
) -> None:
    with pytest.raises(SystemExit) as end:
        sys.exit(cli.main(["links", "serve", *arguments]))
    assert end.value.code == 64
    assert named in capsys.readouterr().err.splitlines()[-1]


@pytest.mark.skipif(locate() is None, reason="no Toxiproxy on this machine")
def test_it_survives_a_suspended_toxiproxy_and_exits_with_a_dead_one() -> None:
    """A stopped child (Ctrl-Z, then `bg`) causes the same SIGCHLD as one that has exited."""
    with serving("--backend", "toxiproxy", "--port", "0", "--json") as (process, line):
        printed = json.loads(line)
        server = psutil.Process(printed["pid"])
        server.suspend()
        wait_for("the server to stop", server.status, lambda seen: seen == psutil.STATUS_STOPPED, 10)
        server.resume()
        with pytest.raises(subprocess.TimeoutExpired):
            process.wait(0.5)
        assert get_json(printed["api"] + "/version") == {"version": "2.12.0"}
        server.kill()
        assert process.wait(LIMIT_REAL_S) == 4

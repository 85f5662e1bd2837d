"""Fixtures that simulate a machine on which Toxiproxy is not installed."""

import hashlib
import os
import shutil
import socket
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager, redirect_stderr, redirect_stdout
from functools import partial
from http.server import SimpleHTTPRequestHandler, ThreadingHTTPServer
from io import StringIO
from pathlib import Path
from typing import NamedTuple

import pytest

from cutheal.harness import cli
from tests.doubles.peer import serving


@pytest.fixture(autouse=True)
def machine(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> Iterator[Path]:
    """A directory with an empty cache, and a `bin` that is on a PATH without any Toxiproxy.

    Afterwards, the cache may contain only servers, and no temporary file may remain.
    """
    go = shutil.which("go")
    if go is not None:
        cache = subprocess.run([go, "env", "GOCACHE"], capture_output=True, text=True, check=True).stdout
        monkeypatch.setenv("GOCACHE", cache.strip())
    monkeypatch.delenv("TOXIPROXY_SERVER", raising=False)
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "cache"))
    monkeypatch.setenv("TMPDIR", str(tmp_path / "tmp"))
    (tmp_path / "tmp").mkdir()
    monkeypatch.setattr("tempfile.tempdir", None)
    without_server = [
        directory
        for directory in os.environ["PATH"].split(os.pathsep)
        if not (Path(directory) / "toxiproxy-server").exists()
    ]
    monkeypatch.setenv("PATH", os.pathsep.join([str(tmp_path / "bin"), *without_server]))
    yield tmp_path
    cached = {path for path in (tmp_path / "cache" / "cutheal").rglob("*") if path.is_file()}
    assert cached - {pinned(tmp_path), custom(tmp_path)} == set()
    assert [*(tmp_path / "tmp").iterdir()] == []


@pytest.fixture
def refusing() -> Iterator[str]:
    """An address that is bound but not listening, so that connections are refused."""
    with socket.socket() as held:
        held.bind(("127.0.0.1", 0))
        yield f"127.0.0.1:{held.getsockname()[1]}"


class CommandResult(NamedTuple):
    """A command's exit code and output."""

    code: int
    out: str
    err: str


def toxiproxy(*arguments: str) -> CommandResult:
    """Run `cutheal toxiproxy` with these arguments."""
    with redirect_stdout(StringIO()) as out, redirect_stderr(StringIO()) as err:
        code = cli.main(["toxiproxy", *arguments])
    return CommandResult(code, out.getvalue(), err.getvalue())


def pinned(machine: Path) -> Path:
    return machine / "cache" / "cutheal" / "toxiproxy" / "2.12.0" / "toxiproxy-server"


def custom(machine: Path) -> Path:
    return machine / "cache" / "cutheal" / "toxiproxy" / "custom" / "toxiproxy-server"


def sha256(path: Path) -> str:
    return hashlib.sha256(path.read_bytes()).hexdigest()


@contextmanager
def web(directory: Path) -> Iterator[str]:
    handler = partial(SimpleHTTPRequestHandler, directory=str(directory))
    with serving(ThreadingHTTPServer(("127.0.0.1", 0), handler)) as server:
        yield f"http://127.0.0.1:{server.server_port}"


def script(path: Path, text: str) -> Path:
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(text)
    path.chmod(0o755)
    return path

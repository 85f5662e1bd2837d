"""Follows docs/guides/sweep.md step by step, and compares what it shows with the real output."""

import os
import re
import shlex
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.pages import DOCS, ROOT, examples
from tests.sweep.servers import running_redis

pytestmark = [pytest.mark.slow, pytest.mark.takes_long]

GUIDE = DOCS / "guides/sweep.md"
MODULE, TEST, FIX, REGRESSION_TEST, RESET_HOOK = examples(GUIDE, "py")
SWEEP, ACCEPT, SWEEP_IN_CI = (commands.splitlines()[0] for commands in examples(GUIDE, "sh"))
RUN_LIMIT_REAL_S = 300


class Reader:
    """A reader of the guide, with a directory and a Redis server on a free port."""

    def __init__(self, directory: Path, port: int) -> None:
        self.directory = directory
        self._port = port

    def save(self, name: str, code: str) -> None:
        (self.directory / name).write_text(code.replace("6379", str(self._port)))

    def run(self, command: str, *, exit_code: int) -> str:
        inherited = {
            name: value for name, value in os.environ.items() if not name.startswith(("PYTEST_", "GITHUB_"))
        }
        done = subprocess.run(
            [sys.executable, "-m", *shlex.split(command)],
            cwd=self.directory,
            env=inherited | {"PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1", "PYTEST_ADDOPTS": "-p cutheal"},
            capture_output=True,
            text=True,
            timeout=RUN_LIMIT_REAL_S,
            check=False,
        )
        assert done.returncode == exit_code, done.stdout + done.stderr
        return done.stdout.replace(f":{self._port}", ":6379")


@pytest.fixture
def reader(tmp_path: Path) -> Iterator[Reader]:
    with running_redis() as port:
        reader = Reader(tmp_path, port)
        reader.save("stock.py", MODULE)
        reader.save("test_stock.py", TEST)
        yield reader


def stable_lines(output: str) -> list[str]:
    """Return the lines without what varies: durations, and line numbers in redis-py."""
    return re.sub(r"(?<= in )\d+(?= s$)|(?<=retry\.py:)\d+", "N", output, flags=re.MULTILINE).splitlines()


def test_the_sweep_prints_what_the_pages_show_and_its_command_reproduces_the_bug(reader: Reader) -> None:
    output = reader.run(SWEEP, exit_code=1)
    for path in (GUIDE, ROOT / "README.md"):
        (shown,) = [text for text in examples(path, "text") if "UNSAFE RETRY" in text]
        assert [line for line in stable_lines(shown) if line not in stable_lines(output)] == []
    (reproduce,) = re.findall(r"reproduce: (.*)", output)
    assert "assert 2 == 1" in reader.run(reproduce, exit_code=1)


def test_the_regression_test_fails_until_the_fix_and_then_the_sweep_passes(reader: Reader) -> None:
    reader.save("test_stock.py", TEST + REGRESSION_TEST)
    assert "1 failed, 1 passed" in reader.run("pytest", exit_code=1)
    reader.save("stock.py", MODULE + FIX)
    assert "2 passed" in reader.run("pytest", exit_code=0)
    reader.save("conftest.py", RESET_HOOK)
    reader.run(SWEEP, exit_code=0)


def test_an_accepted_finding_survives_an_edit_and_no_report_has_request_data(reader: Reader) -> None:
    reader.run(ACCEPT, exit_code=0)
    reader.save("stock.py", f"# Every line moves.\n{MODULE}")
    output = reader.run(f"{SWEEP_IN_CI} -v", exit_code=0)
    names = ("cutheal-accepted.toml", "sweep.xml", "sweep.json", "sweep.html")
    for text in (output, *((reader.directory / name).read_text() for name in names)):
        assert "INCRBY" in text
        assert "lamp" not in text


def test_bodies_are_reported_on_request(reader: Reader) -> None:
    assert "lamp" in reader.run(f"{SWEEP_IN_CI} -v --cutheal-sweep-bodies", exit_code=1)
    assert "lamp" in (reader.directory / "sweep.html").read_text()

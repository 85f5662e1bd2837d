"""Fixtures for inner pytest runs. Warnings are errors, and a run must leave nothing in its TMPDIR."""

import gc
import tempfile
import time
from collections.abc import Iterator, Sequence
from pathlib import Path
from textwrap import dedent

import pytest

from cutheal.harness.network.proxies.backends import find_server
from tests.plugin.warm_pytest import DEV_NULL, DISABLED_PLUGINS, Run, WarmPytest

FAKE_SESSION = Path(__file__).with_name("fake_session.py")

INSTALL_FAKE_SESSION = """
import importlib.util
import sys

spec = importlib.util.spec_from_file_location("cutheal.harness.cluster.session", {path!r})
module = importlib.util.module_from_spec(spec)
sys.modules["cutheal.harness.cluster.session"] = module
spec.loader.exec_module(module)
"""


class InnerRun:
    """Writes the files of an inner pytest run and runs it, in a separate process or in this one."""

    def __init__(self, pytester: pytest.Pytester, warm: WarmPytest, temporary: Path, notes: Path) -> None:
        self.pytester = pytester
        self._warm = warm
        self._outputs = [pytester.path / name for name in ("stdout", "stderr")]
        self.has_own_process = True
        self.may_leave_directories = False
        self.temporary = temporary
        self._notes = notes

    def __call__(self, *arguments: str, test: str = "", ini: str = "") -> pytest.RunResult:
        self.prepare(test=test, ini=ini)
        if self.has_own_process or any(word.startswith("-n") for word in arguments):
            return self._run_forked(arguments)
        return self._run_here(arguments)

    def _run_forked(self, arguments: Sequence[str]) -> pytest.RunResult:
        """Run pytest in a forked process, which has already imported pytest and the harness."""
        began = time.monotonic()
        with self.start(*arguments) as run:
            status = run.wait()
        outputs = [path.read_text(encoding="utf-8") for path in self._outputs]
        print(*outputs)
        out, err = [text.splitlines() for text in outputs]
        return pytest.RunResult(status, out, err, time.monotonic() - began)

    def start(self, *arguments: str, terminal: Path | None = None) -> Run:
        """Start pytest in a separate process that the test can signal, optionally on a terminal."""
        words = [f"--basetemp={self.pytester.path / 'runpytest'}", *arguments]
        stdout, stderr = [terminal, terminal] if terminal else self._outputs
        stdin, directory = terminal or DEV_NULL, self.pytester.path
        return self._warm.start(words, directory=directory, stdin=stdin, stdout=stdout, stderr=stderr)

    def _run_here(self, arguments: Sequence[str]) -> pytest.RunResult:
        """Run pytest in this process, which avoids the cost of starting another."""
        gc.disable()  # Collecting the garbage of earlier tests would raise warnings in this run.
        try:
            return self.pytester.runpytest_inprocess(*arguments)
        finally:
            gc.enable()

    def prepare(self, *, test: str = "", ini: str = "") -> None:
        """Write the ini file, and the test if there is a new one."""
        self.pytester.makeini(f"[pytest]\nfilterwarnings = error\naddopts = {DISABLED_PLUGINS}\n{ini}")
        if test:
            self.pytester.makepyfile(test_inner="import os\nimport pytest\n" + dedent(test))

    @property
    def notes(self) -> list[str]:
        """The events that the fake session recorded, except its directories."""
        return [line for line in self._lines() if not line.startswith("directory ")]

    @property
    def directories(self) -> list[str]:
        """The directories that the fake sessions were given."""
        return [line.removeprefix("directory ") for line in self._lines() if line.startswith("directory ")]

    @property
    def left_behind(self) -> list[str]:
        """The names of cutheal's entries that remain in the inner run's TMPDIR."""
        return sorted(path.name for path in self.temporary.iterdir() if path.name.startswith("cutheal"))

    def _lines(self) -> list[str]:
        return self._notes.read_text(encoding="utf-8").splitlines() if self._notes.exists() else []


@pytest.fixture(scope="session")
def link_server() -> Path:
    """The outer run's Toxiproxy binary, located before pytester changes HOME."""
    return find_server()


@pytest.fixture
def inner(
    link_server: Path,
    warm_pytest: WarmPytest,
    pytester: pytest.Pytester,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
) -> Iterator[InnerRun]:
    """An inner run with the real harness, which has to leave nothing behind."""
    monkeypatch.setenv("TOXIPROXY_SERVER", str(link_server))
    temporary, notes = tmp_path / "tmp", tmp_path / "notes"
    temporary.mkdir()
    monkeypatch.setenv("TMPDIR", str(temporary))
    monkeypatch.setenv("INNER_RUN_NOTES", str(notes))
    for name in ("PYTEST_XDIST_WORKER", "PYTEST_XDIST_WORKER_COUNT", "PYTEST_XDIST_TESTRUNUID"):
        monkeypatch.delenv(name, raising=False)
    run = InnerRun(pytester, warm_pytest, temporary, notes)
    yield run
    assert run.may_leave_directories or run.left_behind == []


@pytest.fixture
def fake_run(inner: InnerRun, monkeypatch: pytest.MonkeyPatch) -> InnerRun:
    """An inner run with a fake session, which starts no processes and fails on demand."""
    inner.pytester.makeconftest(INSTALL_FAKE_SESSION.format(path=str(FAKE_SESSION)))
    monkeypatch.setattr(tempfile, "tempdir", str(inner.temporary))
    monkeypatch.setenv("USES_FAKE_SESSION", "1")  # `pytest_fork_server.py` need not have a launcher ready
    inner.has_own_process = False
    return inner

"""A copy of the checkout, in which files are mutated and pytest runs."""

import json
import os
import shutil
import subprocess
import sys
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from pathlib import Path
from tempfile import TemporaryDirectory

import psutil
from msgspec import Struct, field

from tests.mutants import plugin
from tests.mutants.targets import Suite

STARTUP_TIMEOUT_S = 60.0
BASELINE_TIMEOUT_S = 3600.0


class Run(Struct):
    """The result of one pytest process."""

    exit_code: int | None
    """None after a timeout."""
    failed: list[str] = field(default_factory=list)
    durations_s: dict[str, float] = field(default_factory=dict)
    """The tests in the order of their start."""

    @property
    def has_passed(self) -> bool:
        return self.exit_code == 0


class Scratch:
    """The copy in `root`. The process that uses it must have no other children, because `test` kills all."""

    def __init__(self, root: Path) -> None:
        self.root = root
        self.log = root / "pytest.log"
        for backup in list(root.rglob("*.unmutated")):  # An earlier run was killed.
            _restore(backup)

    def copy_from(self, checkout: Path) -> None:
        """Replace the copy with the files that git does not ignore, including uncommitted changes."""
        partial = self.root.with_suffix(".partial")
        for directory in filter(Path.exists, (self.root, partial)):
            shutil.rmtree(directory)
        command = ["git", "ls-files", "-z", "--cached", "--others", "--exclude-standard"]
        for name in subprocess.check_output(command, cwd=checkout, text=True).split("\0"):
            if name and (checkout / name).exists():
                (partial / name).parent.mkdir(parents=True, exist_ok=True)
                shutil.copy(checkout / name, partial / name, follow_symlinks=False)
        partial.rename(self.root)

    @contextmanager
    def mutated(self, name: str, source: str) -> Iterator[None]:
        path = self.root / name
        backup = path.rename(path.with_suffix(".unmutated"))
        try:
            path.write_text(source)
            _remove_bytecode(path)
            yield
        finally:
            _restore(backup)

    def test(self, suite: Suite, timeouts_s: Mapping[str, float] | None, *options: str) -> Run:
        """Run the tests that have a timeout, or the whole suite for None."""
        paths = [path for path in suite.paths if (self.root / path).exists()]  # The checkout may be newer.
        timeout_s = BASELINE_TIMEOUT_S
        if timeouts_s is not None:
            paths = sorted({test.partition("::")[0] for test in timeouts_s})
            timeout_s = min(timeout_s, STARTUP_TIMEOUT_S + sum(timeouts_s.values()))
        (self.root / plugin.TIMEOUTS.name).write_text(json.dumps(timeouts_s))
        events = self.root / plugin.EVENTS.name
        events.write_text("")
        run = Run(self._pytest([*suite.options, *options, *paths], timeout_s))
        for test, outcome, duration_s in map(json.loads, events.read_text().splitlines()):
            run.durations_s[test] = run.durations_s.get(test, 0.0) + duration_s
            if outcome == "failed":
                run.failed.append(test)
        return run

    def _pytest(self, arguments: list[str], timeout_s: float) -> int | None:
        command = [sys.executable, "-m", "pytest", "-q", "--tb=line", "-p", plugin.__name__, *arguments]
        with self.log.open("w") as log, TemporaryDirectory(ignore_cleanup_errors=True) as temporary:
            Path(temporary).chmod(0o755)  # Some tests start programs as another user.
            environment = os.environ | {"PYTHONPATH": str(self.root), "TMPDIR": temporary}
            try:
                # In its own session, a mutant cannot signal the driver's process group.
                return subprocess.call(
                    command,
                    cwd=self.root,
                    env=environment,
                    stdin=subprocess.DEVNULL,
                    stdout=log,
                    stderr=log,
                    timeout=timeout_s,
                    start_new_session=True,
                )
            except subprocess.TimeoutExpired:
                return None
            finally:
                _kill_children()


def _restore(backup: Path) -> None:
    _remove_bytecode(backup)
    backup.replace(backup.with_suffix(".py"))


def _remove_bytecode(path: Path) -> None:
    """Python would use stale bytecode for a file of the same size that was written in the same second."""
    for compiled in path.parent.glob(f"__pycache__/{path.stem}.*.pyc"):
        compiled.unlink()


def _kill_children() -> None:
    """The driver is a subreaper, so whatever pytest has left behind becomes the driver's child."""
    while children := psutil.Process().children():
        for child in children:
            with suppress(psutil.NoSuchProcess):
                child.kill()
        psutil.wait_procs(children)

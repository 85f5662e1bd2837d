"""Workers that xdist starts with `--tx`, in another interpreter or over ssh."""

import os
import shutil
import sys
import venv
from pathlib import Path
from shlex import quote

import pytest

from cutheal.fixtures.configuration.settings import SETTINGS
from cutheal.fixtures.workers.runs import RUN, WORKER_INPUT, machine, set_up_run
from tests.plugin.conftest import InnerRun

SHARDED = """
@pytest.mark.parametrize("n", range(6))
def test_a(cluster, n):
    import sys
    from cutheal.harness.cluster.session import FAKE
    FAKE.note(f"ran in {sys.executable}")
"""

NOT_FOR_EVER = "--max-worker-restart=2"
"""Without a limit, xdist endlessly replaces a --tx worker that cannot start."""

SSH = """#!/bin/sh
for command; do :; done
sh -c "$command"
exit $?
"""
"""A fake `ssh`, which runs the remote command on this machine."""


def make_second_python(directory: Path) -> Path:
    """Create a virtual environment that has the same packages as this one."""
    venv.create(directory, symlinks=True)
    [packages] = directory.glob("lib/python*/site-packages")
    ours = [path for path in sys.path if path.endswith("site-packages")]
    (packages / "ours.pth").write_text("".join(f"import site; site.addsitedir({p!r})\n" for p in ours))
    return directory / "bin" / "python"


def test_a_suite_runs_in_two_interpreters_and_over_ssh(
    fake_run: InnerRun, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The ssh target is this machine. Its workers detect that and share the run's directory."""
    ssh = tmp_path / "bin" / "ssh"
    ssh.parent.mkdir()
    ssh.write_text(SSH)
    ssh.chmod(0o755)
    monkeypatch.setenv("PATH", f"{ssh.parent}{os.pathsep}{os.environ['PATH']}")
    fake_run.prepare(test=SHARDED)
    far = shutil.copytree(fake_run.pytester.path, tmp_path / "far")
    second_python = make_second_python(tmp_path / "second")
    python = f"python={quote(str(second_python))}"
    gateways = ["popen//id=one", f"popen//id=two//{python}", f"ssh=far//{python}//chdir={far}//id=three"]
    result = fake_run("--dist=load", NOT_FOR_EVER, *(f"--tx={gateway}" for gateway in gateways))
    result.assert_outcomes(passed=6)
    ran_in = {note.removeprefix("ran in ") for note in fake_run.notes if note.startswith("ran in ")}
    assert ran_in == {sys.executable, str(second_python)}
    directories = [Path(directory) for directory in fake_run.directories]
    assert {directory.name for directory in directories} == {"one", "two", "three"}
    assert len({directory.parent for directory in directories}) == 1


def test_remote_worker_uses_a_directory_on_its_own_machine(
    pytestconfig: pytest.Config, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    """The controller's directory and pid are invalid there, so the last worker removes the directory."""
    monkeypatch.setattr("tempfile.tempdir", str(tmp_path))
    told = {"seed": 5, "run_directory": "/elsewhere/cutheal-77", "controller_pid": 1, "machine": "another"}
    assert told["machine"] != machine()
    worker = _Worker(pytestconfig, {"workerid": "gw3", WORKER_INPUT: told})
    set_up_run(worker)  # type: ignore[arg-type]
    run = worker.stash[RUN]
    assert (run.worker_directory, run.owner_pid) == (tmp_path / "cutheal-77" / "gw3", None)
    assert worker.stash[SETTINGS].seed == 5
    other = tmp_path / "cutheal-77" / "gw4"
    other.mkdir(parents=True)
    assert not run.removes_directory
    other.rmdir()
    assert run.removes_directory


class _Worker:
    """The configuration of a worker, as far as the plugin reads it."""

    def __init__(self, config: pytest.Config, workerinput: dict[str, object]) -> None:
        self.stash = pytest.Stash()
        self.workerinput = workerinput
        self._config = config

    def __getattr__(self, name: str) -> object:
        return getattr(self._config, name)

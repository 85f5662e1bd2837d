"""`cutheal deterministic install` reports progress, survives interruptions, and times out only on a stall."""

import os
import signal
import sys
from pathlib import Path

import psutil
import pytest

from cutheal.harness.machine.deterministic import build_step, kernel
from cutheal.harness.machine.deterministic.build_step import BuildStalled, StepRunner
from tests.machine.deterministic.toy_kernel import BUILD_REQUIREMENTS, Project, installed_content

pytestmark = BUILD_REQUIREMENTS


def test_interrupted_build_resumes_without_its_half_written_file(tmp_path):
    project = Project(tmp_path)
    interrupted = project.install(midway="kill -INT $INSTALLER; tail -f /dev/null")
    assert interrupted.returncode == 128 + signal.SIGINT
    assert "Traceback" not in interrupted.stderr
    project.archive.unlink()

    resumed = project.install()

    assert installed_content(resumed) == "patched\npatched\n"
    assert project.compiled() == ["first.o", "second.o", "second.o"]
    assert "2 of about" in resumed.stderr
    assert list(project.cache.rglob("Makefile")) == []


def test_build_resumes_after_the_installer_is_killed(tmp_path):
    project = Project(tmp_path)
    assert project.install(midway="kill -KILL $INSTALLER").returncode == -signal.SIGKILL
    assert installed_content(project.install()) == "patched\npatched\n"
    assert project.compiled().count("first.o") == 1


def test_resumed_build_counts_the_files_whose_output_was_never_read(tmp_path):
    project = Project(tmp_path)
    project.install(midway="touch unannounced.o; kill -KILL $INSTALLER")
    assert "3 of about" in project.install().stderr


def test_corrupt_tree_is_rebuilt_from_the_archive(tmp_path):
    project = Project(tmp_path)
    failed = project.install(midway="true > first.o; echo out of memory; exit 1")
    assert failed.returncode == 3
    assert "out of memory" in failed.stderr
    assert installed_content(project.install()) == "patched\npatched\n"


def test_build_avoids_a_cache_path_that_linux_cannot_build_in(tmp_path):
    project = Project(tmp_path, cache_name="my cache")
    result = project.install(midway='case "$(pwd)" in *" "*) exit 1;; esac')
    assert installed_content(result) == "patched\npatched\n"


def test_patch_that_does_not_apply_is_named_and_nothing_is_built(tmp_path):
    project = Project(tmp_path)
    (project.patches / "01-begin.patch").unlink()
    result = project.install()
    assert result.returncode == 3
    assert "02-finish.patch" in result.stderr
    assert not (tmp_path / "compiled").exists()


def test_changing_any_patch_requires_a_new_kernel(tmp_path, monkeypatch):
    monkeypatch.setattr(kernel, "PATCH_DIRECTORY", Project(tmp_path).patches)
    paths = {kernel.cached_kernel()}
    for patch in kernel.patch_series():
        patch.write_text(patch.read_text().replace("halfway", "midway"))
        paths.add(kernel.cached_kernel())
    assert len(paths) == 3


def test_every_patch_has_a_description_and_is_listed_in_the_readme():
    readme = (kernel.PATCH_DIRECTORY.parent / "README.md").read_text()
    assert kernel.patch_series()
    for patch in kernel.patch_series():
        license_line, _subject, *description = patch.read_text().partition("\n\n--- ")[0].split("\n\n")
        assert license_line == "SPDX-License-Identifier: GPL-2.0-only"
        assert description, patch.name
        assert patch.name in readme


@pytest.fixture
def impatient_runner(monkeypatch):
    """A runner that gives up after half a second without progress, and the lines that it has read."""
    monkeypatch.setattr(build_step, "STALL_TIMEOUT_S", 0.5)
    monkeypatch.setattr(build_step, "POLL_INTERVAL_S", 0.05)
    lines = []
    with Path(os.devnull).open() as lock:
        runner = StepRunner(environment={}, lock_fd=lock.fileno(), on_line=lines.append, on_poll=lambda: None)
        yield runner, lines


def test_stalled_step_fails_and_its_process_is_stopped(impatient_runner, tmp_path):
    runner, lines = impatient_runner
    os.mkfifo(tmp_path / "silent")
    with pytest.raises(BuildStalled):
        runner.run(["/bin/sh", "-c", "echo $$; read line < silent"], tmp_path)
    assert not psutil.pid_exists(int(lines[0]))


def test_silent_step_that_computes_outlasts_the_timeout(impatient_runner, tmp_path):
    runner, lines = impatient_runner
    compute = "import time; end = time.monotonic() + 1.2\nwhile time.monotonic() < end: pass\nprint('done')"
    runner.run([sys.executable, "-I", "-S", "-c", compute], tmp_path)
    assert lines == ["done"]

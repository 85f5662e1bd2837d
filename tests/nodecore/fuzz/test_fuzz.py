"""Smoke tests of the fuzz command. `tox -e fuzz` runs it with thousands of examples."""

import importlib.util
import os
import subprocess
import sys

import pytest

from tests.nodecore.fuzz import __main__ as fuzz


@pytest.mark.slow
def test_short_run_passes_and_prints_its_seed() -> None:
    targets = ["applications", "link_api", "link_data"]
    command = [sys.executable, "-m", "tests.nodecore.fuzz", *targets, "--examples", "2", "--seed", "5"]
    environment = {**os.environ, "CI": "true"}
    run = subprocess.run(command, capture_output=True, text=True, check=False, timeout=600, env=environment)
    assert run.returncode == 0, run.stdout + run.stderr
    assert "8 passed" in run.stdout
    assert "seed 5, 2 examples of each" in run.stderr


def test_unknown_target_is_a_usage_error(capsys: pytest.CaptureFixture[str]) -> None:
    with pytest.raises(SystemExit) as end:
        fuzz.main(["everything"])
    assert end.value.code == 64
    assert "'everything'" in capsys.readouterr().err


def test_missing_schemathesis_names_the_extra_to_install(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr(importlib.util, "find_spec", lambda _name: None)
    assert fuzz.main(["documented"]) == 64
    assert capsys.readouterr().err == f"{fuzz.NOT_INSTALLED}\n"

"""The soak test runs and detects leaks. `python -m tests.soak` runs it with a thousand clusters."""

import os
import signal
import socket
import subprocess
import sys
import tempfile
import threading
from collections import Counter
from pathlib import Path

import pytest

from cutheal.harness.machine.waits.waiting import wait_for
from tests.soak.census import growth_kib, take_census

SOAK = [sys.executable, "-m", "tests.soak", "--busy", "0"]


@pytest.mark.slow
def test_the_soak_leaves_nothing() -> None:
    command = [*SOAK, "--clusters", "2", "--cluster-seed", "3"]
    run = subprocess.run(command, capture_output=True, text=True, check=False, timeout=600)
    assert run.returncode == 0, run.stdout + run.stderr
    assert "2/2 passed" in run.stdout
    assert run.stdout.splitlines()[-1] == "left at the end: nothing"


@pytest.mark.slow
def test_sigterm_ends_it_as_ctrl_c_does(tmp_path: Path) -> None:
    """`timeout` and most nightly job runners send SIGTERM."""
    environment = {**os.environ, "TMPDIR": str(tmp_path)}
    with subprocess.Popen(SOAK, env=environment, stdout=subprocess.PIPE, text=True) as soak:
        wait_for("the first file in its directory", lambda: [*tmp_path.glob("soak-*/*")], bool, 60.0)
        soak.send_signal(signal.SIGTERM)
        printed, _ = soak.communicate()
    assert soak.returncode == pytest.ExitCode.INTERRUPTED
    assert "left at the end: nothing" in printed
    assert not [*tmp_path.glob("soak-*")]


def test_the_census_names_each_leaked_resource(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """It finds an extra thread, process, listening port, pipe and directory, and none once they are gone."""
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path))
    before = take_census()
    leave = threading.Event()
    thread = threading.Thread(target=leave.wait, name="straggler")
    thread.start()
    child = subprocess.Popen(["cat"], stdin=subprocess.PIPE)
    (tmp_path / "cutheal-0123abcd" / "k7").mkdir(parents=True)
    with socket.create_server(("127.0.0.1", 0)):
        leaked = take_census() - before
    child.communicate()
    leave.set()
    thread.join()
    (tmp_path / "cutheal-0123abcd" / "k7").rmdir()
    (tmp_path / "cutheal-0123abcd").rmdir()
    assert {what: count for what, count in leaked.items() if not what.startswith("listening")} == {
        "process: cat": 1,
        "thread: straggler": 1,
        "descriptor: pipe": 1,
        "descriptor: tcp socket that listens": 1,
        "directory: cutheal-*": 1,
        "directory: cutheal-*/k*": 1,
    }
    assert leaked.total() == 7
    assert take_census() - before == Counter()


def test_steady_growth_counts_but_a_buffer_that_fills_once_does_not() -> None:
    """The stall canary has such a buffer. With too few clusters, no growth is reported."""
    growing = [(50_000 + number * 20) * 1024 for number in range(260)]
    assert growth_kib(growing) == pytest.approx(18.2, abs=0.1)
    assert growth_kib([min(bytes_, growing[150]) for bytes_ in growing]) == 0
    assert growth_kib(growing[:200]) == 0

"""No process or file outlives a kill -9 of any victim at any moment. `storm_conftest.py` does the killing."""

import os
import re
import shutil
import subprocess
import sys
from pathlib import Path
from random import Random

import psutil
import pytest

from cutheal.fixtures.configuration.settings import SETTINGS
from cutheal.harness.machine.cpus.stall_canary import Canary
from cutheal.harness.machine.waits.waiting import WaitTimeout, wait_for
from tests.fixtures.warm_pytest import DISABLED_PLUGINS, WarmPytest

HERE = Path(__file__).parent
PHASES = ("boot", "cut", "heal", "teardown")
VICTIMS = ("controller", "worker", "launcher", "supervisor", "proxy")
"""Without xdist, the pytest process itself is the controller."""

CALLS_MAX = 120
"""Enough calls to cover setting up, cutting or healing the links, or stopping a cluster."""

GONE_REAL_S = 60.0
"""Cleanup is quick unless the CPU or the disk is busy."""

DEATH_MESSAGE = re.compile(
    r"(launcher|toxiproxy|embedded|s1) \(pid \d+\) (was killed|exited)|crashed while running|died when"
)
"""The failure message of the test that was hit must match this."""


def wait_for_cleanup(directory: Path) -> list[str]:
    """Wait until nothing of the run in this directory is left. Return the leftovers if the wait times out.

    The deadline is extended by stalls, because nothing can exit while the machine stands still.
    """
    with Canary() as canary:
        try:
            return wait_for(
                "nothing to be left",
                lambda: leftovers_of(directory),
                lambda left: not left,
                GONE_REAL_S,
                stalled_s_since=canary.stalled_s_since,
            )
        except WaitTimeout:
            return leftovers_of(directory)


def leftovers_of(directory: Path) -> list[str]:
    """Return the run's temporary files, except pytest's own, and its running processes.

    A process belongs to the run if its environment, command line or working directory names the directory.
    Zombies do not count, because orphans wait for PID 1.
    """
    processes = psutil.process_iter(["pid", "name", "status", "environ", "cmdline", "cwd"])
    living = [process.info for process in processes if process.info["status"] != psutil.STATUS_ZOMBIE]
    files = [path.name for path in (directory / "tmp").glob("*") if not path.name.startswith("pytest-of-")]
    return files + [str(info) for info in living if str(directory) in str(info)]


def assert_run_continued(exit_code: int, output_text: str) -> None:
    """Check that at most one test failed and named the dead process, and that the others passed."""
    assert exit_code == 0 or (exit_code == 1 and DEATH_MESSAGE.search(output_text)), output_text
    assert int((re.findall(r"(\d+) passed", output_text) or ["0"])[-1]) >= 2, output_text


def test_kill_at_any_moment_leaves_nothing(
    tmp_path: Path, warm_pytest: WarmPytest, cluster_factory: object, request: pytest.FixtureRequest
) -> None:
    """The victim and moment come from the run's seed. Requesting `cluster_factory` enables `--trials 50`."""
    random = Random(f"{request.config.stash[SETTINGS].seed} {request.node.name}")
    victim = random.choice(VICTIMS)
    workers = 2 if victim == "worker" else random.choice([0, 2])
    moment = f"{victim}:{random.choice(PHASES)}:{random.randint(1, CALLS_MAX)}"
    shutil.copy(HERE / "storm_conftest.py", tmp_path / "conftest.py")
    shutil.copy(HERE / "storm_scenario.py", tmp_path / "test_storm.py")
    (tmp_path / "tmp").mkdir()
    # With this variable, the inner run would take itself for an xdist worker and kill its parent.
    inherited = {name: value for name, value in os.environ.items() if name != "PYTEST_XDIST_WORKER"}
    environment = inherited | {"TMPDIR": str(tmp_path / "tmp"), "CUTHEAL_STORM": moment}
    arguments = [*DISABLED_PLUGINS.split(), "-p", "no:cacheprovider", "--color=no"]
    if workers:
        arguments.append(f"-n{workers}")
    output = tmp_path / "output.txt"
    with warm_pytest.start(
        arguments, directory=tmp_path, environment=environment, stdout=output, stderr=output
    ) as run:
        exit_code = run.wait()
    output_text = output.read_text(errors="replace")
    kill_record = tmp_path / "killed"
    assert not kill_record.exists() or kill_record.read_text().strip() == "", output_text
    assert wait_for_cleanup(tmp_path) == [], output_text
    if victim != "controller":
        assert_run_continued(exit_code, output_text)


def test_a_leftover_is_found_by_its_environment_command_line_or_cwd(tmp_path: Path) -> None:
    idle = [sys.executable, "-c", "import sys; sys.stdin.read()"]
    cases: list[tuple[list[str], dict[str, str], str | None]] = [
        (idle, {"TMPDIR": str(tmp_path)}, None),
        ([*idle, str(tmp_path / "a")], {}, None),
        (idle, {}, str(tmp_path)),
    ]
    for command, environment, directory in cases:
        with subprocess.Popen(command, env=environment, cwd=directory, stdin=subprocess.PIPE) as left:
            (found,) = leftovers_of(tmp_path)
            assert str(left.pid) in found
            left.communicate()
        assert leftovers_of(tmp_path) == []

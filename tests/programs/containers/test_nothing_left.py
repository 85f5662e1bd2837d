"""A run's containers, volumes and images are removed shortly after it ends, however it ends."""

import os
import signal

import psutil
import pytest

from cutheal.harness.cli.commands.doctor.tools import RUN_PREFIX
from cutheal.harness.machine.containers.engine import HOLDER_IMAGE
from cutheal.harness.machine.kernel import linux
from cutheal.harness.machine.waits.waiting import wait_for

pytestmark = pytest.mark.takes_long  # they mostly wait for the engine

BOOT_REAL_S = 120.0
GONE_REAL_S = 60.0
"""On an idle machine, removal takes less than a second."""

POLL_REAL_S = 0.7
"""Each poll makes three calls of the engine."""

HANGS = """
from pathlib import Path

import pytest
from cutheal import Container, ExternalProgram

STORE = ExternalProgram(Container("{image}", volumes=["kept:/kept"]))

@pytest.mark.cluster(program=STORE, nodes=1)
def test_hangs(cluster):
    Path("begun").touch()
    cluster.run_for(600)
"""


@pytest.fixture
def run(tmp_path, redis_image, warm_pytest):
    """Start pytest with one worker, and wait until its test has a running container."""
    (tmp_path / "test_hangs.py").write_text(HANGS.format(image=redis_image))
    output = tmp_path / "told.txt"
    environment = os.environ | {"TMPDIR": str(tmp_path)}  # a killed run leaves its directory behind
    with warm_pytest.start(
        ["-n1"], directory=tmp_path, environment=environment, stdout=output, stderr=output
    ) as pytest_run:

        def is_still_there():
            assert pytest_run.poll() is None, output.read_text()

        wait_for("the test", (tmp_path / "begun").exists, bool, BOOT_REAL_S, interrupt=is_still_there)
        yield psutil.Process(pytest_run.pid)
        pytest_run.kill()


def launcher_of(run, engine):
    """Return the launcher that owns containers, and the name prefix of its run."""
    owners = {int(name.split("-")[1]): name for name in engine.names_of("container", "cutheal-")}
    (launcher,) = (child for child in run.children(recursive=True) if child.pid in owners)
    return launcher, RUN_PREFIX.match(owners[launcher.pid])[0]


def left_of(engine, run_name):
    image = f"{HOLDER_IMAGE}:{run_name}"
    containers, volumes = (engine.names_of(kind, f"{run_name}-") for kind in ("container", "volume"))
    return [*containers, *volumes, *([image] if engine.has_image(image) else [])]


@pytest.mark.parametrize(
    ("victim", "how"),
    [
        ("pytest", signal.SIGINT),
        ("pytest", signal.SIGKILL),
        ("worker", signal.SIGKILL),
        ("launcher", signal.SIGKILL),
    ],
)
def test_an_interrupted_or_killed_run_leaves_nothing_behind(engine, run, victim, how):
    launcher, name = launcher_of(run, engine)
    assert len(left_of(engine, name)) == 5  # the node, its holder, two volumes and the holder image
    init_pids = [engine.state(container)["Pid"] for container in engine.names_of("container", name)]
    pids = linux.with_descendants(init_pids)
    os.kill({"pytest": run.pid, "worker": launcher.ppid(), "launcher": launcher.pid}[victim], how)
    wait_for("all to be gone", lambda: left_of(engine, name), lambda left: not left, GONE_REAL_S, POLL_REAL_S)
    assert not any(map(linux.is_running, pids))

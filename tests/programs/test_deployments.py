"""What a drill needs of an application's node: a stop as for a deployment, and a crash that can wait."""

from pathlib import Path
from typing import Any

import pytest

from cutheal import NodeDied
from cutheal.harness.machine.kernel import linux
from tests.programs.forking_worker import TERMINATED_STATUS
from tests.programs.steered_worker import FORMS, MODES, WITHIN_S, SteeredWorker

pytestmark = pytest.mark.takes_long


def check_deployment(worker: SteeredWorker, grace_real_s: float, *, is_in_time: bool) -> None:
    pids = worker.node.process.live_pids
    assert worker.node.injector.stop_for_deployment(grace_real_s) is is_in_time
    assert worker.node.condition == "terminated"
    assert not any(map(linux.is_running, pids))
    assert not worker.count("child got SIGTERM")
    worker.cluster.check_alive()


@pytest.mark.parametrize("mode", MODES)
@pytest.mark.parametrize("form", FORMS)
def test_only_the_main_process_gets_sigterm_and_a_grace_period(
    cluster_factory: Any, tmp_path: Path, form: str, mode: str
) -> None:
    worker = SteeredWorker(cluster_factory, tmp_path, form, mode)
    check_deployment(worker, WITHIN_S, is_in_time=True)
    assert worker.node.process.exit.status == (0 if form == "wsgi" else TERMINATED_STATUS)
    worker.node.restart()
    (tmp_path / "stubborn").touch()
    if form == "wsgi":  # Its server always obeys SIGTERM.
        worker.node.pause()
    check_deployment(worker, 0.2, is_in_time=False)


def test_a_deployment_does_not_hide_an_earlier_crash(cluster_factory: Any, tmp_path: Path) -> None:
    worker = SteeredWorker(cluster_factory, tmp_path)
    worker.exit(3)
    worker.node.injector.stop_for_deployment(WITHIN_S)
    with pytest.raises(NodeDied, match="status 3"):
        worker.cluster.check_alive()


def test_a_postponed_crash_is_reported_after_the_outermost_block(
    cluster_factory: Any, tmp_path: Path
) -> None:
    worker = SteeredWorker(cluster_factory, tmp_path)
    crashes = worker.node.lifecycle.crashes
    with crashes.postponed():
        with crashes.postponed():
            worker.exit(3)
        worker.cluster.check_alive()
        assert worker.node.state.condition == "crashed"
    with pytest.raises(NodeDied, match="status 3"):
        worker.cluster.check_alive()

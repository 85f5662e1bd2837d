"""A container is stopped for a deployment, and restarted by its program's policy, like any other node."""

from pathlib import Path
from typing import Any

import pytest

from cutheal import Container, ExternalProgram
from cutheal.harness.resolver.clusters import resolve
from tests.programs.steered_worker import WITHIN_S, SteeredWorker
from tests.programs.test_deployments import check_deployment
from tests.programs.test_restart_policy import check_fault_lasts, check_restarts

pytestmark = pytest.mark.takes_long


@pytest.mark.slow
@pytest.mark.parametrize("mode", ["namespaces", "speed"])
def test_a_container_is_deployed_and_restarted(
    cluster_factory: Any, tmp_path: Path, redis_image: str, mode: str
) -> None:
    worker = SteeredWorker(cluster_factory, tmp_path, redis_image, mode, restart="always")
    check_deployment(worker, WITHIN_S, is_in_time=True)
    worker.node.restart()
    (tmp_path / "stubborn").touch()
    check_deployment(worker, 0.2, is_in_time=False)
    worker.node.restart()
    check_restarts(worker)


@pytest.mark.slow
@pytest.mark.usefixtures("can_pause")
def test_a_fault_is_not_undone(cluster_factory: Any, tmp_path: Path, redis_image: str) -> None:
    worker = SteeredWorker(cluster_factory, tmp_path, redis_image, restart="always")
    for fault in ("killed", "terminated", "paused"):
        worker.cluster.wait_ready(within_s=WITHIN_S)
        check_fault_lasts(worker, fault)


def test_the_policy_of_the_engine_is_separate() -> None:
    assert resolve(program=ExternalProgram(Container("redis", restart="always"))).template.restarts_itself
    assert not resolve(program=ExternalProgram(Container("redis"), restart="always")).template.restarts_itself

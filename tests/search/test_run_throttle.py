"""The number of parallel runs follows the machine's idle CPU time, scheduling latency and free memory."""

import os
import subprocess
import sys
from contextlib import ExitStack
from functools import partial
from itertools import chain, count, repeat
from types import SimpleNamespace

import psutil
import pytest

from cutheal.harness.cluster.nemesis.run_request import RunRequest
from cutheal.harness.machine.cpus.cpu_quota import usable_cores
from cutheal.harness.machine.cpus.slots import capacity_for
from cutheal.harness.machine.waits.waiting import wait_for
from cutheal.harness.programs.variant import SLOTS_PER_NODE
from cutheal.harness.search import run_throttle
from cutheal.harness.search.pytest_runner import PytestRunner
from cutheal.harness.search.run_protocol import RunOutcome, RunReport
from cutheal.harness.search.run_throttle import CpuMeter, RunThrottle
from tests.fixtures.conftest import InnerRun


def finished(clusters_that_fit: int = 0) -> RunReport:
    return RunReport(request=RunRequest(), outcome=RunOutcome.PASSED, clusters_that_fit=clusters_that_fit)


def test_the_limit_follows_stalls_memory_and_cpu(monkeypatch: pytest.MonkeyPatch) -> None:
    """It starts at two runs per core, and does not grow until a run has finished."""
    machine = {"now": 0.0, "lost": 0.0, "free": 0.9, "busy": 0.5}

    def after_a_while() -> float:
        machine["now"] += run_throttle.ADJUST_EVERY_REAL_S / 2
        return machine["now"]

    monkeypatch.setattr(run_throttle, "monotonic", after_a_while)
    monkeypatch.setattr(run_throttle, "usable_cores", lambda: 1)
    monkeypatch.setattr(
        psutil, "virtual_memory", lambda: SimpleNamespace(available=machine["free"], total=1.0)
    )
    allowed = RunThrottle(
        5, lambda since: machine["lost"] * (machine["now"] - since), lambda: machine["busy"]
    )
    assert {allowed([]) for _ in range(20)} == {2}
    allowed([finished()])
    assert {allowed([]) for _ in range(20)} == {3, 4, 5}
    machine["lost"] = (run_throttle.SPEED_UP_BELOW + run_throttle.SLOW_DOWN_ABOVE) / 2
    assert {allowed([finished()]) for _ in range(20)} == {5}
    machine["lost"] = 2 * run_throttle.SLOW_DOWN_ABOVE
    assert {allowed([finished()]) for _ in range(20)} == {2, 3, 4}
    machine["lost"], machine["free"] = 0.0, 0.1
    assert {allowed([finished()]) for _ in range(20)} == {2}
    machine["free"], machine["busy"] = 0.9, (run_throttle.IDLE_BELOW + run_throttle.BUSY_ABOVE) / 2
    assert {allowed([finished()]) for _ in range(20)} == {2}
    machine["busy"] = 0.0
    assert max(allowed([finished()]) for _ in range(20)) == 5
    machine["busy"] = 1.0
    assert [allowed([finished()]) for _ in range(20)][-1] == 2


@pytest.mark.parametrize(("clusters_that_fit", "limit"), [(1, 2), (3, 3), (9, 5)])
def test_idle_cpus_do_not_raise_the_limit_above_the_clusters_that_fit(
    monkeypatch: pytest.MonkeyPatch, clusters_that_fit: int, limit: int
) -> None:
    monkeypatch.setattr(run_throttle, "monotonic", partial(next, count(0, run_throttle.ADJUST_EVERY_REAL_S)))
    monkeypatch.setattr(run_throttle, "usable_cores", lambda: 1)
    monkeypatch.setattr(psutil, "virtual_memory", lambda: SimpleNamespace(available=1.0, total=1.0))
    allowed = RunThrottle(5, lambda _: 0.0, lambda: 0.0)
    assert max(allowed([finished(clusters_that_fit)]) for _ in range(20)) == limit


def test_a_run_reports_how_many_of_its_clusters_fit(inner: InnerRun) -> None:
    inner.prepare(test="@pytest.mark.cluster(nodes=1)\ndef test_it(cluster): ...")
    with PytestRunner(["test_inner.py", "--cutheal-time-scale=0.05"], inner.pytester.path, workers=1) as runs:
        (run,) = runs.run_all([RunRequest()])
    assert run.clusters_that_fit == capacity_for(usable_cores(), 0.05) // SLOTS_PER_NODE


def test_the_cpu_meter_sees_processes_that_use_all_cpus() -> None:
    spin = [sys.executable, "-c", "while True: pass"]
    with ExitStack() as stack:
        for _ in os.sched_getaffinity(0):
            stack.callback(stack.enter_context(subprocess.Popen(spin)).kill)
        wait_for("busy CPUs", CpuMeter(), lambda busy: busy > run_throttle.BUSY_ABOVE, 60, poll_real_s=0.2)


def test_a_second_run_starts_as_soon_as_the_throttle_allows_it(inner: InnerRun) -> None:
    inner.prepare(
        test="""
        from pathlib import Path

        from cutheal.harness.machine.waits.waiting import wait_for

        def test_is_not_alone():
            Path(f"here-{os.getpid()}").touch()
            wait_for("the other run", lambda: len(list(Path().glob("here-*"))) == 2, bool, 30)
        """
    )
    runs = partial(next, chain([1], repeat(2)))
    with PytestRunner(["test_inner.py"], inner.pytester.path, workers=2, throttle=runs) as runs:
        assert [run.outcome for run in runs.run_all([RunRequest(), RunRequest()])] == [RunOutcome.PASSED] * 2

"""Loads that are spread over xdist workers: joining, refusing, standing by, and the results of dead ones."""

import os
import subprocess
import sys
import time
from collections.abc import Iterator
from dataclasses import asdict
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from cutheal.execution.clock import REAL_PACE
from cutheal.harness.load import running_load
from cutheal.harness.load.latencies import Latencies
from cutheal.harness.load.load import Load, LoadMark
from cutheal.harness.load.load_client import LoadClient
from cutheal.harness.load.load_directory import LOADS_DIRECTORY, LoadDirectory
from cutheal.harness.load.load_helper import LoadHelper, SpreadTest
from cutheal.harness.load.load_plan import LoadPlan
from cutheal.harness.load.load_result import FaultBand
from cutheal.harness.load.result_table import format_table
from cutheal.harness.load.running_load import XdistWorkers
from cutheal.harness.load.sample_merge import read_result
from cutheal.harness.load.samples import CompletedCall, SampleWriter
from cutheal.harness.load.worker_roster import WorkerRoster, mark_run_over
from cutheal.harness.machine.waits.waiting import WaitTimeout, wait_for
from tests.load.fake_program import FakeProgram, node_plans

DEADLINE_S = 30.0
TEST = "test_orders.py::test_reads"


def succeed(_: LoadClient) -> None:
    """An operation that always succeeds."""


@pytest.fixture
def helper(tmp_path: Path) -> Iterator[LoadHelper]:
    program: Any = FakeProgram()
    load_helper = LoadHelper(
        "gw1", tmp_path, {TEST: SpreadTest(LoadMark(operation=succeed, is_spread=True), lambda: program)}
    )
    load_helper.start()
    yield load_helper
    load_helper.close()


def announced(run_directory: Path, **changed: object) -> LoadDirectory:
    directory = LoadDirectory(run_directory / LOADS_DIRECTORY / "a")
    conditions = {"clients": 3, "rate_per_real_s": None, "nodes": 2, "time scale": 0.05, "links": "toxiproxy"}
    directory.announce(
        {
            "test": TEST,
            "nodeid": TEST,
            "worker": "gw0",
            "pid": os.getpid(),
            "called": time.monotonic(),
            "spread": True,
            "plan": asdict(LoadPlan(clients=3, rate_per_real_s=60)),
            "program": "fake",
            "nodes": [plan.to_json() for plan in node_plans(2)],
            "conditions": conditions,
            **changed,
        }
    )
    return directory


def spread_load(run_directory: Path) -> Load:
    """Return the load of a test in `gw0`, which `gw1` is invited to share."""
    cluster: Any = SimpleNamespace(
        nodes=[
            SimpleNamespace(name=plan.name, plan=plan, state=SimpleNamespace(outages=list))
            for plan in node_plans(2)
        ],
        program=FakeProgram(),
        links=SimpleNamespace(title="toxiproxy 2.12.0"),
        pace=REAL_PACE,
        faults=[],
        time_scale=0.05,
    )
    return Load(
        test=TEST,
        directory=run_directory / LOADS_DIRECTORY,
        mark=LoadMark(plan=LoadPlan(clients=2), operation=succeed, is_spread=True),
        cluster=lambda: cluster,
        workers=XdistWorkers(own_name="gw0", count=2, others=lambda: {"gw1"}),
    )


def test_the_block_is_entered_only_when_all_workers_are_sending(tmp_path: Path, helper: LoadHelper) -> None:
    load = spread_load(tmp_path)
    with load.run():
        pass
    assert (load.result.workers, load.result.problems) == (("gw0", "gw1"), ())


def test_a_worker_that_joins_and_never_sends_causes_a_timeout(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, helper: LoadHelper
) -> None:
    monkeypatch.setattr(LoadHelper, "_send_share", lambda *_: None)
    monkeypatch.setattr(running_load, "START_TIMEOUT_S", 0.05)
    load = spread_load(tmp_path)
    with pytest.raises(WaitTimeout) as late, load.run():
        pytest.fail("the block has begun")
    assert late.value.last_seen == "['gw1']"
    assert load.result.workers == ("gw0",)


def reply_to(directory: LoadDirectory) -> str | None:
    return wait_for("a reply", directory.replies, bool, DEADLINE_S)["gw1"]


def written_by(directory: LoadDirectory, worker: str, begin: float, latencies_ms: list[int]) -> SampleWriter:
    writer = SampleWriter(directory.samples_path(worker), begin)
    writer.start()
    for latency_ms in latencies_ms:
        writer.add(CompletedCall(begin + 0.05, latency_ms / 1000, 0.001))
    return writer


@pytest.mark.parametrize(
    ("changed", "why"),
    [
        ({"nodeid": "test_other.py::test_b"}, "it has not collected test_other.py::test_b"),
        ({"program": "redis"}, "name fake, but the cluster runs redis"),
    ],
)
def test_a_worker_that_cannot_send_share_says_why(
    tmp_path: Path, helper: LoadHelper, changed: dict[str, object], why: str
) -> None:
    directory = announced(tmp_path, **changed)
    assert why in reply_to(directory)
    directory.start(time.monotonic(), {"gw0": [0, 1, 2]})
    written_by(directory, "gw0", time.monotonic(), [5]).close(unsent=0)
    directory.end(lasted_real_s=1.0, absent=directory.replies(), faults=[])
    (problem,) = read_result(directory).problems
    assert problem.startswith("gw1 ")
    assert why in problem


def test_the_samples_of_a_dead_worker_are_merged_and_marked_incomplete(tmp_path: Path) -> None:
    directory, begin = announced(tmp_path), time.monotonic()
    directory.start(begin, {"gw0": [0], "gw1": [1, 2]})
    written_by(directory, "gw0", begin, [10] * 50).close(unsent=7)
    dying = written_by(directory, "gw1", begin, [30] * 50)
    dying.close(unsent=0)
    path = directory.samples_path("gw1")
    path.write_text(path.read_text().rpartition('{"unsent"')[0] + '{"from_re')
    directory.end(lasted_real_s=2.0, absent={}, faults=[FaultBand("partition {s1} | {s2}", 0.5, 1.25)])
    result = read_result(directory)
    assert result.done == 100
    assert result.throughput_per_real_s == 50
    assert result.latency_ms(50) == pytest.approx(10, rel=0.01)
    assert result.latency_ms(90) == pytest.approx(30, rel=0.01)
    assert Latencies.merged([result.as_json()["histograms_us"]["latency"]]).count == 100
    printed = "\n".join(format_table([result]))
    assert "closed" in printed
    assert "7 scheduled requests" in printed
    assert "0.50 to 1.25 s: partition {s1} | {s2}" in printed
    assert "incomplete: gw1 died" in printed


def test_a_load_whose_owner_died_can_still_be_read(tmp_path: Path) -> None:
    directory, begin = announced(tmp_path), time.monotonic()
    (problem,) = read_result(directory).problems
    assert "never started" in problem
    directory.start(begin, {"gw0": [0, 1, 2]})
    written_by(directory, "gw0", begin, [10] * 5).close(unsent=0)
    result = read_result(directory)
    assert result.done == 5
    (problem,) = result.problems
    assert "died" in problem


def test_a_worker_without_tests_stands_by_until_the_others_are_idle_or_dead(tmp_path: Path) -> None:
    run_directory = tmp_path / "run"
    rosters = [join_roster(run_directory, worker) for worker in ("gw0", "gw1")]
    with subprocess.Popen([sys.executable, "-c", ""]) as dead:
        dead.wait()
    join_roster(run_directory, "gw2", pid=dead.pid)
    assert [sorted(roster.others()) for roster in rosters] == [["gw1"], ["gw0"]]
    (run_directory / LOADS_DIRECTORY / "workers" / "gw1.idle").touch()
    rosters[0].stand_by()
    assert run_directory.stat().st_mode & 0o066 == 0, "other users must have no access"


def test_no_worker_stands_by_when_the_run_is_over(tmp_path: Path) -> None:
    """An interrupt leaves tests that will never run."""
    rosters = [join_roster(tmp_path, worker) for worker in ("gw0", "gw1")]
    mark_run_over(tmp_path)
    rosters[0].stand_by()
    assert rosters[1].others() == {"gw0"}


def join_roster(run_directory: Path, worker: str, pid: int | None = None) -> WorkerRoster:
    return WorkerRoster(run_directory, worker, pid=pid or os.getpid(), owner_pid=os.getpid())


def test_files_that_are_still_being_written_are_ignored(tmp_path: Path) -> None:
    directory, roster = announced(tmp_path), join_roster(tmp_path, "gw0")
    (directory.path / "gw1.joined.draft").write_text("{")
    (tmp_path / LOADS_DIRECTORY / "workers" / "gw1.present.draft").touch()
    assert directory.replies() == {}
    assert roster.others() == set()

"""The tables, JSON and charts of `cutheal bench`."""

import json
import os
import re
import shutil
import sys
from collections.abc import Mapping
from importlib.util import find_spec
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from cutheal.harness import cli
from cutheal.harness.cli.commands.bench import (
    check,
    client_api,
    countdown,
    databases,
    drills,
    failover,
    large_registry,
    parallel_suite,
    registry_load,
    speed,
    tcp_traffic,
    whole_tests,
)
from cutheal.harness.cli.commands.bench.command import BENCHES
from cutheal.harness.cli.commands.bench.measuring import BenchCase, BenchRun, Goal
from cutheal.harness.cli.commands.bench.ratio_charts import draw
from cutheal.harness.cli.commands.bench.results import document
from cutheal.harness.cli.commands.demo_scenario import DemoResult
from cutheal.harness.cluster.session import SessionOptions
from cutheal.harness.cluster.waiting.waits import ConditionNotMet

pytestmark = pytest.mark.usefixtures("warm_launchers")

NO_CLUSTER = (
    "import pytest\n@pytest.mark.parametrize('number', range({tests}))\ndef test_nothing(number): pass\n"
)
SMALLEST = ("--pairs", "1", "--nodes", "2", "--instances", "10", "--workers", "1", "--tests", "1")


@pytest.mark.slow
@pytest.mark.takes_long
def test_every_benchmark_runs_and_reports_a_baseline(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    """Every benchmark runs at its smallest size, and each case with a goal says whether it was met.

    The constants below shrink the workloads, so that all benchmarks fit into one test.
    """
    for module in (registry_load, tcp_traffic):
        monkeypatch.setattr(module, "ROUND_TRIPS", 10)
    monkeypatch.setattr(client_api, "REQUESTS", 40)
    monkeypatch.setattr(tcp_traffic, "LOAD_BYTES", tcp_traffic.BLOCK_BYTES)
    for server in ("redis", "postgresql"):  # they take seconds
        monkeypatch.delitem(databases.WORKLOADS, server)
    monkeypatch.delitem(speed.SYSTEMS, "redis with sentinels")  # its failover takes seconds
    monkeypatch.setattr(failover, "GOALS_S", {"etcd": 3})
    monkeypatch.delitem(drills.CLIENTS, "postgres")
    monkeypatch.setattr(drills, "DRILLS", ["kill"])
    monkeypatch.setattr(speed, "REQUESTS", 1000)
    monkeypatch.setattr(check, "OPERATIONS", (500,))
    monkeypatch.setattr(check, "CROWD", 5)
    monkeypatch.setattr(parallel_suite, "SUITE", NO_CLUSTER)
    monkeypatch.setattr(large_registry, "LARGE_SCALE", 0.05)
    monkeypatch.setattr(whole_tests, "run_scenario", lambda *_, **__: DemoResult(phases=(), matrices={}))
    assert cli.main(["bench", "all", "--json", *SMALLEST]) == 0
    document = json.loads(capsys.readouterr().out)
    assert document["bench"] == "all"
    assert document["machine"]["cores"] == os.cpu_count()
    has_servers = shutil.which("etcd") or shutil.which("redis-benchmark")  # `speed` needs one of them
    skipped = {"speed": not has_servers, "sweep": not (shutil.which("redis-server") or find_spec("django"))}
    skipped |= {"failover": not shutil.which("etcd"), "drills": not shutil.which("redis-server")}
    assert {case["bench"] for case in document["cases"]} == {
        name for name in BENCHES if not skipped.get(name)
    }
    names = [(case["bench"], case["case"], case["unit"]) for case in document["cases"]]
    assert [name for name in names if names.count(name) > 1] == []
    for case in document["cases"]:
        check_case(case)


def check_case(case: Mapping[str, Any]) -> None:
    assert case["measured"] > 0
    assert case["floor"] > 0
    lower, upper = case["ratio_quartiles"]
    assert lower <= case["ratio"] <= upper
    assert case["met"] in ((True, False) if case["goal"] else (None,))


def test_without_a_name_it_lists_the_benches(capsys: pytest.CaptureFixture[str]) -> None:
    assert cli.main(["bench"]) == 0
    listed = capsys.readouterr().out
    assert all(f"\n{name} " in f"\n{listed}" for name in (*BENCHES, "all"))


def test_links_benchmark_fails_without_toxiproxy(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setenv("TOXIPROXY_SERVER", "/no/such/file")
    assert cli.main(["bench", "links", "--links", "embedded", "--pairs", "1"]) == 3
    assert "$TOXIPROXY_SERVER" in capsys.readouterr().err


def test_a_suite_that_fails_is_not_timed(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The command fails with pytest's last lines, which say what went wrong."""
    pytest_that_fails = tmp_path / "python"
    pytest_that_fails.write_text("#!/bin/sh\necho FAILED test_wrong\nexit 1\n")
    pytest_that_fails.chmod(0o755)
    monkeypatch.setattr("sys.executable", str(pytest_that_fails))
    options = SessionOptions(directory=tmp_path, run_directory=tmp_path)
    with pytest.raises(ConditionNotMet, match="FAILED test_wrong"):
        parallel_suite.tests_per_s(tmp_path, 1, options, workers=0)


GOAL = Goal("at most 5", lambda _: True)
CASES = [
    BenchCase("met", "ms", GOAL, [2, 3, 4], [1, 1, 1]).as_json("cut"),
    BenchCase("no goal", "ms", None, [2, 3, 4], [1, 1, 1]).as_json("cut"),
]
CONDITIONS = {"cores": 2, "python": "CPython 3.11", "links": "toxiproxy 2.12.0"}


def test_a_table_has_medians_and_quartiles_but_no_goals_and_progress_goes_to_stderr(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    def three_floors(run: BenchRun) -> None:
        run.compare(BenchCase("a case", "ms", GOAL), lambda: 3.0, lambda: 1.0)

    monkeypatch.setitem(BENCHES, "cut", ("", three_floors, 2))
    assert cli.main(["bench", "cut"]) == 0
    output = capsys.readouterr()
    figures = "3.00 (3.00 to 3.00)  │ 1.00 (1.00 to 1.00)  │ ms   │ 3.00 (3.00 to 3.00)"
    assert f"│ a case │ {figures} │" in output.out.splitlines()
    assert output.err == "cut: a case, 2 pairs\n  a case: 3.00 ms, ratio 3.00 (pair 2 of 2, done)\n"


def test_the_suite_shows_each_run_and_the_time_left_before_the_next_begins(monkeypatch, capsys):
    clock, shown = SimpleNamespace(now=0.0), []

    def run_pytest(_directory, tests, _options, workers):
        shown.append(capsys.readouterr().err)
        took_s = 3 + 3 * tests / max(workers, 1)
        clock.now += took_s
        return tests / took_s

    monkeypatch.setattr(countdown, "time", SimpleNamespace(monotonic=lambda: clock.now))
    monkeypatch.setattr(parallel_suite, "tests_per_s", run_pytest)
    assert cli.main(["bench", "suite", "--pairs", "2", "--workers", "2", "--json"]) == 0
    figures = [re.search(r"-n (\d): (\S+) .* (\d+ \w+) left", line).groups() for line in shown[1:]]
    assert figures == [("2", "0.57", "2 min"), ("0", "0.31", "60 s"), ("2", "0.57", "39 s")]
    (case,) = json.loads(capsys.readouterr().out)["cases"]
    assert (case["ratio"], case["pairs"]) == (round(39 / 21, 4), 2)


def test_each_bench_has_a_chart_with_its_cases(tmp_path: Path) -> None:
    """The labels of an SVG are text, so the test can read them."""
    written = draw(document("cut", CASES, CONDITIONS), tmp_path)
    assert [path.name for path in written] == ["bench-cut.png", "bench-cut.svg"]
    assert written[0].read_bytes().startswith(b"\x89PNG")
    drawn = written[1].read_text()
    for text in ("met: 3 ms", "no goal: 3 ms", "baseline", "cutheal bench cut: 2 cores"):
        assert text in drawn
    assert "at most 5" not in drawn


def test_without_matplotlib_charts_are_refused_before_anything_is_measured(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setitem(sys.modules, "matplotlib", None)
    monkeypatch.setitem(sys.modules, "matplotlib.figure", None)
    assert cli.main(["bench", "cut", "--charts", str(tmp_path)]) == 64
    assert "pip install matplotlib" in capsys.readouterr().err
    assert list(tmp_path.iterdir()) == []

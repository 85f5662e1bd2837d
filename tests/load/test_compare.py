"""`cutheal compare`, and the charts of a load."""

import json
from pathlib import Path
from typing import Any

import pytest

from cutheal.harness import cli
from cutheal.harness.cli.commands.output import ExitCode
from cutheal.harness.load import load_charts
from cutheal.harness.load.conditions import machine_conditions
from cutheal.harness.load.latencies import Latencies
from cutheal.harness.load.load_charts import render_charts
from cutheal.harness.load.load_result import FaultBand, LoadResult, StallSample, TimeBucket
from cutheal.harness.load.results_file import FORMAT, write_results

CONDITIONS = {
    "nodes": 3,
    "time scale": 0.05,
    "links": "toxiproxy 2.12.0",
    "clients": 8,
    "rate_per_real_s": 100.0,
}


def result(latency_ms: int = 10, **changed: Any) -> LoadResult:
    """Return the result of a one-second load with a cut in the middle."""
    latencies = Latencies([latency_ms * 1000] * 90 + [latency_ms * 9000] * 10)
    buckets = [
        TimeBucket(at_real_s=n / 10, done=10, failed=n % 2, p50_ms=10.0, p99_ms=90.0, max_ms=95.0)
        for n in range(10)
    ]
    fields: dict[str, Any] = {
        "test": "tests/test_orders.py::test_reads",
        "conditions": CONDITIONS,
        "lasted_real_s": 1.0,
        "latency": latencies,
        "service": latencies,
        "failed_latency": Latencies([5000] * 5),
        "errors": {"503": 5},
        "examples": {"503": "ApiError: 503 busy"},
        "unsent": 0,
        "over_time": tuple(buckets),
        "bands": (FaultBand(fault="isolate s1 (blackhole)", from_real_s=0.3, to_real_s=0.6),),
        "stalls": (
            StallSample(worker="main", from_real_s=0.0, to_real_s=0.6, worst_ms=4.0, all_ms=5.0),
            StallSample(worker="main", from_real_s=0.6, to_real_s=1.0, worst_ms=3.0, all_ms=4.0),
        ),
        "workers": ("main",),
        "problems": (),
    }
    return LoadResult(**(fields | changed))


@pytest.fixture(scope="module")
def before(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A results file that the tests share and do not change."""
    path = tmp_path_factory.mktemp("loads") / "deep" / "before.json"
    write_results(path, [result()])
    return path


def changed(before: Path, of_run: dict[str, Any] | None = None, **of_load: Any) -> Path:
    """Save a copy of the run with some fields replaced."""
    document: dict[str, Any] = json.loads(before.read_text())
    document["conditions"] |= of_run or {}
    document["loads"][0] |= of_load
    now = before.with_name("now.json")
    now.write_text(json.dumps(document))
    return now


def test_two_runs_are_shown_side_by_side_with_ratios_and_stalls(
    before: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    latency = json.loads(before.read_text())["loads"][0]["latency_ms"]
    assert (result().stall_worst_ms, result().stall_ms) == (4.0, 9.0)
    assert latency["p50"] == pytest.approx(10, rel=0.01)
    assert latency["p99"] == pytest.approx(90, rel=0.01)
    now = changed(before, latency_ms={name: 2 * value for name, value in latency.items()})
    assert cli.main(["compare", str(before), str(now)]) == ExitCode.OK
    printed = capsys.readouterr().out
    (line,) = [line for line in printed.splitlines() if "p50" in line]
    assert line.split()[-2] == "2.00"
    assert "stall" in printed
    assert cli.main(["compare", str(before), str(now), "--json"]) == ExitCode.OK
    (row,) = json.loads(capsys.readouterr().out)["compared"]
    assert row["latency_ms"]["p50"] == pytest.approx([10, 20], rel=0.01)


@pytest.mark.parametrize(
    ("of_run", "of_load", "why"),
    [
        ({}, {"conditions": CONDITIONS | {"nodes": 5}}, "nodes: 3, then 5"),
        ({}, {"conditions": CONDITIONS | {"profile": "corrected"}}, "profile: not recorded, then corrected"),
        ({}, {"test": "tests/test_other.py::test_b"}, "no test ran a load in both"),
        ({"machine": "elsewhere"}, {}, f"machine: {machine_conditions()['machine']}, then elsewhere"),
        ({}, {"workers": None}, "got `null` - at `$.loads[0].workers`"),
        ({}, {"latency_ms": None}, "got `null` - at `$.loads[0].latency_ms`"),
    ],
)
def test_loads_with_different_conditions_or_missing_fields_are_refused(
    before: Path,
    of_run: dict[str, Any],
    of_load: dict[str, Any],
    why: str,
    capsys: pytest.CaptureFixture[str],
) -> None:
    assert refused(before, changed(before, of_run, **of_load), capsys).endswith(f"{why}\n")


def test_runs_with_different_numbers_of_workers_are_compared_and_marked(
    before: Path, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    paths = [str(tmp_path / f"{count}.json") for count in (1, 2)]
    for path, workers in zip(paths, [("gw0",), ("gw0", "gw1")], strict=True):
        spread = result(workers=workers, conditions=CONDITIONS | {"workers": len(workers)})
        write_results(Path(path), [spread], xdist_workers=len(workers))
    assert cli.main(["compare", *paths]) == ExitCode.OK
    assert "1, then 2" in capsys.readouterr().out.splitlines()[0]
    assert cli.main(["compare", *paths, "--json"]) == ExitCode.OK
    document = json.loads(capsys.readouterr().out)
    assert document["xdist_workers"] == document["compared"][0]["processes"] == [1, 2]
    assert cli.main(["compare", str(before), paths[1]]) == ExitCode.OK  # It does not have that number.


def test_a_file_without_load_results_is_refused(
    before: Path, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    assert "cannot be read" in refused(before, tmp_path / "none.json", capsys)
    (tmp_path / "other.json").write_text('{"bench": "boot"}')
    assert "--load-json" in refused(before, tmp_path / "other.json", capsys)
    (tmp_path / "other.json").write_text(json.dumps({"format": FORMAT, "conditions": {}}))
    assert "`loads`" in refused(before, tmp_path / "other.json", capsys)


def test_a_test_id_is_printed_in_full_without_markup_or_control_characters(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    name = "tests/test_orders.py::test_reads[/orders][bold]" + "x" * 200
    write_results(tmp_path / "one.json", [result(test=f"{name}\x1b[2J")])
    (tmp_path / "two.json").write_bytes((tmp_path / "one.json").read_text().encode("utf-8-sig"))
    assert cli.main(["compare", str(tmp_path / "one.json"), str(tmp_path / "two.json")]) == ExitCode.OK
    assert f"{name}\\x1b[2J\n" in capsys.readouterr().out


def refused(before: Path, now: Path, capsys: pytest.CaptureFixture[str]) -> str:
    assert cli.main(["compare", str(before), str(now)]) == ExitCode.USAGE_ERROR
    printed = capsys.readouterr()
    assert printed.out == ""
    assert printed.err.count("\n") == 1
    return printed.err


@pytest.mark.slow
def test_charts_are_rendered_as_png_and_svg(tmp_path: Path) -> None:
    """The title keeps Chinese characters, dollar signs and a very long test ID."""
    test = r"test_数据.py::test_reads[^\\d+$-^\\w+$]" + "x" * 500
    paths = render_charts(result(test=test), tmp_path / "charts")
    kinds = [f"{chart}.{ending}" for chart in ("time", "percentiles") for ending in ("png", "svg")]
    assert [path.name.rpartition("-")[2] for path in paths] == kinds
    over_time, curve = (path.read_text() for path in paths if path.suffix == ".svg")
    assert test in over_time
    assert "isolate s1 (blackhole)" in over_time
    assert "target rate" in over_time
    assert "99.9 %" not in curve  # a hundred calls are too few for it
    assert "since the scheduled time" in curve


@pytest.mark.parametrize(
    ("test", "other"),
    [
        ("test_数据.py::test_reads", "test_水果.py::test_reads"),
        ("test_a.py::test_x[1]", "test_a.py::test_x[-1]"),
        ("test_a.py::" + "x" * 500, "test_b.py::" + "x" * 500),
    ],
)
def test_chart_files_of_different_tests_never_collide(test: str, other: str) -> None:
    assert load_charts._file_name(test) != load_charts._file_name(other)
    assert load_charts._file_name("tests/test_a.py::test_x") == "tests-test_a-py-test_x"


def test_a_chart_has_no_secret_of_a_fault(tmp_path):
    paths = render_charts(result(bands=(FaultBand("hold of password=hunter2", 0.2, 0.6),)), tmp_path)
    over_time = next(path.read_text() for path in paths if path.suffix == ".svg")
    assert "password=***" in over_time
    assert "hunter2" not in over_time


def test_charts_replace_only_earlier_charts(tmp_path):
    first, *others = render_charts(result(), tmp_path)
    first.write_text("mine")
    assert render_charts(result(), tmp_path) == [first.with_stem(f"{first.stem}-2"), *others]
    assert first.read_text() == "mine"

"""`cutheal compare` and the charts: what two runs' figures say beside each other, and when they must not."""

import json
from pathlib import Path
from typing import Any

import pytest

from cutheal.harness import cli
from cutheal.harness.commands.output import ExitCode
from cutheal.harness.load import charts
from cutheal.harness.load.charts import draw
from cutheal.harness.load.document import FORMAT, machine_conditions, write
from cutheal.harness.load.result import Band, Latencies, LoadResult, Stalls, Tenth

CONDITIONS = {
    "nodes": 3,
    "time scale": 0.05,
    "links": "toxiproxy 2.12.0",
    "clients": 8,
    "rate_per_real_s": 100.0,
}


def result(latency_ms: int = 10, **changed: Any) -> LoadResult:
    """One load of a second, with a cut in its middle."""
    latencies = Latencies([latency_ms * 1000] * 90 + [latency_ms * 9000] * 10)
    moments = [
        Tenth(at_real_s=n / 10, done=10, failed=n % 2, p50_ms=10.0, p99_ms=90.0, max_ms=95.0)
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
        "over_time": tuple(moments),
        "bands": (Band(fault="isolate s1 (blackhole)", from_real_s=0.3, to_real_s=0.6),),
        "stalls": (
            Stalls(worker="main", from_real_s=0.0, to_real_s=0.6, worst_ms=4.0, all_ms=5.0),
            Stalls(worker="main", from_real_s=0.6, to_real_s=1.0, worst_ms=3.0, all_ms=4.0),
        ),
        "workers": ("main",),
        "problems": (),
    }
    return LoadResult(**(fields | changed))


@pytest.fixture(scope="module")
def before(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Nobody changes it: its figures take longer than a comparison."""
    path = tmp_path_factory.mktemp("loads") / "deep" / "before.json"
    write(path, [result()])
    return path


def changed(before: Path, of_run: dict[str, Any] | None = None, **of_load: Any) -> Path:
    """Save the same run, in which something differs."""
    document: dict[str, Any] = json.loads(before.read_text())
    document["conditions"] |= of_run or {}
    document["loads"][0] |= of_load
    now = before.with_name("now.json")
    now.write_text(json.dumps(document))
    return now


def test_two_runs_stand_beside_each_other(before: Path, capsys: pytest.CaptureFixture[str]) -> None:
    """Each figure then and now, and how many times the one is the other; the stall of both."""
    latency = json.loads(before.read_text())["loads"][0]["latency_ms"]
    assert (result().stall_worst_ms, result().stall_ms) == (4.0, 9.0)
    assert latency["p50"] == pytest.approx(10, rel=0.01)
    assert latency["p99"] == pytest.approx(90, rel=0.01)
    now = changed(before, latency_ms={name: 2 * value for name, value in latency.items()})
    assert cli.main(["compare", str(before), str(now)]) == ExitCode.DONE
    printed = capsys.readouterr().out
    (line,) = [line for line in printed.splitlines() if "p50" in line]
    assert line.split()[-2] == "2.00"
    assert "machine stalled, ms" in printed
    assert cli.main(["compare", str(before), str(now), "--json"]) == ExitCode.DONE
    (row,) = json.loads(capsys.readouterr().out)["compared"]
    assert row["latency_ms"]["p50"] == pytest.approx([10, 20], rel=0.01)


@pytest.mark.parametrize(
    ("of_run", "of_load", "why"),
    [
        ({}, {"conditions": CONDITIONS | {"nodes": 5}}, "nodes: 3, then 5"),
        ({}, {"conditions": CONDITIONS | {"profile": "corrected"}}, "profile: not said, then corrected"),
        ({}, {"workers": ["gw0", "gw1"]}, "processes: 1, then 2"),
        ({}, {"test": "tests/test_other.py::test_b"}, "no test ran a load in both"),
        ({"machine": "elsewhere"}, {}, f"machine: {machine_conditions()['machine']}, then elsewhere"),
        ({}, {"workers": None}, "got `null` - at `$.loads[0].workers`"),
        ({}, {"latency_ms": None}, "got `null` - at `$.loads[0].latency_ms`"),
    ],
)
def test_unlike_loads_are_not_compared(
    before: Path,
    of_run: dict[str, Any],
    of_load: dict[str, Any],
    why: str,
    capsys: pytest.CaptureFixture[str],
) -> None:
    """Of other clusters and machines, and those that lack something."""
    assert refused(before, changed(before, of_run, **of_load), capsys).endswith(f"{why}\n")


def test_what_is_no_document_of_loads_is_said(
    before: Path, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    assert "cannot be read" in refused(before, tmp_path / "none.json", capsys)
    (tmp_path / "other.json").write_text('{"bench": "boot"}')
    assert "--load-json" in refused(before, tmp_path / "other.json", capsys)
    (tmp_path / "other.json").write_text(json.dumps({"format": FORMAT, "conditions": {}}))
    assert "`loads`" in refused(before, tmp_path / "other.json", capsys)


def test_the_name_of_a_test_is_shown_as_it_is(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    """Brackets are no markup, what a terminal would obey is shown by its number; and it is never cut."""
    name = "tests/test_orders.py::test_reads[/orders][bold]" + "x" * 200
    write(tmp_path / "one.json", [result(test=f"{name}\x1b[2J")])
    (tmp_path / "two.json").write_bytes((tmp_path / "one.json").read_text().encode("utf-16"))
    assert cli.main(["compare", str(tmp_path / "one.json"), str(tmp_path / "two.json")]) == ExitCode.DONE
    assert f"{name}\\x1b[2J\n" in capsys.readouterr().out


def refused(before: Path, now: Path, capsys: pytest.CaptureFixture[str]) -> str:
    assert cli.main(["compare", str(before), str(now)]) == ExitCode.MISTAKE
    printed = capsys.readouterr()
    assert printed.out == ""
    assert printed.err.count("\n") == 1
    return printed.err


def test_charts_are_drawn_as_png_and_svg(tmp_path: Path) -> None:
    """The test's name as it is: Chinese, what would be a formula between two dollars, and more than fits."""
    test = r"test_数据.py::test_reads[^\\d+$-^\\w+$]" + "x" * 500
    drawn = draw(result(test=test), tmp_path / "charts")
    kinds = [f"{chart}.{ending}" for chart in ("time", "percentiles") for ending in ("png", "svg")]
    assert [path.name.rpartition("-")[2] for path in drawn] == kinds
    over_time, curve = (path.read_text() for path in drawn if path.suffix == ".svg")
    assert test in over_time
    assert "isolate s1 (blackhole)" in over_time
    assert "asked for" in over_time
    assert "99.9 %" not in curve  # a hundred calls say nothing of it
    assert "since the intended send" in curve


@pytest.mark.parametrize(
    ("test", "other"),
    [
        ("test_数据.py::test_reads", "test_水果.py::test_reads"),
        ("test_a.py::test_x[1]", "test_a.py::test_x[-1]"),
        ("test_a.py::" + "x" * 500, "test_b.py::" + "x" * 500),
    ],
)
def test_each_test_has_files_of_its_own(test: str, other: str) -> None:
    """Also where they differ in what the name of a file cannot have, or has no room for."""
    assert charts._file_name(test) != charts._file_name(other)
    assert charts._file_name("tests/test_a.py::test_x") == "tests-test_a-py-test_x"

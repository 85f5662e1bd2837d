"""`cutheal bench --compare FILE`: the comparison with an earlier run, and the files that it rejects."""

import json
from pathlib import Path
from typing import Any

import pytest

from cutheal.harness import cli
from cutheal.harness.cli.commands.bench.comparison import compared
from cutheal.harness.cli.commands.bench.measuring import BenchCase
from cutheal.harness.cli.commands.bench.results import document

CONDITIONS = {"cores": 2, "links": "toxiproxy 2.12.0"}


def ran(measured: list[float], unit: str = "ms", *, stall_real_s: float = 0.0) -> dict[str, Any]:
    """Return the JSON document of a run with one case, whose baseline is always 1."""
    baseline = [1.0] * len(measured)
    case = BenchCase("a case", unit, measured=measured, baseline=baseline, stall_real_s=stall_real_s)
    return document("cut", [case.as_json("cut")], CONDITIONS)


def test_a_case_is_reported_as_a_multiple_of_the_earlier_result() -> None:
    """Both the measurement and the ratio are compared, because load on the machine changes the former."""
    (row,) = compared(ran([4, 4, 4]), ran([2, 2, 2]))
    assert (row["measured_before"], row["measured"], row["measured_times"]) == (4, 2, 0.5)
    assert (row["ratio_times"], row["verdict"]) == (0.5, "better")


@pytest.mark.parametrize(
    ("before", "now", "verdict"),
    [
        (ran([1, 2, 3]), ran([2, 3, 4]), "same"),
        (ran([1, 2, 3]), ran([7, 8, 9]), "worse"),
        (ran([1, 2, 3], "1/s"), ran([7, 8, 9], "1/s"), "better"),
        (ran([7, 8, 9], "1/s"), ran([1, 2, 3], "1/s"), "worse"),
        (ran([1, 2]), ran([7, 8, 9]), "none: too few pairs"),
        (ran([1, 1, 1]), ran([2, 2, 2], stall_real_s=0.5), "none: stalled 500 ms"),
    ],
)
def test_only_quartiles_that_do_not_overlap_are_a_difference(
    before: dict[str, Any], now: dict[str, Any], verdict: str
) -> None:
    assert compared(before, now)[0]["verdict"] == verdict


def test_cases_with_one_name_are_paired_in_their_order() -> None:
    both = ran([1, 1, 1])
    both["cases"] += ran([20, 20, 20])["cases"]
    assert [(row["measured_before"], row["measured"]) for row in compared(both, both)] == [(1, 1), (20, 20)]


def test_cases_that_only_one_run_has_are_left_out() -> None:
    other = ran([1, 1, 1])
    other["cases"][0]["case"] = "another size"
    assert compared(other, ran([1, 1, 1])) == []


def with_case(**fields: object) -> str:
    """Return the output of a run whose only case has these fields."""
    document = ran([1, 1, 1])
    document["cases"][0] |= fields
    return json.dumps(document)


@pytest.mark.parametrize(
    ("text", "reason"),
    [
        (None, "No such file or directory"),
        ("cut: 3 nodes", "JSON"),
        ("[]", "`array`"),
        ("[" * 100_000, "earlier.json"),
        (with_case(bench="boot"), "has boot, not cut"),
        (with_case(bench=["cut"]), "`$.cases[0].bench`"),
        (with_case(measured=0), "`$.cases[0].measured`"),
        (with_case(ratio=None), "`$.cases[0].ratio`"),
        (with_case(ratio_quartiles=[1]), "`$.cases[0].ratio_quartiles`"),
        (json.dumps(ran([1, 1, 1])), "and this run cannot be compared: cores: "),
    ],
)
def test_invalid_file_is_rejected_before_anything_is_measured(
    tmp_path: Path, text: str | None, reason: str, capsys: pytest.CaptureFixture[str]
) -> None:
    earlier = tmp_path / "earlier.json"
    if text is not None:
        earlier.write_text(text.replace('"cores": 2', '"cores": 999'))
    assert cli.main(["bench", "cut", "--compare", str(earlier)]) == 64
    said = capsys.readouterr()
    assert said.out == ""
    assert said.err.startswith("cutheal: ")
    assert reason in said.err
    assert len(said.err.splitlines()) == 1

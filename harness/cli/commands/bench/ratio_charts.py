"""`cutheal bench --charts`: plots the ratio of each case to its baseline."""

from collections.abc import Sequence
from pathlib import Path

from cutheal.harness.cli.commands.bench.results import Document
from cutheal.harness.load.figures import new_figure, save_figure

_LABELED_DIGITS = "258"
"""The leading digits of the minor ticks that get a label on the logarithmic axis."""

_HEAD_INCHES = 1.3
_CASE_INCHES = 0.5


def draw(results: Document, directory: Path) -> list[Path]:
    """Write `bench-NAME.png` and `.svg` for each benchmark, and return the paths.

    Each case is one row. Its point is the median ratio to the baseline, and its whisker spans the quartiles.

    Raises:
        ChartsUnavailable: matplotlib is not installed.
    """
    benches = dict.fromkeys(case["bench"] for case in results["cases"])
    return [path for bench in benches for path in _draw_bench(bench, results, directory)]


def _draw_bench(bench: str, results: Document, directory: Path) -> Sequence[Path]:
    cases = [case for case in results["cases"] if case["bench"] == bench]
    machine = results["conditions"]
    heading = f"cutheal bench {bench}: {machine['cores']} cores, {machine['python']}, {machine['links']}"
    figure, (axes,) = new_figure(heading)
    figure.set_figheight(_HEAD_INCHES + _CASE_INCHES * len(cases))
    ratios = [case["ratio"] for case in cases]
    left, right = ([abs(case["ratio"] - case["ratio_quartiles"][side]) for case in cases] for side in (0, 1))
    axes.errorbar(ratios, range(len(cases)), xerr=[left, right], fmt="o", capsize=3, color="#4d4d4d")
    axes.axvline(1.0, color="#999999", lw=1, ls="--", label="baseline")
    axes.set_yticks(range(len(cases)), [_label(case) for case in cases])
    axes.set_ylim(len(cases) - 0.4, -0.6)
    axes.set_xscale("log")
    axes.xaxis.set_major_formatter("{x:g}")
    axes.xaxis.set_minor_formatter(_minor_tick_label)
    axes.set_xlabel("ratio to the baseline, median and quartiles of the pairs")
    axes.legend(loc="best", fontsize=8)
    return save_figure(figure, directory, f"bench-{bench}")


def _minor_tick_label(value: float, _position: float) -> str:
    leading_digit = f"{value:e}"[0]
    return f"{value:g}" if leading_digit in _LABELED_DIGITS else ""


def _label(case: Document) -> str:
    return f"{case['case']}: {case['measured']:.4g} {case['unit']}"

"""Renders the charts of a load: latency and throughput over time with its faults, and a percentile plot."""

import re
from collections.abc import Sequence
from hashlib import sha256
from pathlib import Path
from typing import TYPE_CHECKING

from cutheal.harness.load.figures import add_bands, new_figure, save_figure, use_log_scale
from cutheal.harness.load.latencies import Latencies
from cutheal.harness.load.load_result import LoadResult, StallSample, TimeBucket
from cutheal.harness.load.samples import BUCKET_REAL_S
from cutheal.output.masking import masked

if TYPE_CHECKING:
    from matplotlib.axes import Axes
    from matplotlib.figure import Figure

FILE_NAME_CHARS_MAX = 120

_NINES_MAX = 5
"""The percentile plot reaches 99.999 % at most."""
_POINTS_PER_NINE = 20


def render_charts(result: LoadResult, directory: Path) -> list[Path]:
    """Write a load's charts as PNG and SVG files, and return their paths. Raises ChartsUnavailable."""
    name = _file_name(result.test)
    timeline = save_figure(_timeline_figure(result), directory, f"{name}-time")
    percentiles = save_figure(_percentile_figure(result), directory, f"{name}-percentiles")
    return [*timeline, *percentiles]


def _timeline_figure(result: LoadResult) -> Figure:
    speed = result.speed
    figure, (latency, throughput) = new_figure(_title(result), rows=2)
    _plot_latency(latency, result.over_time, speed)
    _plot_stalls(latency, result.stalls, speed)
    _plot_throughput(throughput, result)
    bands = [(masked(fault), since * speed, until * speed) for fault, since, until in result.bands]
    for axes in (latency, throughput):
        add_bands(axes, bands, in_legend=axes is latency)
        axes.set_xlim(0, max(result.lasted_real_s, BUCKET_REAL_S) * speed)
        axes.legend(loc="upper left", bbox_to_anchor=(1.0, 1.0), frameon=False, fontsize=8)
    unit = "seconds" if speed == 1 else f"accelerated seconds (speed {speed:g})"
    throughput.set_xlabel(f"{unit} since the start of the load")
    return figure


def _plot_latency(axes: Axes, over_time: Sequence[TimeBucket], speed: float) -> None:
    buckets = [bucket for bucket in over_time if bucket.done]
    midpoints_s = [(bucket.at_real_s + BUCKET_REAL_S / 2) * speed for bucket in buckets]
    axes.plot(midpoints_s, [bucket.max_ms for bucket in buckets], ".", color="0.6", ms=4, label="max")
    axes.plot(midpoints_s, [bucket.p99_ms for bucket in buckets], "-", color="#1f78b4", lw=1.2, label="p99")
    axes.plot(
        midpoints_s, [bucket.p50_ms for bucket in buckets], "-", color="#08306b", lw=1.6, label="median"
    )
    axes.set_ylabel("latency (ms)\nsince the scheduled time")
    if buckets:
        use_log_scale(axes)


def _plot_stalls(axes: Axes, stalls: Sequence[StallSample], speed: float) -> None:
    """Plot the longest stall of each sample. Latencies below it may be the machine's, not the system's."""
    stalls = [stall for stall in stalls if stall.worst_ms]
    if stalls:
        axes.hlines(
            y=[stall.worst_ms for stall in stalls],
            xmin=[stall.from_real_s * speed for stall in stalls],
            xmax=[stall.to_real_s * speed for stall in stalls],
            color="#e6ab02",
            lw=2,
            label="longest stall\nof the machine",
        )


def _plot_throughput(axes: Axes, result: LoadResult) -> None:
    bucket_s = BUCKET_REAL_S * result.speed
    starts_s = [bucket.at_real_s * result.speed for bucket in result.over_time]
    done = [bucket.done / bucket_s for bucket in result.over_time]
    failed = [bucket.failed / bucket_s for bucket in result.over_time]
    axes.bar(starts_s, done, bucket_s, align="edge", color="#41ab5d", label="done")
    axes.bar(starts_s, failed, bucket_s, bottom=done, align="edge", color="#cb181d", label="failed")
    rate = result.conditions["rate_per_real_s"]
    if rate is not None:
        axes.axhline(rate / result.speed, color="0.3", ls="--", lw=1, label="target rate")
    axes.set_ylabel("calls per second")
    axes.set_ylim(bottom=0)


def _percentile_figure(result: LoadResult) -> Figure:
    """Plot as HdrHistogram does: x is 1 / (1 - percentile), so every further nine gets the same width."""
    figure, (axes,) = new_figure(_title(result))
    axes.set_xscale("log")
    curves = (
        (result.latency, "since the scheduled time", "-"),
        (result.service, "since the request was sent", "--"),
        (result.failed_latency, "failed calls", ":"),
    )
    for latencies, label, style in curves:
        if latencies.count:
            _plot_percentiles(axes, latencies, label, style)
    ticks = [10.0**nines for nines in range(_NINES_MAX + 1)]
    axes.set_xticks(ticks, [f"{_percentile_at(tick):g} %" for tick in ticks])
    axes.minorticks_off()
    axes.set_xlim(1, _highest_x(result.latency.count))
    axes.set_ylim(bottom=0)
    axes.set_xlabel("percentile")
    axes.set_ylabel("latency (ms)")
    if axes.lines:
        axes.legend(frameon=False, fontsize=8)
    return figure


def _plot_percentiles(axes: Axes, latencies: Latencies, label: str, style: str) -> None:
    all_xs = (10 ** (point / _POINTS_PER_NINE) for point in range(_NINES_MAX * _POINTS_PER_NINE + 1))
    xs = [x for x in all_xs if x <= _highest_x(latencies.count)]
    latencies_ms = latencies.all_ms([_percentile_at(x) for x in xs])
    axes.plot(xs, list(latencies_ms.values()), style, lw=1.6, label=label)


def _percentile_at(x: float) -> float:
    return 100 - 100 / x


def _highest_x(calls: int) -> float:
    """Return how far the data reaches. Ten calls, for example, say nothing about the 99th percentile."""
    return float(min(max(calls, 10), 10**_NINES_MAX))


def _title(result: LoadResult) -> str:
    conditions = result.conditions
    rate = conditions["rate_per_real_s"]
    target = "closed loop" if rate is None else f"{rate:g} requests per second"
    cluster = f"{conditions['nodes']} nodes, time scale {conditions['time scale']:g}, {conditions['links']}"
    stall = f"longest stall of the machine {result.stall_worst_ms:.0f} ms"
    return f"{result.test}\n{conditions['clients']} clients, {target}, {cluster}; {stall}"


def _file_name(test: str) -> str:
    """Return a slug of the test's ID. A hash is added where slugs can collide, as for `x[1]` and `x[-1]`."""
    slug = re.sub(r"[^A-Za-z0-9_]+", "-", test).strip("-")[-FILE_NAME_CHARS_MAX:]
    may_collide = "[" in test or not test.isascii() or len(test) > FILE_NAME_CHARS_MAX
    return f"{slug}-{sha256(test.encode()).hexdigest()[:6]}" if may_collide else slug

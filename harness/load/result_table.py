"""Formats load results as the table in pytest's terminal summary."""

from collections.abc import Sequence
from textwrap import shorten

from cutheal.harness.load.latencies import PERCENTILES
from cutheal.harness.load.load_result import LoadResult, successes_of
from cutheal.output.excerpt import pluralize

NOTABLE_STALL_MS = 20.0
"""A longer stall of the machine shows in the latencies of any load, so the table mentions it."""

EXAMPLE_CHARS_MAX = 120
LISTED_FAULTS_MAX = 10

_PERCENTILE_HEADINGS = tuple(f"p{percentile:g}" for percentile in PERCENTILES)
_HEADINGS = ("", "clients", "target/s", "done/s", "done", "failed", *_PERCENTILE_HEADINGS, "max")


def format_table(results: Sequence[LoadResult]) -> list[str]:
    """Return a table with a row for each load, followed by the errors and faults of each."""
    rows = [_HEADINGS, *(_row(number, result) for number, result in enumerate(results, 1))]
    widths = [max(map(len, column)) for column in zip(*rows, strict=True)]
    lines = ["  ".join(map(str.rjust, row, widths, strict=False)) for row in rows]
    lines[0] += "   (ms since the scheduled time)"
    for number, result in enumerate(results, 1):
        lines.append(_title(number, result))
        lines += [f"    {detail}" for detail in _details(result)]
    return lines


def _row(number: int, result: LoadResult) -> tuple[str, ...]:
    rate = result.conditions["rate_per_real_s"]
    percentiles_ms = result.latency.all_ms(PERCENTILES)
    return (
        f"[{number}]",
        str(result.conditions["clients"]),
        "closed" if rate is None else f"{rate / result.speed:g}",
        f"{result.throughput_per_real_s / result.speed:.1f}",
        str(result.done),
        str(result.failed),
        *(f"{percentiles_ms[percentile]:.2f}" for percentile in PERCENTILES),
        f"{result.latency.max_ms:.2f}",
    )


def _title(number: int, result: LoadResult) -> str:
    duration = f"{result.lasted_real_s * result.speed:.1f} s"
    if result.speed != 1:
        duration += f" of accelerated time (speed {result.speed:g})"
    processes = f"{len(result.workers)} processes" if len(result.workers) > 1 else "1 process"
    title = f"[{number}] {result.test}: {duration}, {processes}"
    if result.stall_worst_ms >= NOTABLE_STALL_MS * result.speed:
        title += (
            f"; BUSY MACHINE: stalls up to {result.stall_worst_ms:.0f} ms, {result.stall_ms:.0f} ms total"
        )
    return title


def _details(result: LoadResult) -> list[str]:
    details = []
    if result.errors:
        details.append(f"failed: {_format_errors(result)}")
    if result.unsent:
        details.append(f"{result.unsent} scheduled requests had not been sent when the load ended")
    if len(result.bands) > LISTED_FAULTS_MAX:
        details.append(f"{pluralize(len(result.bands) - LISTED_FAULTS_MAX, 'earlier fault')}, then")
    successes = successes_of(result.over_time, result.lasted_real_s, result.speed)
    starts_s = [band.from_real_s * result.speed for band in result.bands]
    for band in result.bands[-LISTED_FAULTS_MAX:]:
        from_s, to_s = band.from_real_s * result.speed, band.to_real_s * result.speed
        # A fault of a few milliseconds would otherwise seem to have lasted no time at all.
        digits = 2 if to_s - from_s >= 0.01 else 3
        line = f"{from_s:.{digits}f} to {to_s:.{digits}f} s: {band.fault}"
        gap = successes.longest_gap(from_s, to_s, starts_s)
        details.append(f"{line}; {gap.describe()}" if gap else line)
    return details + [f"incomplete: {problem}" for problem in result.problems]


def _format_errors(result: LoadResult) -> str:
    """Return the count of each kind, most frequent first, and an example of the most frequent one."""
    kinds = sorted(result.errors, key=lambda kind: (-result.errors[kind], kind))
    counts = "; ".join(f"{kind} {result.errors[kind]}" for kind in kinds)
    example = result.examples.get(kinds[0])
    return counts if example is None else f"{counts} ({shorten(example, EXAMPLE_CHARS_MAX)})"

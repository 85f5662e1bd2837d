"""Prints benchmark results and comparisons as tables."""

import sys
from collections.abc import Sequence
from pathlib import Path

from rich.console import Console
from rich.table import Table

from cutheal.harness.cli.commands.bench.results import Document

WIDTH = 170

Columns = Sequence[tuple[str, str]]
"""The heading and the format string of each column."""

MEASURED: Columns = (
    ("case", "{case}"),
    ("measured (quartiles)", "{measured:.2f} ({quartiles[0]:.2f} to {quartiles[1]:.2f})"),
    ("baseline (quartiles)", "{floor:.2f} ({floor_quartiles[0]:.2f} to {floor_quartiles[1]:.2f})"),
    ("unit", "{unit}"),
    ("ratio (quartiles)", "{ratio:.2f} ({ratio_quartiles[0]:.2f} to {ratio_quartiles[1]:.2f})"),
)
COMPARED: Columns = (
    ("case", "{bench}: {case}"),
    ("measured before", "{measured_before:.4g}"),
    ("now", "{measured:.4g}"),
    ("unit", "{unit}"),
    ("x", "{measured_times:.2f}"),
    ("ratio before", "{ratio_before:.2f}"),
    ("now", "{ratio:.2f}"),
    ("x", "{ratio_times:.2f}"),
    ("verdict", "{verdict}"),
)


def show(bench: str, cases: Sequence[Document]) -> None:
    """Print the table of one bench."""
    _print_table(f"cutheal bench {bench}", MEASURED, cases)


def show_compared(rows: Sequence[Document], before: Path) -> None:
    """Print the rows of a comparison."""
    _print_table(f"against {before}", COMPARED, rows)
    if not rows:
        print("the two runs have no case in common")


def _print_table(name: str, columns: Columns, rows: Sequence[Document]) -> None:
    """Print a table at the terminal's width, or at `WIDTH` if the output is redirected."""
    table = Table(*(heading for heading, _ in columns), title=name, title_justify="left")
    for row in rows:
        table.add_row(*(cell.format_map(row) for _, cell in columns))
    Console(width=None if sys.stdout.isatty() else WIDTH).print(table)

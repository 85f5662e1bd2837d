"""`cutheal compare BEFORE NOW`: shows the load results of two runs side by side, test by test.

Results from different machines, loads, proxy backends, time scales or clusters are refused. The number of
xdist workers may differ, because that is how scaling is measured, and the output then says so. The table also
shows how long the machine stalled in each run, since that can explain a difference in latency.
"""

import argparse
from collections.abc import Mapping
from pathlib import Path
from typing import Any

from rich.console import Console
from rich.table import Column, Table
from rich.text import Text

from cutheal.harness.cli.commands.output import ExitCode, add_json, print_result
from cutheal.harness.load.conditions import ConditionsDiffer, require_same_conditions
from cutheal.harness.load.results_file import COMPARED_LATENCIES, BadResultsFile, read_results
from cutheal.output.excerpt import printable

CONSOLE_WIDTH = 160

JsonObject = Mapping[str, Any]


def add_command(commands: argparse._SubParsersAction[argparse.ArgumentParser]) -> None:
    """Register the `compare` command."""
    parser = commands.add_parser("compare", help="compare the load test results of two runs")
    parser.add_argument("before", type=Path, metavar="BEFORE", help="--load-json file of the earlier run")
    parser.add_argument("now", type=Path, metavar="NOW", help="--load-json file of the later run")
    add_json(parser)
    parser.set_defaults(run=_run, mistakes=(BadResultsFile, ConditionsDiffer))


def compare_runs(before: JsonObject, now: JsonObject, subject: str) -> list[dict[str, Any]]:
    """Return a row for each load that both runs have. Raises ConditionsDiffer."""
    require_same_conditions(before["conditions"], now["conditions"], subject)
    old_loads = {load["test"]: load for load in before["loads"]}
    pairs = [(old_loads[load["test"]], load) for load in now["loads"] if load["test"] in old_loads]
    if not pairs:
        raise ConditionsDiffer(f"{subject} cannot be compared: no test ran a load in both")
    for old, new in pairs:
        require_same_conditions(_conditions(old), _conditions(new), f"{subject}: {new['test']}")
    return [_row(old, new) for old, new in pairs]


def _run(arguments: argparse.Namespace) -> int:
    before, now = read_results(arguments.before), read_results(arguments.now)
    rows = compare_runs(before, now, f"{arguments.before} and {arguments.now}")
    workers = [before.get("xdist_workers"), now.get("xdist_workers")]  # Earlier releases did not record it.
    text = _format_rows(rows)
    if None not in workers and workers[0] != workers[1]:
        text = f"the runs differ in their number of xdist workers: {workers[0]}, then {workers[1]}\n{text}"
    print_result(arguments, {"compared": rows, "xdist_workers": workers}, text)
    return ExitCode.OK


def _conditions(load: JsonObject) -> dict[str, Any]:
    """Return the conditions that must be equal, which the number of workers need not be."""
    return {name: value for name, value in load["conditions"].items() if name != "workers"}


def _row(old: JsonObject, new: JsonObject) -> dict[str, Any]:
    row: dict[str, Any] = {"test": new["test"], "processes": [len(old["workers"]), len(new["workers"])]}
    for name in ("throughput_per_real_s", "failed", "unsent", "stall_worst_ms"):
        row[name] = [old[name], new[name]]
    row["latency_ms"] = {
        name: [old["latency_ms"][name], new["latency_ms"][name]] for name in COMPARED_LATENCIES
    }
    return row


def _format_rows(rows: list[dict[str, Any]]) -> str:
    console = Console(width=CONSOLE_WIDTH)
    with console.capture() as output:
        for row in rows:
            console.print(Text(printable(row["test"])), soft_wrap=True)
            console.print(_table(row))
    return output.get().rstrip("\n")


def _table(row: JsonObject) -> Table:
    before_processes, now_processes = row["processes"]
    pairs = {} if before_processes == now_processes else {"workers that sent the load": row["processes"]}
    pairs["successful calls per second"] = row["throughput_per_real_s"]
    pairs |= {f"{name} (ms)": pair for name, pair in row["latency_ms"].items()}
    pairs |= {
        "failed": row["failed"],
        "never sent": row["unsent"],
        "longest stall (ms)": row["stall_worst_ms"],
    }
    table = Table("", *(Column(heading, justify="right") for heading in ("before", "now", "ratio")))
    for label, (before, now) in pairs.items():
        table.add_row(label, f"{before:.6g}", f"{now:.6g}", f"{now / before:.2f}" if before else "-")
    return table

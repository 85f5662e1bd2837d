"""`cutheal bench check`: the checkers against Porcupine, or against parsing the same generated history.

Porcupine times out after 20 s. If Go is not available to build it, the baseline is to parse the file as JSON.
"""

import shutil
import subprocess
import sys
from collections.abc import Iterable, Sequence
from pathlib import Path
from random import Random

from cutheal.harness.checkers import Operation
from cutheal.harness.cli.commands.bench.histories import (
    generate_history,
    generate_transactions,
    write_history,
)
from cutheal.harness.cli.commands.bench.measuring import BenchCase, BenchRun, Goal, SamplePair
from cutheal.harness.cli.commands.output import ExitCode, print_diagnostic
from cutheal.harness.cluster.waiting.waits import ConditionNotMet
from cutheal.output.excerpt import pluralize

OPERATIONS = (10_000,)
PER_KEY, CLIENTS = 100, 20
CROWD = 50
"""The number of clients in the hard case, which has only one key."""
MAP_CLIENTS = 8
EVENTS_PER_FAULT = 200
GOAL_S = 2.0
SEED = 1

_CHECK = "from cutheal.harness.cli import main; import sys; sys.exit(main(sys.argv[1:]))"
_MEASURE = """
import resource, subprocess, sys
code = subprocess.call(sys.argv[1:], stdout=subprocess.DEVNULL)
used = resource.getrusage(resource.RUSAGE_CHILDREN)
print(used.ru_utime + used.ru_stime, used.ru_maxrss / 1024)
sys.exit(code)
"""
"""Runs in its own process, because a child's peak memory is never below that of its parent."""

_BUILD_REAL_S = 300.0
_FILE = "history.jsonl"

_READ = "import json, sys\nfor line in open(sys.argv[1]): json.loads(line)"


def check(run: BenchRun) -> None:
    """Check registers with many keys for each length, and with many clients on a single key."""
    baseline, against = _baseline(run.directory / "porcupine")
    goal = Goal.at_most(GOAL_S, f"under {GOAL_S:g} s")
    for total in run.sizes.operations or OPERATIONS:
        _write(run, generate_history(Random(SEED), total, max(1, total // PER_KEY), CLIENTS))
        what = f"{against}: {total:,} operations"
        _compare(run, baseline, what, "register", goal if total == OPERATIONS[0] else None)
    total = OPERATIONS[0]
    _write(run, generate_history(Random(SEED), total, 1, CROWD))
    _compare(
        run, baseline, f"{against}: {total:,} operations of {CROWD} clients on one key", "register", goal
    )


def maps(run: BenchRun) -> None:
    """Check maps with deletes and timeouts, on one key and on 100."""
    baseline, against = _baseline(run.directory / "porcupine")
    for total in run.sizes.operations or OPERATIONS:
        for keys in (1, 100):
            _write(run, generate_history(Random(SEED), total, keys, MAP_CLIENTS, "map"))
            what = f"{against}: {total:,} operations on {pluralize(keys, 'key')}"
            _compare(run, baseline, what, "map", Goal.ratio_at_most(0.5))


def properties(run: BenchRun) -> None:
    """Check the availability during many faults, and the isolation of transactions."""
    baseline = [sys.executable, "-c", _READ]
    for total in run.sizes.operations or OPERATIONS:
        size = _write(run, generate_history(Random(SEED), total, 100, CLIENTS, "map"), EVENTS_PER_FAULT)
        _compare(run, baseline, f"availability: {total:,} operations, {size}", "availability", None)
        size = _write(run, generate_transactions(Random(SEED), total, CLIENTS))
        _compare(run, baseline, f"serializable: {total:,} transactions, {size}", "serializable", None)


def _compare(run: BenchRun, baseline: Sequence[str], what: str, model: str, goal: Goal | None) -> None:
    """Measure the CPU time and the memory for the history that `_write` has left."""
    path = str(run.directory / _FILE)
    checker = [sys.executable, "-c", _CHECK, "check", path, "--model", model, "--budget", "3600"]
    cases = [BenchCase(what, "s", goal), BenchCase(f"{what}: memory", "MB")]
    run.compare_all(
        cases, lambda: zip(_resource_usage(checker), _resource_usage([*baseline, path]), strict=True)
    )


def _write(run: BenchRun, operations: Iterable[Operation], events_per_fault: int = 0) -> str:
    """Write the next history, and return its size for a label."""
    path = run.directory / _FILE
    write_history(path, operations, events_per_fault)
    return f"{path.stat().st_size / 2**20:.1f} MB"


def _resource_usage(command: Sequence[str]) -> SamplePair:
    """Run a checker, and return its CPU seconds and peak memory in MB."""
    process = subprocess.run(
        [sys.executable, "-S", "-c", _MEASURE, *command], stdout=subprocess.PIPE, text=True, check=False
    )
    if process.returncode not in (ExitCode.OK, ExitCode.INCONCLUSIVE):
        raise ConditionNotMet(f"{command[0]}: rejected a valid history, with exit code {process.returncode}")
    processor_s, memory_mb = map(float, process.stdout.split())
    return processor_s, memory_mb


def _baseline(executable: Path) -> tuple[Sequence[str], str]:
    """Return the baseline command, which takes the path of a history, and its label."""
    build_error = _build(executable)
    if not build_error:
        return [str(executable)], "beside Porcupine"
    print_diagnostic(f"{build_error}: the baseline is to read the file")
    return [sys.executable, "-c", _READ], "beside reading"


def _build(executable: Path) -> str | None:
    """Build the Porcupine command. Return the reason if that fails, and otherwise None."""
    go = shutil.which("go")
    if go is None:
        return "there is no `go` on PATH"
    source = Path(__file__).with_name("porcupine")
    build = [go, "build", "-buildvcs=false", "-o", str(executable), "."]
    try:
        done = subprocess.run(
            build, cwd=source, capture_output=True, text=True, timeout=_BUILD_REAL_S, check=False
        )
    except subprocess.TimeoutExpired:
        return f"go build took over {_BUILD_REAL_S:g} s"
    return f"go build: {done.stderr.strip().splitlines()[-1:]}" if done.returncode else None

"""`cutheal bench check`: the linearizability checker against Porcupine, on the same generated history.

Porcupine times out after 20 s. If Go is not available to build it, the baseline is to parse the file as JSON.
"""

import json
import shutil
import subprocess
import sys
from collections.abc import Iterator, Sequence
from dataclasses import replace
from pathlib import Path
from random import Random

from cutheal.harness.checkers import Operation
from cutheal.harness.cli.commands.bench.measuring import BenchCase, BenchRun, Goal, SamplePair
from cutheal.harness.cli.commands.output import ExitCode, print_diagnostic
from cutheal.harness.cluster.waiting.waits import ConditionNotMet

OPERATIONS = (10_000,)
PER_KEY, CLIENTS = 100, 20
CROWD = 50
"""The number of clients in the hard case, which has only one key."""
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

_READ = "import json, sys\nfor line in open(sys.argv[1]): json.loads(line)"


def check(run: BenchRun) -> None:
    """Check a history with many keys for each length, and one with many clients on a single key."""
    baseline, against = _baseline(run.directory / "porcupine")
    for total in run.sizes.operations or OPERATIONS:
        keys = max(1, total // PER_KEY)
        _compare_on_history(run, baseline, f"{against}: {total:,} operations", (total, keys, CLIENTS))
    total = OPERATIONS[0]
    _compare_on_history(
        run, baseline, f"{against}: {total:,} operations of {CROWD} clients on one key", (total, 1, CROWD)
    )


def generate_history(random: Random, total: int, keys: int, clients: int) -> Iterator[Operation]:
    """Yield the operations of clients of registers in memory; each takes effect when it returns."""
    state: dict[object, object] = {}
    running: dict[int, Operation] = {}
    begun = place = 0
    while place < 2 * total:
        client = random.randrange(clients)
        if client in running:
            done = running.pop(client)
            if done.f == "write":
                state[done.key] = done.value
            yield replace(done, result=state.get(done.key), returned=place)
        elif begun < total:
            f, key = random.choice(("read", "write")), f"k{random.randrange(keys)}"
            value = begun if f == "write" else None
            running[client] = Operation(process=str(client), f=f, key=key, value=value, invoked=place)
            begun += 1
        else:
            continue
        place += 1


def _compare_on_history(
    run: BenchRun, baseline: Sequence[str], what: str, size: tuple[int, int, int]
) -> None:
    """Write a history of so many operations, keys and clients; measure processor time and memory."""
    path = run.directory / "history.jsonl"
    _write(path, size)
    checker = [sys.executable, "-c", _CHECK, "check", str(path), "--model", "register", "--budget", "3600"]
    goal = Goal.at_most(GOAL_S, f"under {GOAL_S:g} s") if size[0] == OPERATIONS[0] else None
    cases = [BenchCase(what, "s", goal), BenchCase(f"{what}: memory", "MB")]
    run.compare_all(
        cases, lambda: zip(_resource_usage(checker), _resource_usage([*baseline, str(path)]), strict=True)
    )


def _write(path: Path, size: tuple[int, int, int]) -> None:
    lines = [""] * 2 * size[0]
    for done in generate_history(Random(SEED), *size):
        assert done.returned is not None, "every generated operation returns"
        for place, kind, value in ((done.invoked, "invoke", done.value), (done.returned, "ok", done.result)):
            line = {"process": int(done.process), "type": kind, "f": done.f, "key": done.key, "value": value}
            lines[place] = json.dumps(line) + "\n"
    path.write_text("".join(lines), encoding="utf-8")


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

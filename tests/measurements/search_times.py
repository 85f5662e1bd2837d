"""Measures how long `cutheal explore` takes to report a failure.

Run it with `python -m tests.measurements.search_times 3 TEST --budget 2m`: the number of searches, and then
the arguments of `explore`. Each search is interrupted at its first failure, before it tries to reproduce it.
Open the bundles that it prints, to check that they show the bug that you expect.
"""

import math
import re
import signal
import statistics
import subprocess
import sys
import time
from pathlib import Path

from cutheal.harness.cli.commands.output import ExitCode

FAILURE = re.compile(r"(a checker found a consistency violation|a run failed|fails even without faults): ")


def time_to_failure_s(arguments: list[str]) -> float:
    """Run one search and print its output. Return infinity if it reports no failure."""
    command = [Path(sys.executable).with_name("cutheal"), "explore", *arguments]
    found_after_s = math.inf
    started_at = time.monotonic()
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True) as search:
        for line in search.stdout:
            print(f"  {line}", end="", flush=True)
            if math.isinf(found_after_s) and FAILURE.search(line):
                found_after_s = time.monotonic() - started_at
                search.send_signal(signal.SIGINT)
    if math.isinf(found_after_s) and search.returncode not in (ExitCode.OK, ExitCode.INCONCLUSIVE):
        sys.exit(f"explore exited with {search.returncode}, so this search is neither a hit nor a miss")
    return found_after_s


def describe(duration_s: float) -> str:
    return "missed" if math.isinf(duration_s) else f"{duration_s:.0f} s"


def main(searches: int, arguments: list[str]) -> None:
    """Print the time of each search, and their median, in which a miss counts as the longest time."""
    durations_s = []
    for _ in range(searches):
        durations_s.append(time_to_failure_s(arguments))
        print(f"search {len(durations_s)}: {describe(durations_s[-1])}", flush=True)
    print(f"median: {describe(statistics.median(durations_s))}")


if __name__ == "__main__":
    main(int(sys.argv[1]), sys.argv[2:])

"""Measures how often schedules show a bug: `python -m tests.measurements.violation_rates TEST KINDS...`.

It takes turns between the given kinds of faults, such as `partition` and `kill,pause`, so that all meet the
same load. It goes on after a violation, because a count varies less than the time until the first one.
"""

import argparse
from collections import Counter
from collections.abc import Iterator, Sequence
from itertools import cycle
from pathlib import Path
from random import Random

from cutheal.execution.clock import monotonic
from cutheal.harness.cluster.nemesis.run_request import RunRequest
from cutheal.harness.search.pytest_runner import throttled_runner
from cutheal.harness.search.run_protocol import RunOutcome, RunReport
from cutheal.harness.search.run_throttle import MAX_WORKERS_PER_CORE


def requests(seed: int, choices: Sequence[str]) -> Iterator[RunRequest]:
    random = Random(seed)
    for kinds in cycle(choices):
        seeds = {"seed": random.getrandbits(32), "client_seed": random.randrange(1, 2**32)}
        yield RunRequest(faults=tuple(kinds.split(",")), allow_shortcuts=True, **seeds)


def result_of(run: RunReport) -> str:
    if run.is_violation:
        return "violation"
    return "passed" if run.outcome is RunOutcome.PASSED else "other"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("test")
    parser.add_argument("kinds", nargs="+")
    parser.add_argument("-n", type=int, help="a fixed number of parallel runs")
    parser.add_argument("--seconds", type=float, default=140)
    parser.add_argument("--seed", type=int, default=1)
    arguments = parser.parse_args()

    started = monotonic()
    counts: dict[str, Counter[str]] = {kinds: Counter() for kinds in arguments.kinds}
    with throttled_runner([arguments.test], Path.cwd(), arguments.n, MAX_WORKERS_PER_CORE) as runner:
        for run in runner.run_all(requests(arguments.seed, arguments.kinds), started + arguments.seconds):
            kinds = ",".join(run.request.faults)
            counts[kinds][result_of(run)] += 1
            print(f"{monotonic() - started:4.0f} s  {kinds:10}  {result_of(run):9}  {run.message[:100]}")
    for name, count in counts.items():
        print(f"{name}: {count.total()} schedules, {count['violation']} violations, {count['other']} other")


if __name__ == "__main__":
    main()

"""Measures how often the search finds a known bug: `python -m tests.measurements.violation_rates TEST`.

It runs the schedules of `cutheal explore --seed`, but goes on after a violation, because a count varies less
than the time until the first one. At random, half of the schedules are limited to one of their kinds of
faults. Both halves run side by side, so that they meet the same load.
"""

import argparse
from collections import Counter
from collections.abc import Iterator, Sequence
from pathlib import Path
from random import Random

from msgspec.structs import replace

from cutheal.clock import monotonic
from cutheal.harness.cluster.nemesis.run_request import RunRequest
from cutheal.harness.faults.schedule import DEFAULT_FAULTS, MIXES
from cutheal.harness.machine.processes.cpu_quota import usable_cores
from cutheal.harness.machine.processes.stall_canary import Canary
from cutheal.harness.search.novelty import NoveltySearch
from cutheal.harness.search.pytest_runner import PytestRunner
from cutheal.harness.search.run_protocol import RunOutcome, RunReport
from cutheal.harness.search.run_throttle import MAX_WORKERS_PER_CORE, RunThrottle

TEMPLATE = RunRequest(add_restarts=True, allow_shortcuts=True, aim_at_leader="if-declared")


def requests(seed: int, kinds: Sequence[str]) -> Iterator[RunRequest]:
    random = Random(f"{seed} kinds")
    for request in NoveltySearch(seed, template=TEMPLATE, learns=False):
        restarts = MIXES["restarts"] if request.add_restarts and "kill" in kinds else ()
        is_limited = random.random() < 1 / 2
        yield replace(request, faults=(random.choice([*kinds, *restarts]),)) if is_limited else request


def result_of(run: RunReport) -> str:
    if run.is_violation:
        return "violation"
    return "passed" if run.outcome is RunOutcome.PASSED else "other"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("test")
    parser.add_argument("-n", type=int, help="a fixed number of parallel runs")
    parser.add_argument("--seconds", type=float, default=140)
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--kinds", nargs="+", default=DEFAULT_FAULTS, help="the default kinds of the test")
    arguments = parser.parse_args()

    started = monotonic()
    counts: dict[str, Counter[str]] = {"mixed": Counter(), "one kind": Counter()}
    workers = arguments.n or MAX_WORKERS_PER_CORE * usable_cores()
    with Canary() as canary:
        throttle = None if arguments.n else RunThrottle(workers, canary.stalled_s_since)
        with PytestRunner(
            [arguments.test], Path.cwd(), workers=workers, write_bundles=False, throttle=throttle
        ) as runner:
            for run in runner.run_all(requests(arguments.seed, arguments.kinds), started + arguments.seconds):
                counts["one kind" if run.request.faults else "mixed"][result_of(run)] += 1
                kind = ",".join(run.request.faults) or "mixed"
                print(f"{monotonic() - started:4.0f} s  {kind:10}  {result_of(run):9}  {run.message[:100]}")
    for name, count in counts.items():
        print(f"{name}: {count.total()} schedules, {count['violation']} violations, {count['other']} other")


if __name__ == "__main__":
    main()

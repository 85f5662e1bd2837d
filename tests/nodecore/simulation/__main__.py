"""Runs random schedules until the time is up, and prints each failing one, minimized, as Python code.

By default, the schedules alternate between the two profiles of the registry and Raft alone. The exit code is
1 if any schedule violated a property.
"""

import argparse
import os
import random
import sys
import time
from collections.abc import Iterator, Sequence
from concurrent.futures import FIRST_COMPLETED, ProcessPoolExecutor, wait
from itertools import count
from typing import NamedTuple

from cutheal.nodecore.config import Profile
from tests.nodecore.simulation.minimize import as_code, minimize
from tests.nodecore.simulation.outcome import Outcome
from tests.nodecore.simulation.raft.run import run_raft_schedule
from tests.nodecore.simulation.raft.schedule import RaftSchedule, generate_raft_schedule
from tests.nodecore.simulation.run import run_schedule
from tests.nodecore.simulation.schedule import Schedule, generate_schedule

RAFT = "raft"
KINDS = (*Profile, RAFT)
PROGRESS_INTERVAL_S = 300.0


class Trial(NamedTuple):
    seed: int
    kind: str

    def schedule(self) -> Schedule | RaftSchedule:
        if self.kind == RAFT:
            return generate_raft_schedule(self.seed)
        return generate_schedule(self.seed, Profile(self.kind))


class Result(NamedTuple):
    trial: Trial
    outcome: Outcome
    cpu_s: float


def run(schedule: Schedule | RaftSchedule) -> Outcome:
    return run_raft_schedule(schedule) if isinstance(schedule, RaftSchedule) else run_schedule(schedule)


def run_trial(trial: Trial) -> Result:
    started_at = time.process_time()
    outcome = run(trial.schedule())
    return Result(trial, outcome, time.process_time() - started_at)


def run_trials(trials: Iterator[Trial], deadline: float, processes: int) -> Iterator[Result]:
    if processes == 1:
        while time.monotonic() < deadline:
            yield run_trial(next(trials))
        return
    with ProcessPoolExecutor(processes) as pool:
        # Twice as many trials as processes are queued, so that no process waits for its next one.
        running = {pool.submit(run_trial, next(trials)) for _ in range(2 * processes)}
        while running:
            done, running = wait(running, return_when=FIRST_COMPLETED)
            for future in done:
                if time.monotonic() < deadline:
                    running.add(pool.submit(run_trial, next(trials)))
                yield future.result()


def summary(results: Sequence[Result], started_at: float) -> str:
    first_seed = min((result.trial.seed for result in results), default=None)
    cpu_s = sum(result.cpu_s for result in results)
    simulated_s = sum(result.outcome.simulated_s for result in results)
    violations = sum(result.outcome.violation is not None for result in results)
    return (
        f"{len(results)} schedules from seed {first_seed} in {time.monotonic() - started_at:.0f} s "
        f"({cpu_s:.0f} CPU seconds, {simulated_s:.0f} simulated seconds): {violations} violations"
    )


def parse(arguments: Sequence[str]) -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="python -m tests.nodecore.simulation", description=__doc__)
    parser.add_argument("--seconds", type=float, default=60.0, help="wall-clock time to search (default: 60)")
    parser.add_argument("--kind", choices=KINDS, help="run only this kind of schedule")
    parser.add_argument("--seed", type=int, help="first seed (default: random)")
    parser.add_argument("--processes", type=int, default=os.cpu_count() or 1, help="default: one per CPU")
    parser.add_argument("--show", type=int, default=3, help="failing schedules to minimize (default: 3)")
    return parser.parse_args(arguments)


def main(arguments: Sequence[str]) -> int:
    """Run the search and return the exit code."""
    options = parse(arguments)
    kinds = [options.kind] if options.kind else KINDS
    first_seed = options.seed if options.seed is not None else random.SystemRandom().randrange(10**9)
    trials = (Trial(seed, kinds[seed % len(kinds)]) for seed in count(first_seed))
    started_at = time.monotonic()
    next_progress_at = started_at + PROGRESS_INTERVAL_S
    results: list[Result] = []
    for result in run_trials(trials, started_at + options.seconds, options.processes):
        results.append(result)
        if result.outcome.violation is not None:
            print(f"{result.trial.kind} {result.trial.seed}: {result.outcome.violation}", flush=True)
        if time.monotonic() >= next_progress_at:
            next_progress_at += PROGRESS_INTERVAL_S
            print(f"so far: {summary(results, started_at)}", flush=True)

    failures = [result.trial for result in results if result.outcome.violation is not None]
    print(summary(results, started_at), flush=True)
    for trial in failures[: options.show]:
        minimal = minimize(trial.schedule(), lambda schedule: run(schedule).violation)  # type: ignore[type-var]
        print(f"\n# {trial.kind}: {run(minimal).violation}\n{as_code(minimal)}")
    return 1 if failures else 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))

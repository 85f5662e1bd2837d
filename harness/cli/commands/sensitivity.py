"""`cutheal sensitivity`: mutation testing of the search itself, on nodecore with seeded bugs."""

import argparse
import shutil
import statistics
import subprocess
import sys
import tempfile
from collections import Counter
from collections.abc import Iterator
from itertools import islice
from pathlib import Path
from typing import NamedTuple

from msgspec.structs import replace

import cutheal
from cutheal.harness.cli.commands.output import (
    ExitCode,
    add_integer_option,
    add_json,
    print_diagnostic,
    print_result,
)
from cutheal.harness.cli.commands.search_arguments import add_workers
from cutheal.harness.cluster.nemesis.run_request import RunRequest
from cutheal.harness.search.failure_rate import FailureRate
from cutheal.harness.search.novelty import NoveltySearch
from cutheal.harness.search.pytest_runner import PytestRunner
from cutheal.harness.search.run_protocol import RunOutcome

TARGET_TEST = Path(cutheal.__file__).parent / "fixtures" / "search" / "sensitivity_target.py"
"""The test that every search runs. It does not know which bug is seeded."""

DEFAULT_SCHEDULES = 20
DEFAULT_HEALTHY_RUNS = 100

MIN_DETECTION_RATE = 0.9
"""The command fails unless this fraction of the searches finds each bug."""


class _Detection(NamedTuple):
    """A successful search: how many schedules it took, and the signature of the failure."""

    schedules: int
    reason: str


def add_command(commands: argparse._SubParsersAction[argparse.ArgumentParser]) -> None:
    """Register the `sensitivity` subcommand."""
    parser = commands.add_parser(
        "sensitivity",
        help="measure how reliably explore finds bugs that are seeded in nodecore",
        description="Seed one bug after another in nodecore, and search for a failure of the same test as "
        "explore does. Without a seeded bug, the test must never fail.",
    )
    parser.add_argument("bugs", nargs="*", metavar="DEFECT", help="the bugs to seed (default: all)")
    add_integer_option(parser, "--runs", "searches per bug", 1, "K")
    add_integer_option(parser, "--schedules", "schedules after which a search gives up", DEFAULT_SCHEDULES)
    add_integer_option(parser, "--healthy", "schedules to run without a seeded bug", DEFAULT_HEALTHY_RUNS)
    add_workers(parser)
    add_integer_option(parser, "--seed", "random seed for the schedules", 1)
    add_json(parser)
    parser.set_defaults(run=_run)


def _run(arguments: argparse.Namespace) -> int:
    known = _known_bugs()
    if unknown := sorted(set(arguments.bugs) - set(known)):
        print_diagnostic(f"there is no seeded bug named {unknown[0]!r}; choose from {', '.join(known)}")
        return ExitCode.USAGE_ERROR
    with tempfile.TemporaryDirectory(prefix="cutheal-sensitivity-") as name:
        directory = Path(name)
        test = shutil.copy(TARGET_TEST, directory / "test_guarantees.py")
        pytest_arguments = [str(test), f"--rootdir={directory}", "-c", "/dev/null"]
        with PytestRunner(
            pytest_arguments, directory, workers=arguments.workers, write_bundles=False
        ) as runner:
            return _measure(arguments, runner, arguments.bugs or known)


def _known_bugs() -> list[str]:
    """Return the names of the bugs that nodecore can seed. The harness must not import nodecore."""
    command = [sys.executable, "-m", "cutheal.nodecore.defects"]
    lines = subprocess.run(command, capture_output=True, text=True, check=True).stdout.splitlines()
    return [line.split("\t")[0] for line in lines]


def _measure(arguments: argparse.Namespace, runner: PytestRunner, bugs: list[str]) -> int:
    searches = arguments.runs
    [baseline] = runner.run_all([RunRequest(fault_free=True)])
    requests = iter(NoveltySearch(arguments.seed, learns=False))
    detections: dict[str, list[_Detection]] = {}
    for bug in bugs:
        results = [_search_for(bug, runner, islice(requests, arguments.schedules)) for _ in range(searches)]
        detections[bug] = [result for result in results if result is not None]
        sys.stderr.write(f"{bug}: {_describe(detections[bug], searches)}\n")

    healthy_runs = [baseline, *runner.run_all(islice(requests, arguments.healthy))]
    alarms = [f"{run.reason}: {run.message}" for run in healthy_runs if run.outcome is RunOutcome.FAILED]
    inconclusive = sum(not run.is_conclusive for run in healthy_runs)
    alarm_rate = FailureRate(len(alarms), len(healthy_runs) - inconclusive)
    document = {
        "defects": {
            bug: {
                "searches": searches,
                "schedules": [detection.schedules for detection in found],
                "reasons": Counter(detection.reason for detection in found),
            }
            for bug, found in detections.items()
        },
        "healthy": {
            "runs": alarm_rate.runs,
            "alarms": len(alarms),
            "reasons": alarms,
            "unproved": inconclusive,
        },
    }
    width = max(map(len, detections), default=0)
    lines = [f"{bug:<{width}}  {_describe(found, searches)}" for bug, found in detections.items()]
    lines.append(f"without a seeded bug: false alarms in {alarm_rate}")
    lines += [f"  {alarm}" for alarm in alarms]
    print_result(arguments, document, "\n".join(lines))
    all_detected = all(len(found) >= MIN_DETECTION_RATE * searches for found in detections.values())
    return ExitCode.OK if all_detected and not alarms else ExitCode.FAILED


def _search_for(bug: str, runner: PytestRunner, requests: Iterator[RunRequest]) -> _Detection | None:
    """Run schedules against a seeded bug until one fails, as `cutheal explore` would."""
    runs = runner.run_all(replace(request, seeded_bug=bug) for request in requests)
    for schedules, run in enumerate(runs, start=1):
        if run.outcome is RunOutcome.FAILED:
            return _Detection(schedules, run.reason)
    return None


def _describe(found: list[_Detection], searches: int) -> str:
    total = "1 search" if searches == 1 else f"{searches} searches"
    if not found:
        return f"not found in {total}"
    [(reason, _)] = Counter(detection.reason for detection in found).most_common(1)
    median = statistics.median(detection.schedules for detection in found)
    schedules = "1 schedule" if median == 1 else f"{median:g} schedules"
    return f"found in {len(found)} of {total}, after {schedules}: {reason}"

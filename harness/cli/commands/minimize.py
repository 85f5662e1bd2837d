"""`cutheal minimize BUNDLE`: shrinks a failed test to a short one that fails the same way."""

import argparse
import os
from collections.abc import Callable, Iterable, Sequence
from functools import partial
from itertools import repeat
from pathlib import Path
from shlex import quote

from msgspec.structs import replace

from cutheal.execution.clock import monotonic
from cutheal.files.bundle_files import MINIMIZE_RUNS, is_own_file
from cutheal.files.own_files import numbered
from cutheal.harness.cli.commands import output
from cutheal.harness.cli.commands.output import ExitCode
from cutheal.harness.cli.commands.recorded_test import prepare_to_run
from cutheal.harness.cli.commands.search_arguments import (
    add_bundle,
    add_workers,
    bundle_directory,
    parse_duration,
)
from cutheal.harness.cluster.nemesis.run_request import UNMODIFIED, RunRequest
from cutheal.harness.cluster.reuse.age import ClusterAge
from cutheal.harness.search.failure_rate import FailureRate
from cutheal.harness.search.failure_signature import FailureSignature
from cutheal.harness.search.minimizer import Minimizer, NotReproduced, ShrinkResult
from cutheal.harness.search.pytest_runner import CannotRun, throttled_runner
from cutheal.harness.search.replay_case import InvalidBundle, ReplayCase
from cutheal.harness.search.run_protocol import RunOutcome, RunReport
from cutheal.harness.search.schedule_shrinker import count_faults
from cutheal.harness.search.shrink_oracle import ACCEPTABLE_RATE, ShrinkOracle
from cutheal.output.excerpt import pluralize

DEFAULT_BUDGET_REAL_S = 600.0
DEFAULT_FINAL_RUNS = 10

MAX_WORKERS_PER_CORE = 4
"""Only the first failing candidate of a batch is used, so larger batches would mostly waste runs."""

MAX_MEASURED_TESTS = 3
"""If the smallest test does not fail often enough, its predecessors are measured, up to this many in all."""


def add_command(commands: argparse._SubParsersAction[argparse.ArgumentParser]) -> None:
    """Register the `minimize` subcommand."""
    description = (
        "Search for the fewest faults, nodes and rounds with which the test of a bundle still fails for the "
        "same reason, and write a standalone test that uses direct calls such as cluster.partition(...)."
    )
    summary = "shrink a failed test to a short standalone test"
    parser = commands.add_parser("minimize", help=summary, description=description)
    add_bundle(parser)
    parser.add_argument(
        "--out",
        type=Path,
        metavar="FILE",
        help="the new test file (default: test_..._minimized.py, next to the original)",
    )
    budget = "time limit, such as 90s, 5m or 8h; the smallest test found by then is kept (default: 10m)"
    output.add_budget(parser, budget, DEFAULT_BUDGET_REAL_S, parse_duration)
    output.add_integer_option(
        parser, "--runs", "how many times to run the new test at the end", DEFAULT_FINAL_RUNS, "K"
    )
    add_workers(parser, default=None)
    output.add_json(parser)
    parser.set_defaults(run=_run, mistakes=(InvalidBundle, CannotRun))


def _run(arguments: argparse.Namespace) -> int:
    return _minimize(arguments, _read_case(arguments))


def _read_case(arguments: argparse.Namespace) -> ReplayCase:
    """Read the bundle, and reject at once any argument that would otherwise fail after minutes of work."""
    if arguments.out is not None and os.path.lexists(arguments.out):
        raise InvalidBundle(f"{arguments.out}: the file already exists; choose another --out")
    if arguments.out is not None and not arguments.out.parent.is_dir():
        raise InvalidBundle(f"{arguments.out}: its directory does not exist")
    case = ReplayCase.read(arguments.bundle)
    if case.age is None and not count_faults(case.blocks + case.applied):
        raise InvalidBundle(f"{case.test} failed without any fault, so there is nothing to minimize")
    return prepare_to_run(case, arguments.bundle)


def _minimize(arguments: argparse.Namespace, case: ReplayCase) -> int:
    started = monotonic()
    deadline = started + arguments.budget
    bundles_dir = bundle_directory(arguments.bundle) / MINIMIZE_RUNS
    open_runner = partial(
        throttled_runner,
        directory=Path(case.directory),
        workers=arguments.workers,
        max_per_core=MAX_WORKERS_PER_CORE,
    )
    with open_runner(case.arguments, bundles_dir=bundles_dir) as runner, output.Progress() as progress:
        oracle = ShrinkOracle(
            runner,
            runner.workers,
            deadline=deadline,
            signature=case.signature,
            final_runs=arguments.runs,
            on_progress=progress.update,
        )
        [location] = runner.run_all([RunRequest(locate_only=True)])
        oracle.startup_real_s = monotonic() - started
        path = arguments.out or _unused_path(Path(location.file))
        write = partial(_write_test, path, progress.log)
        try:
            result = Minimizer(case, location, oracle, progress.log, write).minimize()
        except NotReproduced as error:
            path.unlink(missing_ok=True)
            progress.log(f"cutheal: {error}")
            progress.log(_reproduction_line(oracle.reproductions))
            return ExitCode.INCONCLUSIVE
        except KeyboardInterrupt, CannotRun:
            progress.log(_reproduction_line(oracle.reproductions))
            raise
    if not result.tests:
        return _write_schedule(arguments, case, result, oracle)
    all_rates = [oracle.reproductions]

    def measure() -> FailureRate:
        """Run the generated file in a new pytest process, as the user will."""
        pytest_arguments = [f"{path.absolute()}::{location.function}", *case.arguments[1:]]
        with open_runner(pytest_arguments, bundles_dir=bundles_dir / "last") as final_runner:
            runs = final_runner.run_all(repeat(UNMODIFIED, arguments.runs), deadline)
            all_rates.append(_failure_rate(runs, oracle.signature))
        return all_rates[-1]

    sources = list(dict.fromkeys(test.source for test in result.tests))
    source, rate = choose_test(sources, write, measure, deadline)
    reason = oracle.signature.key if oracle.signature else ""
    document = {"file": str(path), "failed": rate.failed, "runs": rate.runs, "reason": reason}
    document["directory"] = case.directory
    overall = FailureRate(sum(part.failed for part in all_rates), sum(part.runs for part in all_rates))
    document["reproduced"] = overall.failed > 0
    lines = [source, f"{path}: {_describe(result, source, rate)}", _reproduction_line(overall)]
    output.print_result(arguments, document, "\n".join(lines))
    return ExitCode.OK if rate.failed else ExitCode.INCONCLUSIVE


def _reproduction_line(rate: FailureRate) -> str:
    """Say whether the failure came back at all. Without that, a generated test is only a guess."""
    if not rate.runs:
        return "no run finished, so it is unknown whether the failure comes back"
    if not rate.failed:
        return f"the failure did not come back in {pluralize(rate.runs, 'run')}"
    return f"the failure came back in {rate.failed} of {pluralize(rate.runs, 'run')} of all variants"


def _describe(result: ShrinkResult, source: str, rate: FailureRate) -> str:
    """Describe how often the chosen test fails, and how much of the original it retains."""
    if not rate.runs:
        return "not verified, because the time budget was used up; run it with pytest, or raise --budget"
    if not rate.failed:
        return f"fails in {rate}"
    summaries = {test.source: test.summary for test in result.tests}
    description = f"fails in {rate}, with {summaries[source]}"
    if source != result.tests[-1].source:
        description += "; a smaller test was found, but it fails less often"
    return description


def _write_test(path: Path, log: Callable[[str], object], source: str) -> None:
    """Write the best test so far. The path is announced only the first time."""
    if not path.exists():
        log(f"wrote {path}; shrinking it")
    path.write_text(source, encoding="utf-8")


def _unused_path(test_file: Path) -> Path:
    """Return an unused file name next to the test."""
    suffixes = ["", *map(str, range(2, 1000))]
    paths = (test_file.with_name(f"{test_file.stem}_minimized{suffix}.py") for suffix in suffixes)
    return next(path for path in paths if not os.path.lexists(path))


def choose_test(
    sources: Sequence[str],
    write: Callable[[str], object],
    measure: Callable[[], FailureRate],
    deadline: float,
) -> tuple[str, FailureRate]:
    """Write and return the smallest test that fails often enough, or else the one that fails most often.

    `sources` are ordered from the largest to the smallest, and `measure` runs the one that was written last.
    """
    measured: list[tuple[str, FailureRate]] = []
    for source in reversed(sources[-MAX_MEASURED_TESTS:]):
        write(source)
        rate = measure()
        measured.append((source, rate))
        # A few runs cannot distinguish failure rates, so in that case any failure is good enough.
        fails_in_small_sample = rate.failed > 0 and rate.runs < DEFAULT_FINAL_RUNS
        if rate.fraction >= ACCEPTABLE_RATE or fails_in_small_sample or monotonic() >= deadline:
            break
    best_source, best_rate = max(measured, key=lambda pair: pair[1].fraction)
    write(best_source)
    return best_source, best_rate


def _failure_rate(runs: Iterable[RunReport], expected: FailureSignature | None) -> FailureRate:
    """Count the failures with the expected error type. The statement may have changed during shrinking."""
    total = failed = 0
    for run in runs:
        total += 1
        if run.outcome is RunOutcome.FAILED:
            failed += expected is None or run.signature.has_same_error_type(expected)
    return FailureRate(failed, total)


def _write_schedule(
    arguments: argparse.Namespace, case: ReplayCase, result: ShrinkResult, oracle: ShrinkOracle
) -> int:
    """Write the smallest schedule into the bundle, for a failure that has no standalone test."""
    if not oracle.rate.failed:
        output.print_diagnostic(f"the budget ran out before {case.test} failed again")
        output.print_diagnostic(_reproduction_line(oracle.reproductions))
        return ExitCode.INCONCLUSIVE
    bundle = bundle_directory(arguments.bundle)
    paths = numbered(bundle / "minimized.json", ".json")
    path = next(path for path in paths if not os.path.lexists(path) or is_own_file(bundle, path.name))
    age = result.age or ClusterAge()
    smaller = replace(case, blocks=result.schedules, earlier=age.earlier, speed=age.speed, applied=())
    smaller.write(bundle, path.name)
    document = {
        "schedule": str(path),
        "reason": case.reason,
        "why_not": result.why_no_test or "",
        "reproduced": True,
    }
    remaining = f"{count_faults(smaller.schedules)} of {count_faults(case.schedules)} faults"
    lines = [
        f"wrote a schedule instead of a standalone test: {result.why_no_test}",
        f"it fails with {remaining}: cutheal replay {quote(str(path))}",
        _reproduction_line(oracle.reproductions),
    ]
    output.print_result(arguments, document, "\n".join(lines))
    return ExitCode.OK

"""`cutheal replay BUNDLE`: reruns a failed test under the same faults and reports how often it fails."""

import argparse
from collections import Counter
from collections.abc import Sequence
from itertools import repeat, takewhile
from pathlib import Path

import msgspec

from cutheal.files.bundle_files import REPLAYS
from cutheal.harness.cli.commands.output import ExitCode, add_integer_option, add_json, print_result
from cutheal.harness.cli.commands.recorded_test import prepare_to_run
from cutheal.harness.cli.commands.search_arguments import (
    add_bundle,
    add_deterministic,
    add_workers,
    bundle_directory,
)
from cutheal.harness.cluster.nemesis.run_request import RunRequest
from cutheal.harness.machine.cpus.cpu_quota import usable_cores
from cutheal.harness.machine.deterministic.kernel import NoKernel
from cutheal.harness.search.deterministic_runner import DeterministicRunner, recorded_task
from cutheal.harness.search.failure_rate import FailureRate
from cutheal.harness.search.failure_signature import FailureSignature
from cutheal.harness.search.pytest_runner import CannotRun, PytestRunner
from cutheal.harness.search.replay_case import InvalidBundle, ReplayCase
from cutheal.harness.search.run_protocol import RunOutcome, RunReport
from cutheal.harness.search.set_aside import SetAside, set_aside_lines

DEFAULT_RUNS = 20


def add_command(commands: argparse._SubParsersAction[argparse.ArgumentParser]) -> None:
    """Register the `replay` subcommand."""
    parser = commands.add_parser(
        "replay",
        help="rerun a failed test under the same faults and report how often it fails",
        description="Run the test of a bundle repeatedly with the recorded schedules, and report how often "
        "it fails. If a search had reused the cluster, its earlier schedules are replayed first. You can "
        "edit the bundle's schedule.json beforehand.",
    )
    add_bundle(parser)
    add_integer_option(parser, "--runs", "number of runs", DEFAULT_RUNS, "K")
    add_workers(parser)
    add_deterministic(parser)
    add_json(parser)
    parser.set_defaults(run=_run, mistakes=(InvalidBundle, CannotRun, NoKernel))


def _open_runner(
    arguments: argparse.Namespace, case: ReplayCase, pytest_arguments: Sequence[str]
) -> PytestRunner | DeterministicRunner:
    directory = Path(case.directory)
    workers = min(arguments.workers, arguments.runs)
    bundles_dir = bundle_directory(arguments.bundle) / REPLAYS
    if not arguments.deterministic:
        return PytestRunner(pytest_arguments, directory, workers=workers, bundles_dir=bundles_dir)
    seed = 1 if case.deterministic_seed is None else case.deterministic_seed
    workers = min(workers, usable_cores())
    return DeterministicRunner(
        pytest_arguments, directory, workers=workers, seed=seed, bundles_dir=bundles_dir
    )


def _replay(arguments: argparse.Namespace, case: ReplayCase) -> list[RunReport]:
    """Run the test under the recorded faults as many times as the arguments ask."""
    if arguments.deterministic and (task := recorded_task(bundle_directory(arguments.bundle), case)):
        # The recorded request may have only a seed, from which an edited test generates other faults.
        with _open_runner(arguments, case, task.arguments) as runner:
            reports = runner.run_all(repeat(task.request, arguments.runs))
            runs = list(takewhile(lambda run: run.played == case.blocks, reports))
        if len(runs) == arguments.runs:
            return runs
    request = RunRequest(schedules=case.blocks, client_seed=case.client_seed, age=case.age)
    with _open_runner(arguments, case, case.arguments) as runner:
        return list(runner.run_all(repeat(request, arguments.runs)))


def _is_recorded_failure(signature: FailureSignature, case: ReplayCase) -> bool:
    return case.signature is not None and signature.matches(case.signature)


def _run(arguments: argparse.Namespace) -> int:
    case = prepare_to_run(ReplayCase.read(arguments.bundle), arguments.bundle)
    runs = _replay(arguments, case)
    inconclusive = [run for run in runs if not run.is_conclusive]
    failed = [run for run in runs if run.outcome is RunOutcome.FAILED]
    rate = FailureRate(len(failed), len(runs) - len(inconclusive))
    signature_counts = Counter(run.signature for run in failed).most_common()
    set_aside = SetAside()
    for run in inconclusive:
        set_aside.add(run.message or run.outcome, run.bundle)
    document = {
        "directory": case.directory,
        "runs": len(runs),
        "failed": len(failed),
        "unproved": len(inconclusive),
        "interval": rate.interval,
        "reasons": {signature.key: count for signature, count in signature_counts},
        "same_failure": sum(_is_recorded_failure(run.signature, case) for run in failed),
        "earlier_schedules": len(case.earlier),
        "set_aside": msgspec.to_builtins(set_aside.causes),
    }
    lines = [f"{case.test}: fails in {rate}"]
    if case.age:
        lines.append(f"  each on a new cluster, {case.age}")
    for signature, count in signature_counts:
        remark = " (the failure in the bundle)" if _is_recorded_failure(signature, case) else ""
        lines.append(f"  {count} x {signature.key}{remark}")
    if Path(case.directory) != Path.cwd():
        lines.append(f"  the test ran in {case.directory}")
    lines += set_aside_lines(set_aside.causes)
    if arguments.deterministic:
        fingerprints = Counter(run.fingerprint for run in runs)
        identical = fingerprints[case.fingerprint] if case.fingerprint else 0
        document |= {"different": len(fingerprints), "as_it_failed": identical}
        lines.append(f"  {identical} of {len(runs)} runs have the same logs and histories as the bundle")
        if case.fingerprint and not identical:
            lines.append("  a changed program, test or environment variable leads to a different run")
    print_result(arguments, document, "\n".join(lines))
    if not rate.runs:
        return ExitCode.INCONCLUSIVE
    return ExitCode.FAILED if failed else ExitCode.OK

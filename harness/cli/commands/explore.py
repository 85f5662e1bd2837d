"""`cutheal explore TEST`: runs a test under one fault schedule after another until it fails."""

import argparse
import sys
from collections.abc import Sequence
from contextlib import AbstractContextManager
from functools import partial
from pathlib import Path

import msgspec

from cutheal.harness.cli.commands import explore_result
from cutheal.harness.cli.commands.machines import MachineResult, PeerChannel, search_on
from cutheal.harness.cli.commands.output import (
    ExitCode,
    Progress,
    add_json,
    parse_integer,
    print_diagnostic,
    print_result,
)
from cutheal.harness.cli.commands.search_arguments import add_deterministic, add_workers, parse_duration
from cutheal.harness.cluster.nemesis.run_request import ALL_KINDS
from cutheal.harness.faults.schedule import kinds_of
from cutheal.harness.machine.cpus.cpu_quota import usable_cores
from cutheal.harness.machine.deterministic.kernel import NoKernel
from cutheal.harness.search.deterministic_runner import DeterministicRunner
from cutheal.harness.search.failure_search import SEED_COUNT, FailureSearch, Runner, SearchOptions
from cutheal.harness.search.pytest_runner import CannotRun, throttled_runner
from cutheal.harness.search.rare_lines import ON_LOG
from cutheal.harness.search.replay_case import SCHEDULE_FILE, ReplayCase
from cutheal.harness.search.run_protocol import RunOutcome, RunReport
from cutheal.harness.search.run_throttle import MAX_WORKERS_PER_CORE
from cutheal.harness.search.set_aside import set_aside_lines
from cutheal.harness.search.time_limits import DEFAULT_BUDGET_REAL_S, TimeLimits
from cutheal.output.excerpt import pluralize


def add_command(commands: argparse._SubParsersAction[argparse.ArgumentParser]) -> None:
    """Register the `explore` subcommand."""
    parser = commands.add_parser(
        "explore",
        help="search for a fault schedule that makes a test fail",
        description="Run a test that has a cluster.nemesis() block repeatedly, each time with a different "
        "schedule of faults. The search stops at the first failure, with exit code 1. The exit code is "
        "3 if cutheal itself failed, a run did not finish, a failure was neither confirmed nor ruled out, "
        "or no run gave a usable result.",
    )
    parser.add_argument("test", metavar="TEST", help="a pytest node ID: test_store.py::test_writes")
    parser.add_argument(
        "--budget",
        type=parse_duration,
        metavar="TIME",
        help="how long to search, such as 90s, 5m or 8h (default: 5m, or no limit with --exhaustive); "
        "examining a failure can take as long again, and whatever hangs, the command ends within twice the "
        "budget plus one run, which gets at most a minute",
    )
    add_workers(parser, default=None)
    add_deterministic(parser)
    parse_seed = partial(parse_integer, least=0, most=SEED_COUNT - 1)
    parser.add_argument("--seed", type=parse_seed, metavar="N", help="random seed for the schedules")
    parser.add_argument(
        "--faults",
        type=_parse_fault_kinds,
        default=(),
        metavar="KINDS",
        help="fault kinds to use instead of the test's, such as kill,pause, or all for every supported kind; "
        f"{ON_LOG} starts some faults at rare log lines",
    )
    parser.add_argument(
        "--nodes",
        type=_parse_node_names,
        default=(),
        metavar="NAMES",
        help="aim all faults at these nodes, such as worker1,worker2, instead of the test's",
    )
    parser.add_argument(
        "--exhaustive",
        action="store_true",
        help="try every partition of up to five nodes, alone and with each node killed",
    )
    parser.add_argument(
        "--tx",
        action="append",
        metavar="MACHINE",
        help="search on this machine, named as for pytest-xdist: popen, 2*popen or "
        "ssh=build2//chdir=/srv/shop//python=.venv/bin/python; repeat it for each machine",
    )
    add_json(parser)
    parser.set_defaults(run=_run)


def _parse_fault_kinds(text: str) -> tuple[str, ...]:
    """Parse a comma-separated list of fault kinds, or the word `all`."""
    names = tuple(name.strip() for name in text.split(","))
    if names == ALL_KINDS:
        return ALL_KINDS
    try:
        if ON_LOG not in names:
            return kinds_of(names)
        timed = [name for name in names if name != ON_LOG]
        return (*kinds_of(timed), ON_LOG) if timed else (ON_LOG,)
    except ValueError as error:
        raise argparse.ArgumentTypeError(f"{error}; also valid are {ON_LOG}, and `all` by itself") from None


def _parse_node_names(text: str) -> tuple[str, ...]:
    names = tuple(name.strip() for name in text.split(","))
    if not all(names):
        raise argparse.ArgumentTypeError(f"expected names of nodes such as worker1,worker2, got {text!r}")
    return names


def _run(arguments: argparse.Namespace) -> int:
    return _run_distributed(arguments) if arguments.tx else _run_locally(arguments)


def run_for_another(argv: Sequence[str], peers: PeerChannel) -> int:
    """Run this machine's part of a distributed search."""
    parser = argparse.ArgumentParser(prog="cutheal")
    add_command(parser.add_subparsers())
    return _run_locally(parser.parse_args(argv), peers)


def _run_locally(arguments: argparse.Namespace, peers: PeerChannel | None = None) -> int:
    if (
        arguments.exhaustive
        and arguments.faults
        and {"partition", "kill", *ALL_KINDS}.isdisjoint(arguments.faults)
    ):
        print_diagnostic(
            f"--exhaustive only tries partitions and kills, but --faults is {','.join(arguments.faults)}"
        )
        return ExitCode.USAGE_ERROR
    if ON_LOG in arguments.faults and (arguments.exhaustive or arguments.deterministic):
        print_diagnostic(f"--faults {ON_LOG} cannot be combined with --exhaustive or --deterministic")
        return ExitCode.USAGE_ERROR
    try:
        search = _search(arguments, peers)
    except (CannotRun, NoKernel, ValueError) as error:
        print_diagnostic(str(error))
        return ExitCode.USAGE_ERROR
    has_violation = search.found is not None and search.found.is_violation
    if not search.is_explorable and not has_violation:
        return _report_unexplorable(arguments, search.baseline)
    if search.baseline is not None:
        _report_unsupported_kinds(search.baseline.unsupported_kinds)
    if ON_LOG in arguments.faults and not search.found and not search.tally.faults_by_kind[ON_LOG]:
        print_diagnostic(
            f"no {ON_LOG} fault started; it needs nodes that log under faults, a nemesis with kills, pauses "
            "or partitions and without quorum=True, and time for several runs"
        )
    lines = explore_result.result_lines(arguments.test, search, is_deterministic=arguments.deterministic)
    print_result(arguments, explore_result.result_document(search), "\n".join(lines))
    if search.found:
        return ExitCode.FAILED
    return ExitCode.INCONCLUSIVE if search.tally.is_inconclusive else ExitCode.OK


def _open_runner(arguments: argparse.Namespace, limits: TimeLimits) -> AbstractContextManager[Runner]:
    if arguments.deterministic:
        return DeterministicRunner([arguments.test], Path.cwd(), workers=arguments.workers or usable_cores())
    return throttled_runner(
        [arguments.test], Path.cwd(), arguments.workers, MAX_WORKERS_PER_CORE, start_by=limits.abandon_at
    )


def _search(arguments: argparse.Namespace, peers: PeerChannel | None) -> FailureSearch:
    options = SearchOptions(
        budget_real_s=arguments.budget,
        seed=arguments.seed,
        faults=arguments.faults,
        targets=arguments.nodes,
        is_exhaustive=arguments.exhaustive,
        is_deterministic=arguments.deterministic,
    )
    with _open_runner(arguments, options.limits) as runner, Progress() as progress:
        search = FailureSearch(runner, options, progress.update, peers)

        def announce(run: RunReport) -> None:
            """Report a failure at once, because the runs that follow can take minutes."""
            event = "a checker found a consistency violation" if run.is_violation else "a run failed"
            progress.log(f"{event}: {run.bundle or run.message}")
            if peers and run.is_violation:
                peers.report_violation(explore_result.result_document(search))

        try:
            if found := search.find_failure(announce):
                search.investigate(found)
        except CannotRun as error:
            if search.found is None or not search.found.is_violation:
                raise
            print_diagnostic(str(error))  # The violation stands, even if pytest crashed afterwards.
    return search


def _report_unsupported_kinds(reason_by_kind: dict[str, str]) -> None:
    for reason in dict.fromkeys(reason_by_kind.values()):
        kinds = [kind for kind in reason_by_kind if reason_by_kind[kind] == reason]
        sys.stderr.write(f"not injecting {', '.join(kinds)}: {reason}\n")


def _report_unexplorable(arguments: argparse.Namespace, baseline: RunReport | None) -> int:
    """Report a test that does not pass without faults, or has no block in which to inject them."""
    if baseline is None:
        print_diagnostic(
            f"{arguments.test}: its fault-free run did not finish within the time limit; "
            "it hangs, or needs a larger --budget"
        )
        return ExitCode.INCONCLUSIVE
    if baseline.outcome is RunOutcome.PASSED:
        print_diagnostic(
            f"{arguments.test} has no block in which faults can be injected; "
            "put its workload inside `with cluster.nemesis(for_s=60):`"
        )
        return ExitCode.USAGE_ERROR
    has_failed = baseline.outcome is RunOutcome.FAILED
    problem = "fails even without faults" if has_failed else "did not complete its fault-free run"
    lines = [f"{arguments.test} {problem}: {baseline.message or baseline.outcome}"]
    if baseline.is_harness_failure:
        lines = [f"cutheal itself failed in the fault-free run of {arguments.test}: {baseline.message}"]
    if baseline.bundle:
        lines.append(f"  {baseline.bundle}")
    document = {
        "schedules": 0,
        "failed": has_failed,
        "inconclusive": not has_failed,
        "violation": False,
        "failed_without_faults": has_failed,
        "reason": baseline.reason,
        "message": baseline.message,
        "cutheal_errors": [baseline.message] if baseline.is_harness_failure else [],
        "bundle": baseline.bundle,
    }
    print_result(arguments, document, "\n".join(lines))
    return ExitCode.FAILED if has_failed else ExitCode.INCONCLUSIVE


def _run_distributed(arguments: argparse.Namespace) -> int:
    """Coordinate a search on the machines that `--tx` names."""
    if arguments.exhaustive:
        print_diagnostic(
            "--tx cannot be combined with --exhaustive: every machine would try the same schedules"
        )
        return ExitCode.USAGE_ERROR
    deadline = TimeLimits(arguments.budget or DEFAULT_BUDGET_REAL_S).report_by
    results = search_on(arguments.tx, partial(_remote_argv, arguments), print_diagnostic, deadline)
    return _report_machines(arguments, results) if results else ExitCode.INCONCLUSIVE


def _remote_argv(arguments: argparse.Namespace, machine_index: int) -> list[str]:
    budget_real_s = arguments.budget or DEFAULT_BUDGET_REAL_S
    argv = ["explore", arguments.test, "--json", "--budget", f"{budget_real_s:f}s"]
    if arguments.workers:
        argv += ["-n", str(arguments.workers)]
    if arguments.faults:
        argv += ["--faults", ",".join(arguments.faults)]
    if arguments.nodes:
        argv += ["--nodes", ",".join(arguments.nodes)]
    if arguments.seed is not None:
        argv += ["--seed", str((arguments.seed + machine_index) % SEED_COUNT)]
    if arguments.deterministic:
        argv.append("--deterministic")
    return argv


def _report_machines(arguments: argparse.Namespace, results: Sequence[MachineResult]) -> int:
    """Report the most serious result of all machines, and the runs that any of them set aside."""
    worst = max(results, key=_severity)
    causes = [cause for result in results for cause in explore_result.set_aside_causes(result.document)]
    document = worst.document | {"machine": worst.machine, "set_aside": msgspec.to_builtins(causes)}
    documents = [result.document for result in results]
    document["cutheal_errors"] = [error for each in documents for error in each.get("cutheal_errors", ())]
    document["unfinished"] = sum(each.get("unfinished", 0) for each in documents)
    document["unresolved"] = sorted({reason for each in documents for reason in each.get("unresolved", ())})
    has_failed = worst.exit_code == ExitCode.FAILED
    document["inconclusive"] = not has_failed and any(each["inconclusive"] for each in documents)
    lines = list(explore_result.opening_lines(arguments.test, document))
    if not has_failed:
        lines += [_machine_summary(result) for result in results]
        lines += set_aside_lines(causes)
        print_result(arguments, document, "\n".join(lines))
        return ExitCode.INCONCLUSIVE if document["inconclusive"] else ExitCode.OK
    age = None
    if worst.bundle and (worst.bundle / SCHEDULE_FILE).exists():
        case = ReplayCase.read(worst.bundle)
        lines += explore_result.fault_lines(case.blocks, case.starts)
        age = case.age
    lines += explore_result.violation_lines(document, age)
    lines.append(f"found on {_machine_summary(worst)}")
    lines += set_aside_lines(causes)
    lines += explore_result.next_steps(document, is_deterministic=arguments.deterministic)
    print_result(arguments, document, "\n".join(lines))
    return ExitCode.FAILED


def _severity(result: MachineResult) -> tuple[bool, bool]:
    return bool(result.document.get("violation")), result.exit_code == ExitCode.FAILED


def _machine_summary(result: MachineResult) -> str:
    summary = f"{result.machine}, in {pluralize(result.document['schedules'], 'schedule')}"
    return "\n".join([summary, *explore_result.speed_lines(result.document)])

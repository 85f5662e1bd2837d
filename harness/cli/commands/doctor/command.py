"""The command line of `cutheal doctor`, and how its findings are printed."""

import argparse
from collections import Counter
from collections.abc import Sequence

from cutheal.harness.cli.commands.doctor import leftovers, limits, systems, tools
from cutheal.harness.cli.commands.doctor.finding import FindingState, MachineFinding
from cutheal.harness.cli.commands.doctor.interception import check_sweeps
from cutheal.harness.cli.commands.output import ExitCode, add_json, print_result


def add_command(commands: argparse._SubParsersAction[argparse.ArgumentParser]) -> None:
    """Register `cutheal doctor`."""
    parser = commands.add_parser(
        "doctor",
        help="check whether this machine can run clusters",
        description="Check the installed tools, kernel features, resource limits, scheduling noise and "
        "leftovers of earlier runs, and suggest a fix for each problem. This takes a few seconds.",
        epilog="The exit code is 1 if a problem was found, and 0 otherwise, even with warnings.",
    )
    add_json(parser)
    parser.set_defaults(run=run)


def run(arguments: argparse.Namespace) -> int:
    """Run all checks and print the findings. Return 1 if there is a problem."""
    findings = run_checks()
    problems = [finding for finding in findings if finding.state is FindingState.PROBLEM]
    document = {"fine": not problems, "findings": [_as_json(finding) for finding in findings]}
    print_result(arguments, document, format_findings(findings))
    return ExitCode.FAILED if problems else ExitCode.OK


def run_checks() -> list[MachineFinding]:
    """Return all findings, in the order in which they are printed."""
    findings = [*tools.run_checks(), check_sweeps(), *limits.run_checks(), *leftovers.run_checks()]
    namespaces = [finding for finding in findings if finding.name == "network namespaces"]
    has_namespaces = all(finding.state is FindingState.OK for finding in namespaces)
    return [*findings, *systems.run_checks(has_namespaces=has_namespaces)]


def _as_json(finding: MachineFinding) -> dict[str, str | bool]:
    return {
        "name": finding.name,
        "seen": finding.seen,
        "state": finding.state,
        "absent": finding.state is FindingState.ABSENT,
        "advice": finding.advice,
    }


def format_findings(findings: Sequence[MachineFinding]) -> str:
    """Format one line per finding, a second line for its advice, and a summary."""
    width = max(len(finding.name) for finding in findings)
    lines = []
    for finding in findings:
        lines.append(f"{finding.state:7}  {finding.name:{width}}  {finding.seen}")
        if finding.advice:
            lines.append(f"{'':7}  {'':{width}}  -> {finding.advice}")
    counts = Counter(finding.state for finding in findings)
    verdict = "action required" if counts[FindingState.PROBLEM] else "no problems found"
    totals = ", ".join(f"{counts[state]} {state}" for state in FindingState if counts[state])
    lines.append(f"{verdict}: {totals}")
    return "\n".join(lines)

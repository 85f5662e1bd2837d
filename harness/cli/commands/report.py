"""`cutheal report BUNDLE`: render the bundle of a failed test as an HTML report."""

import argparse
from pathlib import Path

from cutheal.harness.checkers import BadOperation
from cutheal.harness.checkers.history import BadHistory
from cutheal.harness.checkers.model_registry import BUDGET_REAL_S, MODEL_NAMES
from cutheal.harness.cli.commands import command_session
from cutheal.harness.cli.commands.output import ExitCode, add_budget, add_json, print_diagnostic, print_result
from cutheal.harness.cli.commands.search_arguments import parse_duration
from cutheal.harness.load.results_file import BadResultsFile
from cutheal.harness.report.bundle_reader import NoBundle
from cutheal.harness.report.document import build_document
from cutheal.harness.report.page import write_page


def add_command(commands: argparse._SubParsersAction[argparse.ArgumentParser]) -> None:
    """Register the `report` subcommand."""
    parser = commands.add_parser(
        "report",
        help="render a failed test as an HTML timeline of clients, nodes, faults, messages and logs",
        description="Write a self-contained HTML report to report.html in the bundle, and print its path.",
    )
    parser.add_argument(
        "bundle",
        type=Path,
        metavar="BUNDLE",
        help="the bundle directory of a failed test, or a file written by --load-json",
    )
    parser.add_argument(
        "--output",
        type=Path,
        metavar="FILE",
        help="write to this file instead; a .svg file gets a static image",
    )
    parser.add_argument(
        "--model",
        choices=MODEL_NAMES,
        metavar="MODEL",
        help="check the histories against this model of `cutheal check` (default: the first that fits)",
    )
    budget_help = "time limit for each linearizability search, such as 90s or 5m (default: 60s)"
    add_budget(parser, budget_help, BUDGET_REAL_S, parse_duration)
    add_json(parser)
    parser.set_defaults(run=_run, mistakes=(NoBundle, BadResultsFile, BadHistory, BadOperation))


def _run(arguments: argparse.Namespace) -> int:
    try:
        document = build_document(arguments.bundle, arguments.model, arguments.budget)
        page = write_page(document, arguments.bundle, arguments.output)
    except MemoryError:
        print_diagnostic(
            f"{arguments.bundle}: out of memory; a history needs about as much memory as its file size"
        )
        return ExitCode.DIED
    except OSError as error:  # A file of the bundle is unreadable, or the report cannot be written.
        if command_session.exit_code_for(error) is not None:
            raise
        print_diagnostic(f"{error.filename}: {error.strerror}")
        return ExitCode.USAGE_ERROR
    print_result(arguments, {"page": str(page)}, str(page))
    return ExitCode.OK

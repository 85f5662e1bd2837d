"""`cutheal report BUNDLE`: draw what a failed test left, as one page."""

import argparse
from pathlib import Path

from cutheal.harness.checkers import BadOperation
from cutheal.harness.commands import check, explore, session
from cutheal.harness.commands.output import ExitCode, add_budget, add_json, complain, say
from cutheal.harness.history import BadHistory
from cutheal.harness.load.document import NoLoadDocument
from cutheal.harness.questions import BUDGET_REAL_S
from cutheal.harness.report.page import write_page
from cutheal.harness.report.story import NoBundle, story


def add_command(commands: "argparse._SubParsersAction[argparse.ArgumentParser]") -> None:
    """Add `report BUNDLE` to the command's words."""
    parser = commands.add_parser(
        "report",
        help="draw what a failed test left: clients, nodes, faults, messages and logs on one time axis",
        description="Writes one page that needs no network, report.html in the bundle, and prints its path.",
    )
    parser.add_argument(
        "bundle",
        type=Path,
        metavar="BUNDLE",
        help="the folder that a failed test left, or a file of --load-json",
    )
    parser.add_argument("--output", type=Path, metavar="FILE", help="write the page there instead")
    parser.add_argument(
        "--model",
        choices=check.MODEL_NAMES,
        help="judge its histories so, as `cutheal check` does (default: the first model that fits)",
    )
    budget = "how long each history may be judged, such as 90s or 5m (default: 60s)"
    add_budget(parser, budget, BUDGET_REAL_S, explore.duration)
    add_json(parser)
    parser.set_defaults(run=_run, mistakes=(NoBundle, NoLoadDocument, BadHistory, BadOperation))


def _run(arguments: argparse.Namespace) -> int:
    try:
        document = story(arguments.bundle, arguments.model, arguments.budget)
        page = write_page(document, arguments.bundle, arguments.output)
    except OSError as problem:  # a part of the bundle cannot be read, or the page not be written there
        if session.code_of(problem) is not None:
            raise
        complain(f"{problem.filename}: {problem.strerror}")
        return ExitCode.MISTAKE
    say(arguments, {"page": str(page)}, str(page))
    return ExitCode.DONE

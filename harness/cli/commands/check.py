"""`cutheal check HISTORY`: check a history that cutheal or another tool recorded."""

import argparse
import textwrap
import time
import traceback
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Any, NamedTuple

from cutheal.harness import checkers
from cutheal.harness.checkers import (
    MODELS,
    AcknowledgedResult,
    Conclusion,
    LinearizabilityResult,
    Operation,
    Verdict,
)
from cutheal.harness.checkers.acknowledged import explain_lost_write
from cutheal.harness.checkers.eventual.excuses import excuses_for
from cutheal.harness.checkers.formatting import explain_first, format_operation, format_value
from cutheal.harness.checkers.history import BadHistory, History, reader
from cutheal.harness.checkers.linearizable import STATES_MAX, explain_counterexample
from cutheal.harness.checkers.model_registry import (
    ACKNOWLEDGED,
    BUDGET_REAL_S,
    EVENTUAL,
    MODEL_NAMES,
    PROPERTY_MODELS,
    PropertyModel,
    supporting_models,
    why_masking_prevents,
)
from cutheal.harness.checkers.verdict import explain_finding
from cutheal.harness.cli.commands import output
from cutheal.harness.cli.commands.output import ExitCode
from cutheal.harness.cli.commands.search_arguments import parse_duration
from cutheal.harness.cli.commands.time_limit import time_limit
from cutheal.outcomes.errors import CuthealError
from cutheal.output.excerpt import pluralize, printable

SAMPLE_SIZE = 1000
"""How many operations are examined to suggest another model."""

SEARCH_GRACE_REAL_S = 0.5
"""A linearizability search stops by itself at the budget, and gets this long to report what it has found."""

EXIT_CODES = {
    Verdict.YES: ExitCode.OK,
    Verdict.NO: ExitCode.FAILED,
    Verdict.UNKNOWN: ExitCode.INCONCLUSIVE,
}

DESCRIPTION = """\
Check a history from cutheal, Jepsen, Porcupine or etcd's robustness tests. It
may be JSON, EDN or a Jepsen log, and may be compressed with gzip. The exit
code is 0 if the history is valid, 1 if it is not, and 3 if that is unknown."""


class BudgetSpentError(CuthealError):
    """The time limit was reached before the history had been read and checked."""


class _Output(NamedTuple):
    """A verdict, with its fields for `--json` and its text for the terminal."""

    verdict: Verdict
    document: dict[str, Any]
    text: str


def add_command(commands: argparse._SubParsersAction[argparse.ArgumentParser]) -> None:
    """Register the `check` subcommand."""
    parser = commands.add_parser(
        "check",
        help="check a history for linearizability, lost writes, isolation anomalies and more",
        description=DESCRIPTION,
        epilog=_describe_models(),
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    parser.add_argument(
        "history",
        type=Path,
        metavar="HISTORY",
        help="a file such as history.jsonl or history.edn, or the bundle directory of a failed test",
    )
    parser.add_argument(
        "--model",
        required=True,
        choices=MODEL_NAMES,
        metavar="MODEL",
        help="the model to check against; see below",
    )
    parser.add_argument(
        "--bound",
        type=_non_negative_number,
        metavar="X",
        help="seconds for staleness, a success rate for availability, or the total of all accounts for bank",
    )
    budget_help = "time limit for reading and checking, such as 90s or 5m (default: 60s)"
    output.add_budget(parser, budget_help, BUDGET_REAL_S, _budget)
    states_help = "limit on search states per key, each of which takes about 300 bytes"
    output.add_integer_option(parser, "--states", states_help, STATES_MAX, least=0, most=999_999_999)
    output.add_json(parser)
    parser.set_defaults(run=_run, mistakes=(BadHistory,))


def _describe_models() -> str:
    descriptions = {
        "register": "read, write, cas: each key is linearizable",
        "map": "read, write, delete: each key is linearizable",
        "queue": "enqueue, dequeue: each key is a linearizable FIFO queue",
        "text": "get, put, append: each key is linearizable",
        ACKNOWLEDGED: "read, write, cas, delete: no acknowledged write is lost by the final read",
    }
    descriptions |= {name: model.help for name, model in PROPERTY_MODELS.items()}
    entries = [
        textwrap.fill(text, width=79, initial_indent=f"  {name:<22}", subsequent_indent=" " * 24)
        for name, text in descriptions.items()
    ]
    return "\n".join(["models, with the functions that they support:", *entries])


def _run(arguments: argparse.Namespace) -> int:
    """Run the command. A crash must not exit with Python's default of 1, which means "invalid" here."""
    try:
        return _check(arguments)
    except MemoryError:
        output.print_diagnostic(
            f"{arguments.history}: out of memory; a history needs up to three times as much as its file"
        )
        return ExitCode.DIED
    except BadHistory, BrokenPipeError:
        raise  # The CLI has an exit code for each of these.
    except Exception:  # noqa: BLE001 - the traceback is printed
        traceback.print_exc()
        return ExitCode.CRASHED


def _check(arguments: argparse.Namespace) -> int:
    history, started = History(operations=()), time.monotonic()

    def is_out_of_time(activity: str = "checking") -> bool:
        elapsed_s = time.monotonic() - started
        progress.update(f"{activity}: {elapsed_s:.0f} s of {arguments.budget:g} s")
        return bool(elapsed_s >= arguments.budget)

    def watch_reading(line_number: int) -> None:
        if is_out_of_time(f"reading line {line_number:,}"):
            raise BudgetSpentError(f"only {line_number:,} lines were read in {arguments.budget:g} s")

    limit_s = arguments.budget + (SEARCH_GRACE_REAL_S if arguments.model in MODELS else 0)
    too_slow = BudgetSpentError(f"the history was not checked in {arguments.budget:g} s")
    with output.Progress() as progress:
        try:
            with time_limit(limit_s, too_slow):
                history = reader.read_history(_find_history(arguments.history), watch_reading)
                verdict, document, text = _check_history(arguments, history, is_out_of_time)
        except BudgetSpentError as error:
            verdict, document, text = _unchecked_output(f"{error}; try a larger --budget", history)
    if history.is_torn:
        text += "\nthe last line is incomplete and was ignored; its writer was probably killed"
    header = {"verdict": verdict, "model": arguments.model, "faults": len(history.faults)}
    output.print_result(arguments, header | document | {"torn": history.is_torn}, text)
    return EXIT_CODES[verdict]


def _find_history(path: Path) -> Path:
    """Resolve a bundle to its history, and the file of one etcd client to the directory of its run."""
    etcd_run = path.absolute().parent.parent
    if path.absolute() in reader.etcd_client_files(etcd_run):
        return etcd_run  # One client reads what the others wrote.
    if not path.is_dir() or reader.etcd_client_files(path):
        return path
    histories = sorted(path.glob("*history*.jsonl"))
    if len(histories) != 1:
        names = ", ".join(history.name for history in histories) or "none"
        raise BadHistory(f"{path}: expected one history in this directory, got {names}")
    return histories[0]


def _check_history(
    arguments: argparse.Namespace, history: History, is_out_of_time: Callable[[], bool]
) -> _Output:
    if problem := why_masking_prevents(arguments.model, history):
        return _unchecked_output(problem, history)
    try:
        if arguments.model == ACKNOWLEDGED:
            return _acknowledged_output(checkers.check_acknowledged(history.operations))
        if arguments.model in PROPERTY_MODELS:
            model = PROPERTY_MODELS[arguments.model]
            conclusion = model.check(history, arguments.bound)
            excuses = excuses_for(conclusion.findings, history) if arguments.model == EVENTUAL else []
            return _property_output(model, conclusion, history, excuses)
        result = checkers.check_linearizable(
            history.operations,
            MODELS[arguments.model],
            states_max=arguments.states,
            is_out_of_time=is_out_of_time,
        )
    except checkers.BadOperation as error:
        alternatives = supporting_models(history.operations[:SAMPLE_SIZE])
        advice = f"; try --model {' or '.join(alternatives)}" if alternatives else ""
        raise BadHistory(f"{arguments.history}: {error}{advice}") from None
    return _linearizability_output(result, history)


def _unchecked_output(reason: str, history: History) -> _Output:
    empty = LinearizabilityResult(verdict=Verdict.UNKNOWN, operations=0, keys=0, states=0)
    return _linearizability_output(empty, history)._replace(text=f"inconclusive: {reason}")


def _linearizability_output(result: LinearizabilityResult, history: History) -> _Output:
    document = {
        "operations": result.operations,
        "keys": result.keys,
        "states": result.states,
        "undecided": [format_value(key) for key in result.undecided],
        "counterexamples": [
            {
                "key": format_value(counterexample.key),
                "operations": counterexample.total,
                "ordered": counterexample.ordered,
                "stuck": format_operation(counterexample.stuck),
                "state": format_value(counterexample.state),
                "text": explain_counterexample(counterexample),
            }
            for counterexample in result.counterexamples
        ],
    }
    size = f"{pluralize(result.operations, 'operation')} on {pluralize(result.keys, 'key')}"
    if result.verdict is Verdict.YES:
        lines = [f"linearizable: {size}"]
    elif result.verdict is Verdict.NO:
        lines = [f"not linearizable: {size}"]
        lines += explain_first(
            result.counterexamples,
            lambda example: explain_counterexample(example) + _active_faults(history, example.stuck),
        )
        if result.undecided:
            lines.append(f"{pluralize(len(result.undecided), 'key')} undecided")
    elif result.undecided:
        lines = [f"{result}; try a larger --budget or --states"]
    else:
        lines = [f"nothing to check: {size}, none of which succeeded"]
    return _Output(result.verdict, document, "\n".join(lines))


def _acknowledged_output(result: AcknowledgedResult) -> _Output:
    document = {
        "acknowledged": result.acknowledged,
        "unread": [format_value(key) for key in result.unread],
        "lost": [explain_lost_write(lost) for lost in result.lost],
    }
    return _Output(result.verdict, document, str(result))


def _property_output(
    model: PropertyModel, result: Conclusion, history: History, advice: list[str]
) -> _Output:
    document = {
        "operations": result.checked,
        "open": result.open,
        "figures": dict(result.figures),
        "findings": [
            {
                "kind": finding.kind,
                "key": format_value(finding.key),
                "what": finding.what,
                "count": finding.count,
                "operations": [format_operation(operation) for operation in finding.operations],
            }
            for finding in result.findings
        ],
    }
    if result.verdict is Verdict.YES:
        lines = [f"yes: {model.passed}: {pluralize(result.checked, 'operation')}"]
    elif result.verdict is Verdict.NO:
        lines = ["no:"]
        lines += explain_first(
            result.findings,
            lambda finding: explain_finding(finding) + _active_faults(history, finding.operations[-1]),
        )
        lines += map(printable, advice)
    else:
        lines = [f"inconclusive: {result.open}"]
    lines += [f"  {printable(name)}: {value:.3g}" for name, value in result.figures.items()]
    return _Output(result.verdict, document, "\n".join(lines))


def _active_faults(history: History, operation: Operation) -> str:
    """Return an extra line that names the faults that were active during an operation, if there were any."""
    end_ns = operation.returned_ns or operation.invoked_ns
    descriptions = [
        printable(fault.description)
        for fault in history.faults
        if fault.since_ns <= end_ns and (fault.until_ns is None or fault.until_ns >= operation.invoked_ns)
    ]
    return f"\n  active faults: {'; '.join(descriptions)}" if descriptions else ""


def _budget(text: str) -> float:
    """Parse a duration. Unlike other commands, this one accepts 0."""
    with suppress(argparse.ArgumentTypeError):
        return _non_negative_number(text)
    return parse_duration(text)


def _non_negative_number(text: str) -> float:
    with suppress(ValueError):
        if 0 <= float(text) < float("inf"):
            return float(text)
    raise argparse.ArgumentTypeError(f"expected a number, such as 60, got {text!r}")

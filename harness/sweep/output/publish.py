"""What the sweep calls: a check of the output options before it starts, and all output when it has ended."""

import os
from collections.abc import Callable
from dataclasses import dataclass, replace
from pathlib import Path
from typing import NamedTuple

from rich.console import Console

from cutheal.dependencies import find_problem
from cutheal.files.own_files import is_foreign
from cutheal.files.text_files import UnreadableFile
from cutheal.harness.sweep.output import github
from cutheal.harness.sweep.output.accepted import AcceptedFinding, add_accepted, read_accepted
from cutheal.harness.sweep.output.files import UnwritableFile, check_writable, write_file
from cutheal.harness.sweep.output.json_report import render_json
from cutheal.harness.sweep.output.junit_report import render_junit
from cutheal.harness.sweep.output.phrases import HOW_TO_ACCEPT
from cutheal.harness.sweep.output.review import Review
from cutheal.harness.sweep.output.terminal import print_line, print_summary, print_verdict
from cutheal.harness.sweep.results import SweepResult
from cutheal.output.masking import masked_if_learned
from cutheal.output.workflow_commands import is_on_github

_OWN_REPORT = rb'"format": *"cutheal sweep| - cutheal sweep</title>'


@dataclass(frozen=True)
class OutputOptions:
    """Where the result goes. A report whose path is `None` is not written.

    Attributes:
        json_path: The JSON report.
        html_path: The HTML report.
        junit_path: The JUnit XML report.
        accepted_path: The file of accepted findings, which need not exist.
        accept: Whether to add this sweep's findings and gaps to that file.
        is_strict: Whether an entry of that file that is not needed fails the sweep.
        verbosity: pytest's verbosity, which is 1 for `-v` and -1 for `-q`.

    """

    json_path: Path | None = None
    html_path: Path | None = None
    junit_path: Path | None = None
    accepted_path: Path | None = None
    accept: bool = False
    is_strict: bool = False
    verbosity: int = 0


class Publication(NamedTuple):
    """The verdict, and whether every requested report has been written."""

    review: Review
    has_all_reports: bool


def check_output_options(options: OutputOptions) -> None:
    """Refuse bad options before the sweep spends any time. No file is changed.

    Raises:
        ValueError: The file of accepted findings is invalid, an output is unwritable, or Jinja2 is too old.

    """
    if options.html_path is not None and (problem := find_problem("jinja2")):
        raise ValueError(problem)
    paths = [path for _, path, _ in _reports(options)]
    for path in paths:
        check_writable(path)
        if path != options.junit_path and is_foreign(path, _OWN_REPORT):  # `--junitxml` is pytest's option.
            raise UnwritableFile(f"cannot write {path}: it exists and is no report of a sweep")
    if options.accepted_path is not None:
        read_accepted(options.accepted_path)
        paths.append(options.accepted_path)
        if options.accept:
            check_writable(options.accepted_path)
    real_paths = [os.path.realpath(path) for path in paths]
    for path, real_path in zip(paths, real_paths, strict=True):
        if real_paths.count(real_path) > 1:
            raise UnwritableFile(f"cannot write {path}: two options name this file")


def publish(result: SweepResult, options: OutputOptions, console: Console) -> Publication:
    """Print the summary, write the reports, and return the verdict.

    A file that cannot be written costs one line of output, and does not affect the other files.
    """
    review = Review(result, _read_or_warn(options.accepted_path, console), options.is_strict)
    # The summary comes first, so that `--cutheal-sweep-accept` shows what it accepts.
    print_summary(review, console, verbosity=options.verbosity)
    if options.accept and options.accepted_path is not None:
        review = _accept_findings(review, options.accepted_path, console)
    elif review.new_gaps and not review.is_unfinished:
        print_line(console, HOW_TO_ACCEPT)
    has_all_reports = True
    for name, path, render in _reports(options):
        try:
            write_file(path, masked_if_learned(render(review)))
        except UnwritableFile as error:
            print_line(console, f"cutheal: {error}", "red")
            has_all_reports = False
        else:
            print_line(console, f"{name} report: {path}")
    if is_on_github():
        _publish_to_github(review, console)
    print_verdict(review, console)
    return Publication(review, has_all_reports)


def _reports(options: OutputOptions) -> list[tuple[str, Path, Callable[[Review], str]]]:
    reports = [
        ("JSON", options.json_path, render_json),
        ("JUnit", options.junit_path, render_junit),
        ("HTML", options.html_path, _render_html),
    ]
    return [(name, path, render) for name, path, render in reports if path is not None]


def _render_html(review: Review) -> str:
    from cutheal.harness.sweep.output.html_report import render_html  # noqa: PLC0415 - only it needs Jinja2

    return render_html(review)


def _read_or_warn(path: Path | None, console: Console) -> dict[str, AcceptedFinding]:
    """Return the accepted findings. If the file was damaged during the sweep, every finding counts as new."""
    try:
        return read_accepted(path) if path is not None else {}
    except UnreadableFile as error:
        print_line(console, f"cutheal: {error}", "red")
        return {}


def _accept_findings(review: Review, path: Path, console: Console) -> Review:
    gaps = [] if review.is_unfinished else review.new_gaps
    try:
        added = add_accepted(path, [*review.new_findings, *gaps])
    except (UnreadableFile, UnwritableFile) as error:
        print_line(console, f"cutheal: nothing was accepted: {error}", "red")
        return review
    print_line(console, f"added {len(added):,} to the accepted findings and gaps in {path}")
    return replace(review, accepted={**review.accepted, **{entry.key: entry for entry in added}})


def _publish_to_github(review: Review, console: Console) -> None:
    for command in github.annotations(review):
        console.out(command.encode(console.encoding, "replace").decode(console.encoding), highlight=False)
    if summary_path := os.environ.get("GITHUB_STEP_SUMMARY"):
        try:
            with Path(summary_path).open("a", encoding="utf-8") as file:
                file.write(github.job_summary(review))
        except OSError as error:
            print_line(console, f"cutheal: cannot write the job summary: {error}", "red")

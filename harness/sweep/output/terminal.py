"""Prints the summary of a sweep, and the requests around a fault.

Lines are never wrapped, so that a command can be copied and a log can be searched.
"""

from collections.abc import Sequence

from rich.console import Console
from rich.text import Text

from cutheal.harness.sweep.output import phrases, review_phrases
from cutheal.harness.sweep.output.review import Review
from cutheal.harness.sweep.results import FindingGroup, RequestOutcome, RequestRecord, SweepFinding
from cutheal.outcomes.verdicts import Rating
from cutheal.output.excerpt import printable
from cutheal.output.masking import masked
from cutheal.output.workflow_commands import escape_on_github

ITEMS_MAX = 5
"""How many items of a list are shown without `-v`."""

UNLISTED_GROUPS_MAX = 2
"""This many groups fit on one screen in full."""

_COLORS = {Rating.VIOLATION: "red", Rating.GAP: "yellow", Rating.FACT: "green"}


def print_line(console: Console, text: str, style: str = "") -> None:
    """Print one line of untrusted text, which neither rich, the terminal nor GitHub Actions interprets."""
    line = escape_on_github(printable(masked(text))).encode(console.encoding, "backslashreplace")
    console.print(Text(line.decode(console.encoding), style), soft_wrap=True)


def print_summary(review: Review, console: Console, *, verbosity: int = 0) -> None:
    """Print the traffic, the new findings and gaps, and the entries that are no longer needed.

    With `-v`, lists are complete, each finding shows its requests, and the facts follow. With `-q`, lists are
    only counted.
    """
    items_max = None if verbosity > 0 else ITEMS_MAX
    for line in phrases.traffic_lines(review.result):
        print_line(console, line)
    _print_findings(review, console, items_max, shows_requests=verbosity > 0)
    if verbosity > 0:
        _print_facts(review, console)
    for listing in phrases.listings(review.new_gaps, shows_messages=True):
        _print_listing(console, listing, 0 if verbosity < 0 else items_max)
        print_line(console, f"  fix: {listing.remedy}")
    _print_listing(console, review_phrases.stale_listing(review), None)


def _print_facts(review: Review, console: Console) -> None:
    for group in review.result.notes:
        print_line(console, f"note: {phrases.describe_note(group.findings)}")
        _print_details(console, group, group.findings, None, shows_requests=True)
    for advice in review.result.advice:
        print_line(console, f"advice: {advice.message}")
        print_line(console, f"  reproduce: {advice.reproduce}")
    for finding in review.accepted_findings:
        print_line(console, f"accepted: {phrases.title(finding)}")
    for listing in (
        *phrases.accounted_writes(review.result),
        *phrases.listings(review.harmless_caveats, shows_messages=True),
        review_phrases.unchecked_listing(review),
    ):
        _print_listing(console, listing, None, style="")


def _print_findings(review: Review, console: Console, items_max: int | None, *, shows_requests: bool) -> None:
    """Many groups get a list first, so that the first screen has a line for each."""
    groups = [(group, review.new_in(group)) for group in review.new_groups]
    if len(groups) > UNLISTED_GROUPS_MAX:
        console.line()
        for _, findings in groups:
            print_line(console, f"{findings[0].kind.heading} at {phrases.describe_briefly(findings)}", "red")
    for group, findings in groups:
        console.line()
        print_line(console, f"{findings[0].kind.heading.upper()}  {phrases.subject(findings[0])}", "bold red")
        _print_details(console, group, findings, items_max, shows_requests=shows_requests)
    console.line()
    if reminder := review_phrases.reminder(review):
        print_line(console, reminder)


def _print_details(
    console: Console,
    group: FindingGroup,
    findings: Sequence[SweepFinding],
    items_max: int | None,
    *,
    shows_requests: bool,
) -> None:
    for line in phrases.describe_group(group, findings, items_max):
        print_line(console, f"  {line}")
    if shows_requests and findings[0].requests:
        print_line(console, "  requests around the fault:")
        print_requests(findings[0].requests, console, indent="    ")


def print_verdict(review: Review, console: Console) -> None:
    """Print the last line."""
    print_line(console, review_phrases.verdict(review), f"bold {_COLORS[review.rating]}")


def print_requests(requests: Sequence[RequestRecord], console: Console, *, indent: str = "  ") -> None:
    """Print one aligned line for each request, and point out the faulted request and its repeats."""
    has_several_servers = len({request.server for request in requests}) > 1
    rows = [_request_cells(request, shows_server=has_several_servers) for request in requests]
    widths = [max(map(len, column)) for column in zip(*rows, strict=True)]
    for request, (offset, *cells) in zip(requests, rows, strict=True):
        padded = [cell.ljust(width) for cell, width in zip(cells, widths[1:], strict=True) if width]
        line = "  ".join([offset.rjust(widths[0]), *padded])
        note = phrases.request_note(request)
        style = "red" if request.outcome is not RequestOutcome.DELIVERED else "bold"
        if note:
            print_line(console, f"{indent}{line}  <- {note}", style)
        else:
            print_line(console, f"{indent}{line}".rstrip())
        if request.body is not None:
            print_line(console, f"{indent}{' ' * widths[0]}  {request.body}", "dim")


def _request_cells(request: RequestRecord, *, shows_server: bool) -> list[str]:
    return [
        f"{request.offset_ms:+,.1f} ms",
        f"connection {request.connection}",
        str(request.server) if shows_server else "",
        printable(request.label),
        printable(str(request.frame or "")),
    ]


def _print_listing(
    console: Console, listing: phrases.Listing, items_max: int | None, style: str = "yellow"
) -> None:
    if not listing.items:
        return
    print_line(console, listing.heading, style)
    if items_max == 0:
        return
    lines = phrases.shortened(listing.items, items_max)
    if len(lines) < len(listing.items):
        lines[-1] += " (-v lists all)"
    for line in lines:
        print_line(console, f"  {line}")

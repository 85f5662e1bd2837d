"""The sentences that several output formats share. They are plain text, and each format escapes them."""

from collections import Counter, defaultdict
from collections.abc import Sequence
from typing import TYPE_CHECKING, NamedTuple

from cutheal.harness.sweep.effects.exemptions import SETTING
from cutheal.harness.sweep.results import (
    BlindSpot,
    CallSite,
    FindingGroup,
    FindingKind,
    RequestOutcome,
    RequestRecord,
    Server,
    ServerTraffic,
    SweepFinding,
    SweepResult,
    WriteResult,
    WriteStatus,
)
from cutheal.output.excerpt import pluralize

if TYPE_CHECKING:
    from cutheal.harness.sweep.output.caveats import Caveat

LISTED_PORTS_MAX = 3

HOW_TO_ACCEPT = "If a gap is expected, record it with --cutheal-sweep-accept."

_NOT_AT_SITE = (FindingKind.LOST_WRITE, FindingKind.PARTIAL_WRITE, FindingKind.RETRY_STORM)
"""The call site of these findings is only where the fault began, and not what has to change."""

_OUTCOMES = {
    RequestOutcome.REQUEST_LOST: "request lost",
    RequestOutcome.REPLY_LOST: "executed, reply lost",
    RequestOutcome.REPLY_WITHHELD: "executed, no reply",
    RequestOutcome.REPLY_LATE: "executed, reply late",
    RequestOutcome.REFUSED: "refused",
    RequestOutcome.ERROR_RESPONSE: "not executed, error status",
}


class Listing(NamedTuple):
    """A heading and the items below it. A format may shorten the list, but never the heading."""

    heading: str
    items: list[str]
    remedy: str | None = None


def write_counts(result: SweepResult) -> str:
    """Return a line such as `12 writes: 9 checked, 2 exempt, 1 unchecked`."""
    counts = Counter(write.status for write in result.writes)
    parts = [f"{counts[status]:,} {status}" for status in WriteStatus]
    return f"{pluralize(len(result.writes), 'write')}: {', '.join(parts)}"


def traffic_lines(result: SweepResult) -> list[str]:
    """Describe the traffic of the reference run in one line for each server, and count the rest."""
    faulted = [traffic for traffic in result.servers if traffic.is_faulted]
    lines = list(map(_describe_traffic, _merge_ports(faulted)))
    runs = f"{pluralize(result.fault_runs, 'run')} with a fault"
    writes = [write_counts(result)] if result.writes else []
    if len(lines) == 1:
        return [f"{lines[0]}; {runs}", *writes]
    return [*lines, runs, *writes]


def _merge_ports(servers: Sequence[ServerTraffic]) -> list[ServerTraffic]:
    """Count as one the servers that tests start on a new port each time."""
    by_host = defaultdict(list)
    for traffic in servers:
        host = traffic.server.address.rpartition(":")[0] or traffic.server.address
        by_host[traffic.server.protocol, host].append(traffic)
    merged = []
    for (protocol, host), group in by_host.items():
        if len(group) <= LISTED_PORTS_MAX:
            merged += group
            continue
        requests, call_sites = sum(item.requests for item in group), sum(item.call_sites for item in group)
        merged.append(ServerTraffic(Server(protocol, f"{host} ({len(group):,} ports)"), requests, call_sites))
    return merged


def title(finding: SweepFinding) -> str:
    """Name a finding, as in `unsafe retry: shop/stock.py:60 in reserve (EXEC)`."""
    return f"{finding.kind.heading}: {subject(finding)}"


def subject(finding: SweepFinding) -> str:
    """Name the call site of a finding, or its endpoint and the function that has to change."""
    site = finding.site
    if site.endpoint is None:
        return str(finding.cause if finding.kind in _NOT_AT_SITE and finding.cause else site)
    site_frames = () if finding.kind in _NOT_AT_SITE else site.frames
    frames = (frame for frame in (finding.cause, *site_frames) if frame is not None and frame.in_project)
    frame = next(frames, finding.cause or next(iter(site.frames), None))
    return f"{frame} ({site.endpoint})" if frame else site.endpoint


def describe_group(
    group: FindingGroup, findings: Sequence[SweepFinding], others_max: int | None
) -> list[str]:
    """Explain the first of a group's findings, and list up to `others_max` of the others."""
    example, *others = findings
    lines = list(example.explanation)
    if group.summary:
        lines.append(f"cause: {group.summary}")
    if example.site.endpoint or example.kind in _NOT_AT_SITE:
        lines.append(f"fault at: {_site_item(example.site)}")
    else:
        lines += [f"called from: {frame}" for frame in example.site.frames[1:]]
    if example.failure:
        lines.append(f"failure: {example.failure}")
    lines += [f"reproduce: {example.reproduce}", f"regression test: {example.mark}"]
    if example.exemption:
        lines.append(f"if this write may be lost: {exemption_line(example)}")
    if others:
        lines.append(f"{others_heading(group, others)}:")
        lines += [f"  {item}" for item in shortened(list(map(finding_item, others)), others_max)]
    return lines


def exemption_line(finding: SweepFinding) -> str:
    """Return the line of pytest's configuration that exempts a finding's missing write."""
    return f"{SETTING} = {finding.exemption}"


def describe_briefly(findings: Sequence[SweepFinding]) -> str:
    """Describe a group in one line: what its example lacks, and how many more routes it has."""
    example, *others = findings
    lacking = f": {example.missing_write} is missing" if example.missing_write else ""
    more = f", and {_count_more(example, others)}" if others else ""
    return f"{subject(example)}{lacking}{more}"


def describe_note(notes: Sequence[SweepFinding]) -> str:
    """Describe a group of notes in one line, which ends with the reason why they are no findings."""
    return f"{notes[0].kind.heading} at {describe_briefly(notes)}; {notes[0].explanation[-1]}"


def others_heading(group: FindingGroup, others: Sequence[SweepFinding]) -> str:
    """Introduce the findings that follow a group's example, and say what they have in common."""
    more = _count_more(group.findings[0], others)
    write, *other_writes = {finding.missing_write for finding in group.findings}
    if group.kind is FindingKind.PARTIAL_WRITE and write and not other_writes:
        return f"{more} without {write}"
    cause = f" ({group.cause})" if group.cause and not group.summary else ""
    return f"{more} with the same cause{cause}"


def _count_more(example: SweepFinding, others: Sequence[SweepFinding]) -> str:
    routes = {finding.site.endpoint for finding in others} - {None, example.site.endpoint}
    return pluralize(len(others), "more route" if len(routes) == len(others) else "more finding")


def shortened(items: Sequence[str], items_max: int | None) -> list[str]:
    """Return the first items and a count of the others. The count never replaces a single item."""
    if items_max is None or len(items) <= items_max + 1:
        return list(items)
    return [*items[:items_max], f"... and {len(items) - items_max:,} more"]


def listings(caveats: Sequence[Caveat], *, shows_messages: bool = False) -> list[Listing]:
    """List caveats under their headings. The messages of errors may contain secrets."""
    items = defaultdict(list)
    for caveat in caveats:
        message = f": {caveat.message}" if shows_messages and caveat.message else ""
        items[caveat.heading, caveat.remedy].append(caveat.item + message)
    return [
        Listing(f"{heading} ({len(lines):,})", lines, remedy) for (heading, remedy), lines in items.items()
    ]


def gap_lines(listing: Listing, items_max: int | None) -> list[str]:
    """Return the items of a list of gaps, and what to change."""
    return [*shortened(listing.items, items_max), f"fix: {listing.remedy}"]


def accounted_writes(result: SweepResult) -> list[Listing]:
    """List the writes that are exempt, by reason, and those that were checked."""
    return [
        listing
        for status in (WriteStatus.EXEMPT, WriteStatus.CHECKED)
        for listing in _write_listings([write for write in result.writes if write.status is status], status)
    ]


def _write_listings(writes: Sequence[WriteResult], status: str) -> list[Listing]:
    by_reason = defaultdict(list)
    for write in writes:
        by_reason[write.reason].append(write_item(write))
    return [
        Listing(f"{pluralize(len(items), 'write')} {status}" + (f": {reason}" if reason else ""), items)
        for reason, items in by_reason.items()
    ]


def describe_blind_spot(spot: BlindSpot) -> str:
    """Return a phrase such as `not checked for lost write or partial write: ...`."""
    *others, last = (check.heading for check in spot.checks)
    return f"not checked for {' or '.join(filter(None, [', '.join(others), last]))}: {spot.reason}"


def request_note(request: RequestRecord) -> str:
    """Say what is special about a request. For most requests, that is nothing."""
    return _OUTCOMES.get(request.outcome, "sent again" if request.is_repeat else "")


def finding_item(finding: SweepFinding) -> str:
    """Name a finding in a list, with the means to repeat it."""
    if finding.site.endpoint:
        return f"{title(finding)}: {finding.reproduce}"
    return f"{finding.kind.heading}: {_site_item(finding.site)}, --cutheal-fault={finding.fault.id}"


def place_of(finding: SweepFinding) -> tuple[str, str]:
    """Return the function and the request by which the accepted file describes a finding."""
    site = finding.site
    frame = finding.cause if site.endpoint and finding.cause else next(iter(site.frames), None)
    return f"{frame.path}::{frame.function}" if frame else site.endpoint or "", site.endpoint or site.label


def write_item(write: WriteResult) -> str:
    """Name a write in a list."""
    return f"{_site_item(write.site)} in {write.operation}"


def untried_item(site: CallSite) -> str:
    """Name a call site in a list."""
    return _site_item(site) + (f" in {site.endpoint}" if site.endpoint and site.frames else "")


def _site_item(site: CallSite) -> str:
    """Add the outermost caller, because the sites of a shared helper would otherwise look alike."""
    return f"{site} from {site.frames[-1].path}:{site.frames[-1].line}" if site.frames[1:] else str(site)


def _describe_traffic(traffic: ServerTraffic) -> str:
    requests = f"{pluralize(traffic.requests, 'request')} to {traffic.server}"
    return f"{requests}, from {pluralize(traffic.call_sites, 'call site')}"

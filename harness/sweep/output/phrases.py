"""The sentences that several output formats share. They are plain text, and each format escapes them."""

from collections import defaultdict
from collections.abc import Sequence
from typing import NamedTuple

from cutheal.excerpt import pluralize
from cutheal.harness.sweep.output.review import Review
from cutheal.harness.sweep.results import (
    BlindSpot,
    CallSite,
    FindingGroup,
    FindingKind,
    RequestOutcome,
    RequestRecord,
    Server,
    ServerTraffic,
    SiteStatus,
    SweepFinding,
    SweepResult,
)

LISTED_PORTS_MAX = 3

SWEEP_AGAIN = "Only one partial write is shown for each route, so sweep again after a fix."

WHY_NOT_TRIED = {
    SiteStatus.NOT_REACHED: "not reached again after the reference run",
    SiteStatus.OUT_OF_TIME: "the time ran out",
    SiteStatus.NOT_REPEATABLE: "no test that passes reliably without a fault",
}

_NOT_AT_SITE = (FindingKind.PARTIAL_WRITE, FindingKind.RETRY_STORM)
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


def verdict(review: Review) -> str:
    """Summarize a sweep, as in `3 new findings with 1 cause; 38 of 40 call sites tried in 25 s`."""
    result = review.result
    tried = len(result.sites_with(SiteStatus.TRIED))
    findings = pluralize(len(review.new_findings), "new finding" if review.accepted else "finding")
    if len(review.new_findings) > 1:
        findings += f" with {pluralize(len(review.new_groups), 'cause')}"
    elif not review.new_findings:
        findings = "no new findings" if review.accepted else "no findings"
    if not tried and not result.groups:
        findings = "inconclusive"
    if review.accepted_findings:
        findings += f", {len(review.accepted_findings):,} accepted"
    coverage = f"{tried:,} of {pluralize(len(result.sites), 'call site')} tried"
    if result.operations:
        complete = sum(operation.is_complete for operation in result.operations)
        coverage = (
            f"{complete:,} of {pluralize(len(result.operations), 'operation')} got every check; {coverage}"
        )
    interrupted = "interrupted; " if result.is_interrupted else ""
    return f"{interrupted}{findings}; {coverage} in {result.duration_real_s:,.0f} s"


def reminder(review: Review) -> str | None:
    """Return a reminder to sweep again if a new finding may hide others."""
    has_partial_write = any(finding.kind is FindingKind.PARTIAL_WRITE for finding in review.new_findings)
    return SWEEP_AGAIN if has_partial_write else None


def traffic_lines(result: SweepResult) -> list[str]:
    """Describe the traffic of the reference run in one line for each server, and count the other runs."""
    lines = list(map(_describe_traffic, _merge_ports(result.servers)))
    runs = f"{pluralize(result.fault_runs, 'run')} with a fault"
    if len(lines) == 1 and result.servers[0].is_faulted:
        return [f"{lines[0]}; {runs}"]
    return [*lines, runs]


def _merge_ports(servers: Sequence[ServerTraffic]) -> list[ServerTraffic]:
    """Count as one the servers that tests start on a new port each time."""
    by_host = defaultdict(list)
    for traffic in servers:
        host = traffic.server.address.rpartition(":")[0] or traffic.server.address
        by_host[traffic.server.protocol, host, traffic.is_faulted].append(traffic)
    merged = []
    for (protocol, host, is_faulted), group in by_host.items():
        if len(group) <= LISTED_PORTS_MAX:
            merged += group
            continue
        requests, call_sites = sum(item.requests for item in group), sum(item.call_sites for item in group)
        merged.append(
            ServerTraffic(
                Server(protocol, f"{host} ({len(group):,} ports)"), requests, call_sites, is_faulted
            )
        )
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
    frame = next(frames, finding.cause)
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
    if others:
        lines.append(f"{others_heading(group, len(others))}:")
        lines += [f"  {item}" for item in shortened(list(map(_finding_item, others)), others_max)]
    return lines


def others_heading(group: FindingGroup, count: int) -> str:
    """Introduce the findings that follow a group's example, and say what they have in common."""
    others = pluralize(count, "more finding")
    return f"{others} with the same cause" + (
        f" ({group.cause})" if group.cause and not group.summary else ""
    )


def shortened(items: Sequence[str], items_max: int | None) -> list[str]:
    """Return the first items and a count of the others. The count never replaces a single item."""
    if items_max is None or len(items) <= items_max + 1:
        return list(items)
    return [*items[:items_max], f"... and {len(items) - items_max:,} more"]


def gaps(result: SweepResult) -> list[Listing]:
    """List everything about which the sweep says nothing."""
    listings = []
    for status, reason in WHY_NOT_TRIED.items():
        if sites := [_untried_item(outcome.site) for outcome in result.sites_with(status)]:
            listings.append(Listing(f"{pluralize(len(sites), 'call site')} not tried: {reason}", sites))
    if clients := result.untried_clients:
        heading = f"{pluralize(len(clients), 'client')} not checked for timeouts and pools: the time ran out"
        listings.append(Listing(heading, list(clients)))
    names_by_spot = defaultdict(list)
    for operation in result.operations:
        for spot in operation.blind_spots:
            names_by_spot[spot].append(operation.name)
    for spot, names in names_by_spot.items():
        listings.append(Listing(f"{pluralize(len(names), 'operation')} {describe_blind_spot(spot)}", names))
    tests_by_reason = defaultdict(list)
    for excluded in result.excluded_tests:
        tests_by_reason[excluded.reason].append(excluded.test)
    for reason, tests in tests_by_reason.items():
        listings.append(Listing(f"{pluralize(len(tests), 'test')} left out: the test {reason}", tests))
    if result.unconfirmed:
        heading = f"{pluralize(len(result.unconfirmed), 'suspected finding')} not confirmed by a second run"
        listings.append(Listing(heading, list(map(_finding_item, result.unconfirmed))))
    return listings


def describe_blind_spot(spot: BlindSpot) -> str:
    """Return a phrase such as `not checked for lost write or partial write: ...`."""
    *others, last = (check.heading for check in spot.checks)
    return f"not checked for {' or '.join(filter(None, [', '.join(others), last]))}: {spot.reason}"


def stale_listing(review: Review) -> Listing:
    """List the entries that can be deleted from the file of accepted findings."""
    entries = [str(entry) for entry in review.stale_entries]
    heading = (
        f"{pluralize(len(entries), 'accepted finding')} no longer found, and safe to delete from the file"
    )
    return Listing(heading, entries)


def unchecked_listing(review: Review) -> Listing:
    """List the accepted findings that this sweep could not check."""
    entries = [str(entry) for entry in review.unchecked_entries]
    heading = f"{pluralize(len(entries), 'accepted finding')} not checked: the code was not tried, or is gone"
    return Listing(heading, entries)


def request_note(request: RequestRecord) -> str:
    """Say what is special about a request. For most requests, that is nothing."""
    return _OUTCOMES.get(request.outcome, "sent again" if request.is_repeat else "")


def _finding_item(finding: SweepFinding) -> str:
    if finding.site.endpoint:
        return f"{title(finding)}: {finding.reproduce}"
    return f"{finding.kind.heading}: {_site_item(finding.site)}, --cutheal-fault={finding.fault.id}"


def _untried_item(site: CallSite) -> str:
    return _site_item(site) + (f" in {site.endpoint}" if site.endpoint and site.frames else "")


def _site_item(site: CallSite) -> str:
    """Add the outermost caller, because the sites of a shared helper would otherwise look alike."""
    return f"{site} from {site.frames[-1].path}:{site.frames[-1].line}" if site.frames[1:] else str(site)


def _describe_traffic(traffic: ServerTraffic) -> str:
    if not traffic.is_faulted:
        return f"connections to {traffic.server.address} were not intercepted, and got no faults"
    requests = f"{pluralize(traffic.requests, 'request')} to {traffic.server}"
    return f"{requests}, from {pluralize(traffic.call_sites, 'call site')}"

"""Builds the headline of a failure, and the list of events that led up to it.

Both state only what was recorded, in chronological order. Whether one event caused another is left to the
reader.
"""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import replace
from typing import NamedTuple

from cutheal.harness.checkers.operation import Operation
from cutheal.harness.faults.facts import FaultKind, process_facts
from cutheal.harness.machine.processes.process import ProcessState
from cutheal.harness.report import fault_timeline
from cutheal.harness.report.failure_reason import failure_reason, mentions_checker
from cutheal.harness.report.fault_timeline import active_at, describe_fault, describe_faults
from cutheal.harness.report.findings import ReportFinding
from cutheal.harness.report.leaders import Leadership
from cutheal.harness.report.operation_phrases import describe_effect, describe_request, describe_response
from cutheal.harness.report.run_record import CrashPointRecord, NodeRecord, RunRecord, Span
from cutheal.outcomes.failure_facts import FailureFacts
from cutheal.outcomes.verdicts import INCONCLUSIVE
from cutheal.output.excerpt import pluralize

RECENT_NS = 60_000_000_000
"""The headline does not mention a fault that ended longer than this before the failure."""

MAX_EVENTS = 9
MAX_OPERATIONS = 3
MAX_MARK_LENGTH = 24
"""The longest label next to an operation on the timeline, in characters."""


class Event(NamedTuple):
    """Something that happened on the way to a failure."""

    time_ns: int
    text: str


class Timeline(NamedTuple):
    """The faults and leaders of a run in chronological order, and the origin and scale of its time axis."""

    begin_ns: int = 0
    faults: Sequence[Span] = ()
    leaders: Sequence[Leadership] = ()
    speed: float = 1.0
    groups: Mapping[str, str] = {}
    """The group of each node that elects a leader, if there are several groups."""

    def format_time(self, time_ns: int) -> str:
        """Format a time as seconds on the nodes' clock since the start, such as "4.1 s"."""
        return f"{(time_ns - self.begin_ns) * self.speed / 1e9:.1f} s"

    def ms(self, time_ns: int | None) -> float | None:
        """Convert a time to milliseconds on the nodes' clock since the start."""
        return None if time_ns is None else round((time_ns - self.begin_ns) * self.speed / 1e6, 3)


def headline(
    record: RunRecord, timeline: Timeline | None = None, findings: Sequence[ReportFinding] = ()
) -> str:
    """Return one line that says what went wrong, and which faults were active at the time."""
    if record.failure and record.failure.is_of_machine and record.failure.headline:
        return record.failure.headline
    if timeline is None:
        timeline = Timeline(faults=fault_timeline.with_downtimes(record.faults, record))
    # An upgrade lasts for the rest of the run, so it gets a clause of its own instead of displacing a fault.
    other_faults = [span for span in timeline.faults if span.facts.kind != FaultKind.UPGRADE]
    without_upgrades = timeline._replace(faults=other_faults)
    if record.crash_point and not record.has_passed:
        text, failed_ns = _crash_point_headline(record, record.crash_point), record.failed_ns
    elif record.failure and record.failure.headline:
        text, failed_ns = record.failure.headline, record.failed_ns
    elif findings and failed_by_checker(record):
        # A checker has a finding for each key, and the headline speaks for all of them.
        lost_count = sum(finding.lost_count for finding in findings if finding.lost)
        text = _finding_headline(replace(findings[0], lost_count=lost_count), record, without_upgrades)
        failed_ns = _end_ns(findings[0].culprit)
    else:
        text = _exception_headline(record, without_upgrades)
        failed_ns = record.failed_ns
    if upgrades := fault_timeline.describe_upgrades(timeline.faults, failed_ns):
        text = f"{text}; {upgrades}"
    if record.failure and record.failure.is_gap:
        return INCONCLUSIVE + text.replace(INCONCLUSIVE, "", 1)
    # A stall of the machine can explain a timeout, but never a consistency violation.
    if not record.doubt or record.is_of_checker:
        return text
    # Some nodes do exit when they miss a deadline, but their own message is the better lead.
    # So is the finding of a replication check, which has waited out every stall.
    if record.failure and (record.failure.node_exit or record.failure.headline):
        return f"{text}; also, {record.doubt}"
    return f"{INCONCLUSIVE}{record.doubt}; {text}"


def failed_by_checker(record: RunRecord) -> bool:
    """Return whether a checker failed the test. If no error was recorded, there is no other candidate."""
    if record.has_passed:
        return False
    if record.failure and record.failure.key:
        return True
    return record.is_of_checker or not record.error or mentions_checker(record.error)


def events_of_finding(finding: ReportFinding, timeline: Timeline) -> list[Event]:
    """Return the events from the preceding fault up to the operation that reveals the anomaly."""
    operations = (finding.lost, finding.culprit) if finding.lost else finding.operations[-MAX_OPERATIONS:]
    if finding.is_cycle:
        # The finding's text already says what the transactions did, but not how they overlapped.
        events = []
        for number, operation in enumerate(operations, start=1):
            events += _transaction_events(f"T{number}", operation)
    else:
        events = [Event(_end_ns(operation), describe_response(operation)) for operation in operations]
    preceding = (_preceding_fault(finding, timeline), _new_leader(finding, timeline))
    since_ns = min([event.time_ns for event in events] + [span.since_ns for span in preceding if span])
    context = _events_between(timeline, since_ns, max(map(_end_ns, operations)))
    room = MAX_EVENTS - len(events)
    return sorted([*context[-room:], *events])


def events_before(failed_ns: int, timeline: Timeline) -> list[Event]:
    """Return the last events before a test failed."""
    return _events_between(timeline, 0, failed_ns)[-MAX_EVENTS:]


def operation_marks(finding: ReportFinding) -> list[tuple[Operation, str]]:
    """Return a label for each operation that the timeline highlights for a finding."""
    if finding.lost:
        observed = describe_effect(finding.culprit)
        instead = "missing" if len(observed) > MAX_MARK_LENGTH else f"{observed} instead"
        return [(finding.lost, f"{describe_effect(finding.lost)}: lost"), (finding.culprit, instead)]
    if finding.is_cycle:
        return [(operation, f"T{number}") for number, operation in enumerate(finding.operations, start=1)]
    return [(operation, describe_effect(operation)[:MAX_MARK_LENGTH]) for operation in finding.operations]


def replace_addresses(text: str, nodes: Iterable[NodeRecord]) -> str:
    """Replace the addresses of nodes in a text with their names."""
    # The longest goes first, because one address can be a prefix of another.
    for node in sorted(nodes, key=lambda node: len(node.address), reverse=True):
        if node.address:
            text = text.replace(node.address, node.name)
    return text


def _reason(record: RunRecord) -> str:
    failure = record.failure or FailureFacts()
    statement = record.code.statement if record.code else ""
    return replace_addresses(failure_reason(record.error, failure, statement, record.speed), record.nodes)


def _crash_point_headline(record: RunRecord, point: CrashPointRecord) -> str:
    """Name the steps of the node that has exited or, if none has, those for which the point was chosen."""
    failure = record.failure or FailureFacts()
    node = failure.node_exit.node if failure.node_exit else None
    text = failure.headline or _reason(record)
    if node in point.for_nodes and not failure.headline:
        verb = "does not start" if node in point.unstarted else "exits"
        text = f"{node} {verb} after {point.for_nodes[node]}: it {text.removeprefix(f'{node} ')}"
    elif not any(description in text for description in (point.description, *point.for_nodes.values())):
        text = f"{text}; after {point.description}"
    if point.mapped_file:
        return (
            f"inconclusive: {point.mapped_file} has a shared mapping, so this crash may be impossible; {text}"
        )
    return text


def _exception_headline(record: RunRecord, timeline: Timeline) -> str:
    failure = record.failure or FailureFacts()
    reason = _reason(record)
    if not record.failed_ns or (record.drills and "NotRecovered" in record.error):  # That names its event.
        return reason
    active = active_at(timeline.faults, record.failed_ns)
    if failure.node_exit:
        # The reason already reports this crash.
        crash = process_facts(failure.node_exit.node, ProcessState.CRASHED)
        active = [span for span in active if span.facts != crash]
    context = describe_faults(active) or _describe_recent_fault(record, timeline)
    return "; ".join(filter(None, [reason, context]))


def _describe_recent_fault(record: RunRecord, timeline: Timeline) -> str | None:
    """Describe the last fault that ended shortly before the failure."""
    ended = [(record.failed_ns - span.until_ns, span) for span in timeline.faults if span.until_ns]
    recent = [(age_ns, span) for age_ns, span in ended if 0 < age_ns < RECENT_NS]
    if not recent:
        return None
    age_ns, span = min(recent, key=lambda pair: pair[0])
    age_s = age_ns * record.speed / 1e9
    when = f"{age_s:.1f} s" if age_s >= 0.1 else "just"
    return f"a fault had ended {when} before the failure: {describe_fault(span)}"


def _finding_headline(finding: ReportFinding, record: RunRecord, timeline: Timeline) -> str:
    context = _describe_context(finding, timeline)
    if context is None and record.nodes:  # Without a record of the nodes, faults may have gone unrecorded.
        context = "no fault was active"
    return "; ".join(filter(None, [_describe_anomaly(finding, timeline), context]))


def _describe_anomaly(finding: ReportFinding, timeline: Timeline) -> str:
    write = finding.lost
    if write is None:
        return f"{finding.summary}, at {timeline.format_time(_end_ns(finding.culprit))}"
    subject, verb = describe_request(write), "was"
    if finding.lost_count > 1:
        subject, verb = f"{subject} and {pluralize(finding.lost_count - 1, 'other write')}", "were"
    by_node = f" by {write.serving_node}" if write.serving_node else ""
    return f"{subject}, acknowledged{by_node} at {timeline.format_time(_end_ns(write))}, {verb} lost"


def _describe_context(finding: ReportFinding, timeline: Timeline) -> str | None:
    """Describe the leader change before an anomaly, or else the faults that were active or had just ended."""
    fault = _preceding_fault(finding, timeline)
    if leader := _new_leader(finding, timeline):
        became_leader = f"became leader at {timeline.format_time(leader.since_ns)}"
        if finding.lost and (outage := _why_leader_missed(finding.lost, leader.node, timeline)):
            return f"{outage} at the time, and {became_leader}"
        if fault:
            return f"{leader.node} {became_leader}, after {describe_fault(fault, it=leader.node)}"
        return f"{leader.node} {became_leader}"
    culprit, write = finding.culprit, finding.lost
    if write:
        active = fault_timeline.faults_at_loss(
            timeline.faults, write.serving_node, write.invoked_ns, _end_ns(culprit)
        )
    else:
        active = active_at(timeline.faults, culprit.invoked_ns, culprit.returned_ns)
    if active:
        return describe_faults(active)
    return f"after {describe_fault(fault)}" if fault else None


def _why_leader_missed(write: Operation, leader: str, timeline: Timeline) -> str | None:
    """Return why a later leader cannot have received a write, such as "s2 was paused"."""
    begun = [span for span in timeline.faults if (span.asked_ns or span.since_ns) <= _end_ns(write)]
    active = [
        span
        for span in begun
        if span.until_ns is None or span.until_ns > max(span.since_ns, write.invoked_ns)
    ]
    blocked = {edge for span in active if span.cut in fault_timeline.BLOCKING_CUTS for edge in span.edges}
    if (write.serving_node, leader) in blocked:
        if (leader, write.serving_node) in blocked:
            return f"{leader} was partitioned from {write.serving_node}"
        return f"{leader} received nothing from {write.serving_node}"
    outages = (describe_fault(span) for span in active if fault_timeline.makes_unavailable(span, leader))
    return next(outages, None)


def _new_leader(finding: ReportFinding, timeline: Timeline) -> Leadership | None:
    """Return the last leader before an anomaly was observed, or None if leadership never changed.

    Only the group of the node that served the operation counts. A node without one, such as a web server in
    front of a database, may depend on any group.
    """
    group_of = timeline.groups.get
    own_group = group_of((finding.lost or finding.culprit).serving_node)
    groups = [own_group] if own_group else dict.fromkeys(group_of(leader.node) for leader in timeline.leaders)
    successors = [
        _successor(finding, [leader for leader in timeline.leaders if group_of(leader.node) == group])
        for group in groups
    ]
    return max(filter(None, successors), key=lambda leader: leader.since_ns, default=None)


def _successor(finding: ReportFinding, leaders_of_group: Sequence[Leadership]) -> Leadership | None:
    observed_ns = _end_ns(finding.culprit)
    leaders = [leader for leader in leaders_of_group if leader.is_logged and leader.since_ns <= observed_ns]
    if not leaders:
        return None
    last = leaders[-1]
    has_predecessor = any(leader.node != last.node for leader in leaders)
    # Some systems do not log their first leader. A node that was elected after the write still took over.
    is_after_write = finding.lost is not None and last.since_ns > (finding.lost.returned_ns or observed_ns)
    return last if has_predecessor or is_after_write else None


def _preceding_fault(finding: ReportFinding, timeline: Timeline) -> Span | None:
    """Return the last fault that began before the leader change, or else before the anomaly."""
    leader = _new_leader(finding, timeline)
    before_ns = leader.since_ns if leader else finding.culprit.invoked_ns
    return next((span for span in reversed(timeline.faults) if span.since_ns <= before_ns), None)


def _events_between(timeline: Timeline, since_ns: int, until_ns: int) -> list[Event]:
    events = []
    for leader in timeline.leaders:
        term = f" in term {leader.term}" if leader.term else ""
        verb = "became leader" if leader.is_logged else "was found to lead"
        events.append(Event(leader.since_ns, f"{leader.node} {verb}{term}"))
    for span in timeline.faults:
        events.append(Event(span.since_ns, describe_fault(span)))
        if span.until_ns is not None and span.until_ns != span.since_ns:
            events.append(Event(span.until_ns, fault_timeline.describe_end(span)))
    return sorted(event for event in events if since_ns <= event.time_ns <= until_ns)


def _transaction_events(name: str, operation: Operation) -> list[Event]:
    on_node = f" on {operation.serving_node}" if operation.serving_node else ""
    events = [Event(operation.invoked_ns, f"{name} began{on_node}")]
    if operation.returned_ns:
        events.append(Event(operation.returned_ns, f"{name} ended"))
    return events


def _end_ns(operation: Operation) -> int:
    """Return when an operation ended, or when it began if it never ended."""
    return operation.returned_ns or operation.invoked_ns

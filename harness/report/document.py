"""Builds the JSON document that the HTML report renders, with times in milliseconds since the start.

`page/data.js` unpacks the rows of this document. Whatever is omitted to limit its size is listed under
"leftOut", so that nothing is dropped silently. Secrets are masked.
"""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import replace
from itertools import accumulate
from pathlib import Path
from typing import Any

import msgspec

from cutheal.execution.clock import Pace
from cutheal.files.bundle_files import PRIVATE
from cutheal.harness.checkers import Operation
from cutheal.harness.checkers.eventual.checker import describe_value
from cutheal.harness.checkers.eventual.key_timeline import Step
from cutheal.harness.checkers.formatting import format_value
from cutheal.harness.checkers.history import History
from cutheal.harness.checkers.model_registry import model_from_file_name
from cutheal.harness.checkers.operation import ABSENT, BadOperation, of_clients
from cutheal.harness.cluster.snapshot import describe_versions
from cutheal.harness.report import headline
from cutheal.harness.report.bundle_reader import Bundle, Load, in_machine_time, load_time_ns, read_bundle
from cutheal.harness.report.client_outages import ClientOutages
from cutheal.harness.report.failure_reason import error_lines
from cutheal.harness.report.fault_effects import MAX_EFFECTS, fault_effects, passed_headline
from cutheal.harness.report.fault_timeline import describe_fault, with_downtimes
from cutheal.harness.report.findings import BUDGET_REAL_S, ReportFinding, find_anomalies
from cutheal.harness.report.headline import Event, Timeline
from cutheal.harness.report.lanes import assign_lanes, first_client
from cutheal.harness.report.leaders import Leadership, logged_leaderships, observed_leaderships
from cutheal.harness.report.node_logs import LoggedLine, SeenMessage
from cutheal.harness.report.operation_phrases import describe_transaction
from cutheal.harness.report.run_record import NodeRecord, RequestRecord, Span, masked_record
from cutheal.harness.report.secret_places import learn_from_places
from cutheal.output.masking import learn_from, masked_data

MAX_OPERATIONS = 100_000
MAX_MESSAGES = 30_000
MAX_REQUESTS = 10_000
MAX_FINDINGS = 20
MAX_LOG_LINES = 20_000
MAX_LOG_CHARACTERS = 3_000_000
"""Both log limits apply to all logs together."""

MAX_TEXT_LENGTH = 2_000
"""The longest value or log line, in characters."""

MAX_MESSAGE_LENGTH = 120

PACKETS_FILES = (f"{PRIVATE}/packets.pcapng", "packets.pcapng")
"""The second is the place of the capture up to release 0.15."""

Document = dict[str, Any]
Row = list[Any]


def build_document(path: Path, model: str | None = None, budget_real_s: float = BUDGET_REAL_S) -> Document:
    """Read a bundle, check its histories, and return the document for the HTML report.

    Args:
        path: The bundle directory, or a file that `--load-json` wrote.
        model: The model to check histories against. By default it is taken from each file's name, or else
            it is the first model that supports all operations.
        budget_real_s: The time limit for checking each history.

    Raises:
        NoBundle: There is neither a history nor a log, or a file is invalid.
        BadHistory: A history is invalid.
    """
    bundle = read_bundle(path)
    learn_from_places(path, bundle.record.secret_places)
    learn_from(bundle.record.command)  # Earlier releases stored it unmasked.
    record = masked_record(bundle.record)
    findings, unchecked = _check_histories(bundle.histories, model, budget_real_s)
    timeline = Timeline(
        bundle.begin_ns,
        with_downtimes(bundle.faults, record),
        _leaders(bundle),
        record.speed,
        {node.name: node.group for node in bundle.nodes if node.group},
    )
    omitted = _omitted_logs(bundle)
    messages = _keep_last(bundle.messages, MAX_MESSAGES, "messages", omitted)
    all_requests = sorted(record.requests, key=lambda request: request.since_ns)
    requests = _keep_last(all_requests, MAX_REQUESTS, "requests of the test", omitted)
    operations = [
        operation for operation in of_clients(bundle.operations) if operation.invoked_ns >= record.began_ns
    ]
    outages = ClientOutages(bundle, timeline)
    if record.has_passed:
        title = passed_headline(record, timeline, operations)
    else:
        title = headline.headline(record, timeline, findings)
    drill = next((drill for drill in record.drills[-1:] if drill.downtime_real_s is not None), None)
    document = {
        "drill": drill and [timeline.ms(drill.since_ns), timeline.ms(drill.until_ns)],
        "test": record.test or path.name,
        "versions": describe_versions({node.name: node.versions for node in bundle.nodes}),
        "speed": record.speed,
        "error": record.error,
        "headline": f"{drill.summary}; {title}" if drill else title,
        "passed": timeline.ms(record.failed_ns) if record.has_passed else None,
        "effects": _event_rows(fault_effects(record, timeline, operations, outages.describe), timeline),
        "outages": {str(span.since_ns): outages.describe(span) for span in timeline.faults[-MAX_EFFECTS:]},
        "isOfChecker": headline.failed_by_checker(record),
        "key": record.failure and record.failure.key,
        "command": record.command,
        "facts": record.facts,
        "seen": error_lines(record.error),
        "code": msgspec.to_builtins(record.code),
        "failed": timeline.ms(record.failed_ns) if record.failed_ns and not record.has_passed else None,
        "moments": _event_rows(headline.events_before(record.failed_ns, timeline), timeline),
        "nodes": [*(_node(node, timeline) for node in bundle.nodes), *_other_endpoints(bundle)],
        "leaders": [_leader_row(leader, timeline) for leader in timeline.leaders],
        "faults": [_fault_row(span, timeline) for span in bundle.faults],
        "faultCount": sum(not span.is_inherited for span in timeline.faults),
        "messages": [_message_row(message, timeline) for message in messages],
        "requests": [_request_row(request, timeline) for request in requests],
        "packets": next((name for name in PACKETS_FILES if (path / name).exists()), ""),
        "logs": _log_rows(bundle, timeline, omitted),
        "loads": _load_charts(bundle.loads, timeline),
        "leftOut": omitted,
        "open": unchecked,
    }
    return masked_data(document | _client_section(bundle.operations, findings, timeline, omitted))


def _omitted_logs(bundle: Bundle) -> list[str]:
    return [
        f"the first {log.left_out_bytes / 1e6:.1f} MB of {name}.log"
        for name, log in bundle.logs.items()
        if log.left_out_bytes
    ]


def _keep_last[T](items: Sequence[T], limit: int, noun: str, omitted: list[str]) -> Sequence[T]:
    """Return the last `limit` items, and add a remark to `omitted` if there are more."""
    excess = len(items) - limit
    if excess <= 0:
        return items
    omitted.append(f"the first {excess:,} {noun}, which are in the bundle")
    return items[excess:]


# ---- nodes and faults ----


def _leaders(bundle: Bundle) -> list[Leadership]:
    voters = [node.name for node in bundle.nodes if node.name in bundle.logs and not node.is_helper]
    periods = logged_leaderships(bundle.nodes, {name: bundle.logs[name].lines for name in voters})
    # A log dates an election exactly, so `leader=` counts only for the groups whose logs name no leader.
    logged = {node.group for node in bundle.nodes for period in periods if period.node == node.name}
    for node in bundle.nodes:
        if node.group not in logged:
            periods += observed_leaderships(node)
    return sorted(periods, key=lambda period: period.since_ns)


def _leader_row(leader: Leadership, timeline: Timeline) -> Row:
    return [timeline.ms(leader.since_ns), timeline.ms(leader.until_ns), leader.node, leader.term]


def _span_row(span: Span, timeline: Timeline) -> Row:
    return [timeline.ms(span.since_ns), timeline.ms(span.until_ns), span.what]


def _fault_row(span: Span, timeline: Timeline) -> Row:
    requested_ms = timeline.ms(span.asked_ns)
    facts = msgspec.to_builtins(span.facts)
    return [*_span_row(span, timeline), describe_fault(span), requested_ms, span.cut, span.edges, facts]


def _event_rows(events: Iterable[Event], timeline: Timeline) -> list[Row]:
    return [[timeline.ms(event.time_ns), event.text] for event in events]


def _node(node: NodeRecord, timeline: Timeline) -> Document:
    states = [_span_row(state, timeline) for state in node.states]
    document: Document = {"name": node.name, "address": node.address, "isNode": True, "states": states}
    if node.group:
        document["group"] = node.group
    if any(state.name or state.is_wiped for state in node.states):  # A name says what has triggered it.
        document["stateDescriptions"] = [
            state.label + (", and wiped" if state.is_wiped else "") for state in node.states
        ]
    return document


def _other_endpoints(bundle: Bundle) -> list[Document]:
    """Return the endpoints other than nodes that a fault affected, such as agents."""
    affected = dict.fromkeys(name for span in bundle.faults for edge in span.edges for name in edge)
    for message in bundle.record.link_messages:
        affected |= dict.fromkeys((message.source, message.target))
    excluded = {node.name for node in bundle.nodes}
    # In namespace mode, isolating a node also cuts it off from the host of the test process. That host gets a
    # row only if a fault names it explicitly.
    test_host = "pytest" if "test" in excluded else "test"
    if not any(test_host in span.facts.endpoints for span in bundle.faults):
        excluded.add(test_host)
    return [
        {"name": name, "address": "", "isNode": False, "states": []}
        for name in affected
        if name not in excluded
    ]


def _message_row(message: SeenMessage, timeline: Timeline) -> Row:
    return [
        timeline.ms(message.sent_ns),
        timeline.ms(message.arrived_ns),
        message.source,
        message.target,
        message.what[:MAX_MESSAGE_LENGTH],
        message.problem,
        int(message.is_answer),
    ]


def _request_row(request: RequestRecord, timeline: Timeline) -> Row:
    times = timeline.ms(request.since_ns), timeline.ms(request.until_ns)
    texts = (request.location, request.source, request.request or "", request.response or "")
    truncated = [text[:MAX_TEXT_LENGTH] for text in texts]
    return [*times, request.node, *truncated, int(request.has_failed), request.count]


def _load_charts(loads: Sequence[Load], timeline: Timeline) -> list[Document]:
    """Return a chart for each load. Each point covers 0.1 s: time, successes, failures, and latencies."""
    charts = []
    for number, load in enumerate(loads, start=1):
        points = [
            [timeline.ms(load_time_ns(load, offset_s)), *values]
            for offset_s, *values in load.get("over_time", [])
        ]
        charts.append({"name": f"load {number}" if len(loads) > 1 else "load", "points": points})
    return charts


# ---- logs ----


def _log_rows(bundle: Bundle, timeline: Timeline, omitted: list[str]) -> list[Row]:
    """Merge the last lines of all logs by time. Lines about messages are skipped, since arrows show them."""
    lines = [
        (name, line)
        for name, log in bundle.logs.items()
        for line in log.lines
        if not line.fields.get("event", "").startswith("call_")
    ]
    lines.sort(key=lambda entry: entry[1].time_ns)
    newest_first = reversed(lines[-MAX_LOG_LINES:])
    running_sizes = accumulate(min(len(line.text), MAX_TEXT_LENGTH) for _, line in newest_first)
    limit = sum(size <= MAX_LOG_CHARACTERS for size in running_sizes)

    entries: list[tuple[Row, list[str]]] = []
    continuations: dict[str, list[str]] = {}  # The extra lines of the latest entry of each log.
    for name, line in _keep_last(lines, limit, "log lines", omitted):
        if line.is_continuation and name in continuations:
            continuations[name].append(line.text[:MAX_TEXT_LENGTH])
            continue
        time_ms = timeline.ms(line.time_ns) if line.time_ns else 0
        continuations[name] = []
        entries.append(([time_ms, name, line.level, _log_text(line, bundle.nodes)], continuations[name]))
    return [[*row, extra_lines] if extra_lines else row for row, extra_lines in entries]


def _log_text(line: LoggedLine, nodes: Sequence[NodeRecord]) -> str:
    """Return the text of a line. If it is structured, drop the fields that have their own columns."""
    text = line.text[:MAX_TEXT_LENGTH]
    if "event" not in line.fields:
        return text
    return headline.replace_addresses(text, nodes).partition("event=")[2]


# ---- operations and findings ----


def _check_histories(
    histories: Mapping[Path, History], model: str | None, budget_real_s: float
) -> tuple[list[ReportFinding], list[str]]:
    """Return the findings of all histories, and a sentence for each that could not be checked completely."""
    findings, unchecked = [], []
    for path, history in histories.items():
        try:
            result = find_anomalies(history, model or model_from_file_name(path), budget_real_s)
        except BadOperation as error:
            if model:
                raise
            unchecked.append(str(error))  # The model was only a guess, so the history is still shown.
            continue
        findings += [_finding_in_machine_time(finding, history.pace) for finding in result.findings]
        if result.incomplete:
            unchecked.append(result.incomplete)
    return findings, unchecked


def _finding_in_machine_time(finding: ReportFinding, pace: Pace) -> ReportFinding:
    return replace(
        finding,
        culprit=in_machine_time(finding.culprit, pace),
        operations=tuple(in_machine_time(operation, pace) for operation in finding.operations),
        order=tuple(replace(step, operation=in_machine_time(step.operation, pace)) for step in finding.order),
        lost=in_machine_time(finding.lost, pace) if finding.lost else None,
        steps=[step._replace(time_ns=pace.real(step.time_ns)) for step in finding.steps],
    )


def _client_section(
    operations: Sequence[Operation], findings: Sequence[ReportFinding], timeline: Timeline, omitted: list[str]
) -> Document:
    shown = _keep_last(operations, MAX_OPERATIONS, "operations", omitted)
    lanes = assign_lanes(shown)
    lane_of = {process: index for index, lane in enumerate(lanes) for process in lane}
    clients = [first_client(lane) for lane in lanes]
    row_of = {_identity(operation): index for index, operation in enumerate(shown)} if findings else {}
    if len(findings) > MAX_FINDINGS:
        omitted.append(f"{len(findings) - MAX_FINDINGS:,} findings, which `cutheal check` lists")
    return {
        "lanes": ["final reads" if client is None else f"client {client}" for client in clients],
        "laneClients": clients,
        "operations": [
            _operation_row(operation, lane_of[operation.process], timeline) for operation in shown
        ],
        "findings": [_finding(finding, row_of, timeline) for finding in findings[:MAX_FINDINGS]],
    }


def _finding(
    finding: ReportFinding, row_of: Mapping[tuple[str, int, int], int], timeline: Timeline
) -> Document:
    """Return a finding that refers to its operations by row. Operations that were omitted are skipped."""

    def with_rows(labeled: Iterable[tuple[Operation, str]]) -> list[Row]:
        rows = ([row_of.get(_identity(operation)), label] for operation, label in labeled)
        return [row for row in rows if row[0] is not None]

    identities = map(_identity, finding.operations)
    return {
        "kind": finding.kind,
        "title": finding.title,
        "text": finding.text,
        "brief": finding.title if finding.is_cycle else "",
        "moments": _event_rows(headline.events_of_finding(finding, timeline), timeline),
        "culprit": row_of.get(_identity(finding.culprit)),
        "gone": row_of.get(_identity(finding.lost)) if finding.lost else None,
        "marks": with_rows(headline.operation_marks(finding)),
        "operations": [row_of[identity] for identity in identities if identity in row_of],
        "order": with_rows((step.operation, format_value(step.state)) for step in finding.order),
        "key": str(finding.culprit.key) if finding.steps else None,
        "steps": [_step_row(step, timeline) for step in finding.steps],
    }


def _step_row(step: Step, timeline: Timeline) -> Row:
    shown = {node: describe_value(value) for node, value in step.shown.items()}
    return [timeline.ms(step.time_ns), step.event, shown]


def _operation_row(operation: Operation, lane: int, timeline: Timeline) -> Row:
    describe = describe_transaction if operation.f == "txn" else format_value
    key = "" if operation.key in (None, ABSENT) else format_value(operation.key)
    value = "" if operation.value in (None, ABSENT) else describe(operation.value)
    result = "" if operation.result is ABSENT or operation.returned is None else describe(operation.result)
    texts = [text[:MAX_TEXT_LENGTH] for text in (operation.process, operation.f, key, value, result)]
    times = timeline.ms(operation.invoked_ns), timeline.ms(operation.returned_ns)
    return [
        lane,
        *texts,
        str(operation.outcome),
        *times,
        operation.serving_node,
        operation.error[:MAX_TEXT_LENGTH],
    ]


def _identity(operation: Operation) -> tuple[str, int, int]:
    """Return a key that is unique to an operation, even across histories."""
    return operation.process, operation.invoked, operation.invoked_ns

"""Renders a failure as plain text: a list of faults for the terminal, and a bar chart for GitHub."""

from cutheal.harness.machine.processes.process import ProcessState
from cutheal.harness.report.document import Document
from cutheal.harness.report.fault_timeline import active_at, describe_faults, with_downtimes
from cutheal.harness.report.run_record import RunRecord, Span
from cutheal.output.excerpt import pluralize, printable

MAX_LISTED_FAULTS = 6
CHART_COLUMNS = 56
MAX_CHART_FAULTS = 16
MAX_CHART_NODES = 20

_Bar = tuple[float, float | None, str]
"""The start and end of a bar in milliseconds, and the character that fills it."""


def summary(record: RunRecord, document: Document | None = None) -> str:
    """List the last faults and the time of the failure, in seconds since the first node started.

    A line looks like "0.48 to 3.97 s: partition {s1, s2} | {s3} (blackhole)".
    """

    def seconds(time_ns: int) -> str:
        return f"{(time_ns - record.first_ns) * record.speed / 1e9:.2f}"

    def period(span: Span) -> str:
        if span.until_ns is None:
            return f"since {seconds(span.since_ns)}"
        if span.until_ns == span.since_ns:
            return seconds(span.since_ns)
        return f"{seconds(span.since_ns)} to {seconds(span.until_ns)}"

    faults = with_downtimes(record.faults, record)
    lines = []
    if len(faults) > MAX_LISTED_FAULTS:
        lines.append(f"{pluralize(len(faults) - MAX_LISTED_FAULTS, 'earlier fault')}, then")
    for span in faults[-MAX_LISTED_FAULTS:]:
        outage = document["outages"].get(str(span.since_ns)) if document else None
        lines.append(f"{period(span)} s: {span.what}" + (f"; {outage}" if outage else ""))
    failure = f"{seconds(record.failed_ns)} s: the test {'passed' if record.has_passed else 'failed'}"
    active = describe_faults(active_at(faults, record.failed_ns))
    lines.append(f"{failure}; {active}" if active else failure)
    if record.speed > 1:
        lines.append(f"times are on the nodes' clock, which runs at {record.speed:g}x")
    return "\n".join(lines)


def effects(document: Document) -> str:
    """List what each fault of a test affected."""
    lines = [f"{time_ms / 1000:.2f} s: {text}" for time_ms, text in document["effects"]]
    return "\n".join([*lines, f"{document['passed'] / 1000:.2f} s: the test passed"])


def text_chart(document: Document) -> str:
    """Draw the faults and the states of the nodes up to the failure, as labeled bars."""
    end_ms = max(1.0, document["failed"] or 0.0)
    rows = ["0 s" + f"{end_ms / 1000:.2f} s".rjust(CHART_COLUMNS - len("0 s"))]
    faults = [
        (begin, end, description) for begin, end, description, *_ in document["faults"] if begin <= end_ms
    ]
    if len(faults) > MAX_CHART_FAULTS:
        rows.append(_row([], f"{pluralize(len(faults) - MAX_CHART_FAULTS, 'earlier fault')}, then", end_ms))
    for begin, end, description in faults[-MAX_CHART_FAULTS:]:
        rows.append(_row([(begin, end, "█")], description, end_ms))
    for node in document["nodes"][:MAX_CHART_NODES]:
        downtimes = [
            (begin, end, state) for begin, end, state in node["states"] if state != ProcessState.RUNNING
        ]
        bars: list[_Bar] = [(0, None, "─"), *((begin, end, "▒") for begin, end, _ in downtimes)]
        states = dict.fromkeys(state for _, _, state in downtimes)
        rows.append(_row(bars, f"{node['name']} {', '.join(states)}", end_ms))
    rows.append("✗".rjust(CHART_COLUMNS) + "  the test failed")
    return "\n".join(rows)


def _row(bars: list[_Bar], label: str, end_ms: float) -> str:
    cells = [" "] * CHART_COLUMNS
    for begin, end, fill in bars:
        first = min(CHART_COLUMNS - 1, int(begin / end_ms * CHART_COLUMNS))
        last = CHART_COLUMNS if end is None else round(end / end_ms * CHART_COLUMNS)
        last = min(CHART_COLUMNS, max(first + 1, last))  # Every bar fills at least one cell.
        cells[first:last] = fill * (last - first)
    return printable(f"{''.join(cells)}  {label}".rstrip())

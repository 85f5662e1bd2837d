"""Says for each fault whom it hit and what happened while it was active, and sums up a test that passed.

A test can pass because its fault hit a follower, or ended before the election began. These sentences show
that. Like a headline, they state only what was recorded.
"""

from collections.abc import Sequence
from itertools import pairwise
from math import inf

from cutheal.excerpt import pluralize
from cutheal.harness.checkers.operation import Operation, Outcome
from cutheal.harness.report.headline import Event, Timeline
from cutheal.harness.report.leaders import Leadership
from cutheal.harness.report.run_record import RunRecord, Span

MAX_EFFECTS = 200


def passed_headline(record: RunRecord, timeline: Timeline, operations: Sequence[Operation]) -> str:
    """Return one line, such as "passed with 2 faults; the leader never changed"."""
    faults = _own_faults(record, timeline)
    clauses = [f"passed with {pluralize(len(faults), 'fault')}" if faults else "passed without any fault"]
    if faults and timeline.leaders:
        changes = sum(leader.since_ns >= _begin_ns(faults[0]) for leader in _successors(timeline))
        times = "once" if changes == 1 else f"{changes} times"
        clauses.append(f"the leader changed {times}" if changes else "no change of leader was seen")
    if operations:
        clauses.append(_describe_operations(operations))
    return "; ".join(clauses)


def fault_effects(record: RunRecord, timeline: Timeline, operations: Sequence[Operation]) -> list[Event]:
    """Return a sentence for each of the last faults, with the time at which it began."""
    faults = _own_faults(record, timeline)[-MAX_EFFECTS:]
    successors = _successors(timeline)
    events = []
    for span in faults:
        end_ns = record.failed_ns if span.until_ns is None else span.until_ns
        next_ns = min((_begin_ns(other) for other in faults if _begin_ns(other) > end_ns), default=inf)
        elected = [leader for leader in successors if _begin_ns(span) <= leader.since_ns < next_ns]
        during = [operation for operation in operations if span.since_ns <= operation.invoked_ns <= end_ns]
        clauses = [
            _describe_fault(span, end_ns, timeline),
            _describe_leaders(span, timeline),
            _describe_election(span, end_ns, elected, timeline),
            _describe_operations(during) if operations and end_ns > span.since_ns else None,
        ]
        events.append(Event(span.since_ns, "; ".join(filter(None, clauses))))
    return events


def _own_faults(record: RunRecord, timeline: Timeline) -> list[Span]:
    """Leave out the faults that earlier tests have injected into a shared cluster, and ended."""
    return [span for span in timeline.faults if span.until_ns is None or span.until_ns >= record.began_ns]


def _begin_ns(span: Span) -> int:
    return span.asked_ns or span.since_ns


def _successors(timeline: Timeline) -> list[Leadership]:
    """Return the leaderships that follow that of another node in the same group."""
    by_group: dict[str | None, list[Leadership]] = {}
    for leader in timeline.leaders:
        by_group.setdefault(timeline.groups.get(leader.node), []).append(leader)
    pairs = (pair for leaders in by_group.values() for pair in pairwise(leaders))
    return sorted((new for old, new in pairs if new.node != old.node), key=lambda leader: leader.since_ns)


def _seconds(duration_ns: int, timeline: Timeline) -> str:
    return f"{duration_ns * timeline.speed / 1e9:.2f} s"


def _describe_fault(span: Span, end_ns: int, timeline: Timeline) -> str:
    text = span.what
    if span.edges and span.what == span.label and not span.facts.link:
        text += ": its traffic was not counted"
    if span.until_ns is None:
        return f"{text}; never ended"
    if end_ns == span.since_ns:
        return text
    return f"{text}; lasted {_seconds(end_ns - span.since_ns, timeline)}"


def _describe_leaders(span: Span, timeline: Timeline) -> str | None:
    """Say who led when a fault began. A kill ends a leadership at that very time."""
    if not timeline.leaders:
        return None
    at_ns = _begin_ns(span)
    leaders = [
        leader for leader in timeline.leaders if leader.since_ns <= at_ns <= (leader.until_ns or at_ns)
    ]
    names = list(dict.fromkeys(leader.node for leader in leaders))
    if not names:
        return "no leader was known before it"
    return f"the {'leader was' if len(names) == 1 else 'leaders were'} {' and '.join(names)}"


def _describe_election(
    span: Span, end_ns: int, elected: Sequence[Leadership], timeline: Timeline
) -> str | None:
    if not timeline.leaders:
        return None
    if not elected:
        return "no new leader followed"
    leader = elected[0]
    verb = "became leader" if leader.is_logged else "was found to lead"
    if leader.since_ns > end_ns:
        return f"{leader.node} {verb} {_seconds(leader.since_ns - end_ns, timeline)} after its end"
    return f"{leader.node} {verb} after {_seconds(max(0, leader.since_ns - span.since_ns), timeline)}"


def _describe_operations(operations: Sequence[Operation]) -> str:
    if not operations:
        return "no operation began"
    succeeded = sum(operation.outcome is Outcome.OK for operation in operations)
    return f"{succeeded:,} of {len(operations):,} operations succeeded"

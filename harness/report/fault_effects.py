"""Says for each fault whom it hit and what happened while it was active, and sums up a test that passed.

A test can pass because its fault hit a follower, or ended before the election began. These sentences show
that. Like a headline, they state only what was recorded.
"""

from collections.abc import Callable, Iterator, Sequence
from math import inf

from cutheal.harness.checkers.operation import Operation, Outcome
from cutheal.harness.machine.processes.process import ProcessState
from cutheal.harness.report.headline import Event, Timeline
from cutheal.harness.report.leaders import Leadership
from cutheal.harness.report.run_record import FailoverRecord, RunRecord, Span
from cutheal.output.excerpt import pluralize

MAX_EFFECTS = 200


def passed_headline(record: RunRecord, timeline: Timeline, operations: Sequence[Operation]) -> str:
    """Return one line, such as "passed with 2 faults; the leader never changed"."""
    faults = [span for span in timeline.faults if not span.is_inherited]
    clauses = [f"passed with {pluralize(len(faults), 'fault')}" if faults else "passed without any fault"]
    if faults and timeline.leaders:
        changes = sum(leader.since_ns >= _begin_ns(faults[0]) for leader in _successors(timeline))
        changes = max(changes, len(record.failovers))  # The logs need not show the election of each key.
        times = "once" if changes == 1 else f"{changes} times"
        clauses.append(f"the leader changed {times}" if changes else "no change of leader was seen")
    clauses += dict.fromkeys(
        failover.doubt.partition(":")[0] for failover in record.failovers if failover.doubt
    )
    if operations:
        clauses.append(_describe_operations(operations))
    return "; ".join(clauses)


def fault_effects(
    record: RunRecord,
    timeline: Timeline,
    operations: Sequence[Operation],
    describe_outage: Callable[[Span], str | None] = lambda _: None,
) -> list[Event]:
    """Return a sentence for each of the last faults, with the time at which it began."""
    faults = timeline.faults[-MAX_EFFECTS:]
    successors = [leader for leader in _successors(timeline) if leader.since_ns >= record.began_ns]
    events = []
    for span in faults:
        if span.facts.state == ProcessState.REMOVED:
            events.append(Event(span.since_ns, _describe_removal(span, timeline)))
            continue
        end_ns = record.failed_ns if span.until_ns is None else span.until_ns
        next_ns = min((_begin_ns(other) for other in faults if _begin_ns(other) > end_ns), default=inf)
        elected = [leader for leader in successors if _begin_ns(span) <= leader.since_ns < next_ns]
        during = [operation for operation in operations if span.since_ns <= operation.invoked_ns <= end_ns]
        clauses: list[str | None] = [_describe_fault(span, end_ns, timeline)]
        failover = next((failover for failover in record.failovers if _is_fault_of(failover, span)), None)
        if failover and failover.new not in [leader.node for leader in elected[:1]]:
            duration = _seconds(failover.until_ns - span.since_ns, timeline)
            clauses.append(f"{failover.new} had taken over after {duration}")
        elif not span.is_inherited:
            clauses += [
                _describe_leaders(span, timeline),
                _describe_election(span, end_ns, elected, timeline),
            ]
        if operations and end_ns > span.since_ns:
            clauses.append(_describe_operations(during))
        clauses += [describe_outage(span), failover.doubt if failover else None]
        events.append(Event(span.since_ns, "; ".join(filter(None, clauses))))
    return events


def _is_fault_of(failover: FailoverRecord, span: Span) -> bool:
    return failover.since_ns <= span.since_ns <= failover.until_ns and span.facts.nodes == (failover.old,)


def _begin_ns(span: Span) -> int:
    return span.asked_ns or span.since_ns


def _successors(timeline: Timeline) -> list[Leadership]:
    """Return the leaderships that follow that of another node in the same group."""
    by_group: dict[str | None, list[Leadership]] = {}
    for leader in timeline.leaders:
        by_group.setdefault(timeline.groups.get(leader.node), []).append(leader)
    first_fault_ns = min((_begin_ns(span) for span in timeline.faults if not span.is_inherited), default=0)
    successors = (
        new for leaders in by_group.values() for new in _successors_in_group(leaders, first_fault_ns)
    )
    return sorted(successors, key=lambda leader: leader.since_ns)


def _successors_in_group(leaders: Sequence[Leadership], first_fault_ns: int) -> Iterator[Leadership]:
    """A sharded system has several leaders at once. One that returns to its place is no successor."""
    places = max(1, len(_leading_at(leaders, first_fault_ns)))
    incumbents: dict[str, Leadership] = {}
    for leader in leaders:
        if leader.node not in incumbents and len(incumbents) == places:
            del incumbents[min(incumbents.values(), key=lambda old: old.until_ns or inf).node]
            yield leader
        incumbents[leader.node] = leader


def _leading_at(leaders: Sequence[Leadership], at_ns: int) -> list[str]:
    leading = (leader for leader in leaders if leader.since_ns <= at_ns <= (leader.until_ns or at_ns))
    return list(dict.fromkeys(leader.node for leader in leading))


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


def _describe_removal(span: Span, timeline: Timeline) -> str:
    """Say when a node had last led. A leader hands over before its removal, so no election follows that."""
    if not timeline.leaders:
        return span.what
    ends_ns = [leader.until_ns or inf for leader in timeline.leaders if leader.node in span.facts.nodes]
    if not ends_ns:
        return f"{span.what}; it had not been seen to lead"
    earlier = _seconds(round(max(0, span.since_ns - max(ends_ns))), timeline)
    return f"{span.what}; it had led until {earlier} before"


def _describe_leaders(span: Span, timeline: Timeline) -> str | None:
    """Say who led when a fault began. A kill ends a leadership at that very time."""
    if not timeline.leaders:
        return None
    names = _leading_at(timeline.leaders, _begin_ns(span))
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

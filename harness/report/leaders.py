"""Finds out from the nodes' logs when each of them was the leader.

Only a node's statements about itself count. During a partition two nodes may both believe that they lead,
and the report must show exactly that.
"""

from collections.abc import Collection, Iterable, Sequence
from typing import NamedTuple

from cutheal.harness.machine.logs import leader_lines
from cutheal.harness.machine.processes.process import ProcessState
from cutheal.harness.report.node_logs import LoggedLine
from cutheal.harness.report.run_record import NodeRecord, Span

_ALIVE = (ProcessState.RUNNING, ProcessState.PAUSED)


class Leadership(NamedTuple):
    """A period in which a node claimed to be the leader. `term` is empty if its log names none."""

    node: str
    since_ns: int
    until_ns: int | None
    term: str = ""
    is_logged: bool = True
    """If False, it comes from a call of `leader=`, and may have begun any time before that."""


def leaderships(
    node: str, lines: Iterable[LoggedLine], states: Sequence[Span], peers: Collection[str] = ()
) -> list[Leadership]:
    """Return the periods in which a node claimed to be the leader. Its exit ends such a period."""
    changes = [(state.since_ns, False, "") for state in states if state.what not in _ALIVE]
    logged = []
    for line in lines:
        is_leader = None if line.is_continuation else claims_leadership(line, peers)
        if is_leader is not None:
            logged.append((line.time_ns, is_leader, term_of(line)))

    periods: list[Leadership] = []
    current: Leadership | None = None
    for time_ns, is_leader, term in sorted([*logged, *changes], key=lambda change: change[0]):
        if current and not (is_leader and term == current.term):
            periods.append(current._replace(until_ns=time_ns))
            current = None
        if is_leader and current is None:
            current = Leadership(node, time_ns, None, term)
    return [*periods, current] if current else periods


def observed_leaderships(node: NodeRecord) -> list[Leadership]:
    """Return the periods in which `leader=` showed that a node leads. Its exit ends such a period."""
    exits_ns = [state.since_ns for state in node.states if state.what not in _ALIVE]
    periods = []
    for since_ns, until_ns in node.seen_leading:
        ends_ns = [end_ns for end_ns in (until_ns, *exits_ns) if end_ns is not None and end_ns > since_ns]
        periods.append(Leadership(node.name, since_ns, min(ends_ns, default=None), is_logged=False))
    return periods


def claims_leadership(line: LoggedLine, peers: Collection[str] = ()) -> bool | None:
    """Return whether a node is the leader from this line of its log on, or None if the line does not say."""
    if line.fields:
        return line.fields.get("state") == "leader" if line.fields.get("event") == "raft_leader" else None
    return leader_lines.claims_leadership(line.text, peers)


def term_of(line: LoggedLine) -> str:
    """Return the term that a line names, as it appears in JSON: empty if there is none."""
    term = leader_lines.term_of(line.text)
    return "" if term is None else str(term)

"""Finds out from the nodes' logs when each of them was the leader.

Only a node's statements about itself count. During a partition two nodes may both believe that they lead,
and the report must show exactly that.

A line whose subject has the name or the address of another node is not such a statement. Neither is a line
about an ID, such as `node 2 became leader`, if several nodes log that ID.
"""

import re
from collections.abc import Collection, Iterable, Mapping, Sequence
from typing import NamedTuple

from cutheal.harness.machine.logs import leader_lines
from cutheal.harness.machine.logs.leader_lines import RoleStatement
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


def logged_leaderships(
    nodes: Sequence[NodeRecord], logs: Mapping[str, Iterable[LoggedLine]]
) -> list[Leadership]:
    """Return the periods in which the nodes that have a log claimed to be the leader."""
    statements: dict[str, list[tuple[LoggedLine, RoleStatement]]] = {}
    for node in filter(lambda node: node.name in logs, nodes):
        # The nodes of another cluster of the test may have the same names.
        peers = {alias for other in nodes if other is not node for alias in _aliases(other)} - _names(node)
        statements[node.name] = _statements(logs[node.name], peers, _aliases(node))
    periods = []
    for node in filter(lambda node: node.name in logs, nodes):
        others = (found for name, found in statements.items() if name != node.name)
        foreign_ids = {statement.node_id for found in others for _, statement in found} - {None}
        own = [(line, stated) for line, stated in statements[node.name] if stated.node_id not in foreign_ids]
        periods += _periods(node.name, own, node.states)
    return periods


def _periods(
    node: str, statements: Iterable[tuple[LoggedLine, RoleStatement]], states: Sequence[Span]
) -> list[Leadership]:
    """Return the periods in which a node claimed to be the leader. Its exit ends such a period."""
    changes = [(state.since_ns, False, "") for state in states if state.what not in _ALIVE]
    logged = [(line.time_ns, statement.is_leader, term_of(line)) for line, statement in statements]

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


def role_statement(line: LoggedLine, peers: Collection[str], own: Collection[str]) -> RoleStatement | None:
    """Return the role that a node states in a line of its log, given the aliases of its peers and its own."""
    if line.is_continuation:
        return None
    if not line.fields:
        return leader_lines.role_statement(line.text, peers, own)
    is_role = line.fields.get("event") == "raft_leader"
    return RoleStatement(line.fields.get("state") == "leader") if is_role else None


def _statements(
    lines: Iterable[LoggedLine], peers: Collection[str], own: Collection[str]
) -> list[tuple[LoggedLine, RoleStatement]]:
    return [(line, statement) for line in lines if (statement := role_statement(line, peers, own))]


def _names(node: NodeRecord) -> set[str]:
    """Logs lack the prefix that tells the clusters of one test apart."""
    return {node.name, re.sub(r"^\d+-", "", node.name)}


def _aliases(node: NodeRecord) -> set[str]:
    return _names(node) | leader_lines.aliases_of(node.name, node.address)


def term_of(line: LoggedLine) -> str:
    """Return the term that a line names, as it appears in JSON: empty if there is none."""
    term = leader_lines.term_of(line.text)
    return "" if term is None else str(term)

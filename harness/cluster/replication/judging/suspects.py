"""Names the nodes that a failure points to, and quotes the most telling lines of their logs."""

from collections.abc import Iterator, Sequence
from typing import NamedTuple

from cutheal.harness.checkers.eventual.stuck_nodes import stuck_nodes
from cutheal.harness.checkers.history import History
from cutheal.harness.cluster.logged_warnings import new_warnings
from cutheal.harness.cluster.nodes.node import Node
from cutheal.harness.cluster.replication.judging.check import Check
from cutheal.harness.cluster.replication.store.leadership import Leadership
from cutheal.harness.machine.logs.logs import Mark
from cutheal.harness.machine.logs.notable_lines import Weight, notable_lines
from cutheal.harness.machine.logs.repeated_lines import RepeatedLine, repeated_lines
from cutheal.output.excerpt import UNWRAPPED_CHARS_MAX, excerpt, join_words, pluralize

LINES_QUOTED = 4
"""So many lines of each log are quoted."""


class Suspects(NamedTuple):
    """The nodes whose logs a failure quotes.

    Args:
        names: The nodes that are stuck, or whose requests fail.
        preamble: The sentence with which the failure begins, if they are stuck.
    """

    names: Sequence[str]
    preamble: str = ""


NO_SUSPECTS = Suspects(())


def stuck(names: Sequence[str], symptom: str) -> Suspects:
    """Return nodes that are stuck. `symptom` completes "s1 has ..."."""
    return Suspects(names, f"{join_words(names)} {'has' if len(names) == 1 else 'have'} {symptom}. ")


def find_stuck(check: Check, history: History) -> Suspects:
    """Return the nodes that have stopped replicating, as their reads or their own contents show."""
    if not (check.agreed.at and history.faults):  # Replication that has never worked is not stuck.
        return NO_SUSPECTS
    agreed_ns = history.pace.on_nodes(round(check.agreed.at * 1e9))
    since_ns = max([agreed_ns, *(fault.until_ns or 0 for fault in history.faults)])
    names = stuck_nodes(history, since_ns) or check.contents.nodes_left_behind()
    event = "the nodes last agreed" if since_ns == agreed_ns else "the fault ended"
    return stuck(names, f"shown no change from another node since {event}") if names else NO_SUSPECTS


def quote_logs(check: Check, suspects: Suspects) -> list[str]:
    """Return the most telling lines of the suspects and of the leader, and any node's new warnings."""
    others = [node for node in check.store.nodes if node.name not in suspects.names]
    lines = list(_quote_suspects(check, suspects, others)) if suspects.names else []
    return lines + [f"  {line}" for line in new_warnings(others, check.timing.began, quoted="\n".join(lines))]


def _quote_suspects(check: Check, suspects: Suspects, others: Sequence[Node]) -> Iterator[str]:
    try:
        leader = Leadership(check.store, check.client.replicas).leader(others)
    except Exception:  # noqa: BLE001 - a broken store may break `leader=` too, which must not hide the failure
        leader = None
    for node in filter(None, [*map(check.store.parts.deployment.node, suspects.names), leader]):
        role = "The leader " if node is leader else ""
        lines = _telling_lines(check, node)
        yield f"  {role}{node.name} has logged{':' if lines else ' nothing meanwhile.'}"
        for line in lines:
            yield f"    {pluralize(line.times, 'time')}: {excerpt(line.text, 2 * UNWRAPPED_CHARS_MAX)}"


def _telling_lines(check: Check, node: Node) -> list[RepeatedLine]:
    """Return the trouble that a node still logs, and what it has never logged before the first fault.

    Lines that seem harmless are quoted only if there is no new warning.
    """
    ends = (fault.ended for fault in check.store.parts.faults.injected if fault.ended)
    since_ns = round(max([check.agreed.at, *ends]) * 1e9)
    since = Mark(max(node.log.size_at(since_ns), node.state.log_start.offset_bytes))
    recent = repeated_lines(node.log, since, LINES_QUOTED)
    first_fault = node.state.first_fault_mark(check.timing.began)
    new = notable_lines(node.log, first_fault) if first_fault else []
    ongoing = [line for line in recent if line.trouble_words]
    warnings = [line for line, weight in new if weight >= Weight.TROUBLE]
    unusual = [line for line, weight in new if weight is Weight.ORDINARY]
    harmless = [] if new and new[0].weight is Weight.WARNING else [*unusual, *recent]
    by_shape: dict[str, RepeatedLine] = {}
    for line in (*ongoing[:1], *warnings, *harmless[:1], *ongoing, *harmless):
        by_shape.setdefault(line.shape, line)
    return list(by_shape.values())[:LINES_QUOTED]

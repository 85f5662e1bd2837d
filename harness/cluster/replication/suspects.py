"""Names the nodes that a failure points to, and quotes what they and their leader keep logging."""

from collections.abc import Iterator, Sequence
from typing import NamedTuple

from cutheal.excerpt import UNWRAPPED_CHARS_MAX, excerpt, join_words, pluralize
from cutheal.harness.checkers.eventual.stuck_nodes import stuck_nodes
from cutheal.harness.checkers.history import History
from cutheal.harness.cluster.replication.leadership import Leadership
from cutheal.harness.cluster.replication.store import CheckedStore
from cutheal.harness.machine.logs.logs import Mark
from cutheal.harness.machine.logs.repeated_lines import repeated_lines

LINES_QUOTED = 3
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


def find_stuck(store: CheckedStore, history: History) -> Suspects:
    """Return the nodes that have stopped replicating, as their reads or their own contents show."""
    if not (store.agreed_at and history.faults):  # Replication that has never worked is not stuck.
        return NO_SUSPECTS
    agreed_ns = history.pace.on_nodes(round(store.agreed_at * 1e9))
    since_ns = max([agreed_ns, *(fault.until_ns or 0 for fault in history.faults)])
    names = stuck_nodes(history, since_ns) or store.contents.unchanged_nodes()
    if not names:
        return NO_SUSPECTS
    subject = f"{join_words(names)} {'has' if len(names) == 1 else 'have'}"
    event = "the nodes last agreed" if since_ns == agreed_ns else "the fault ended"
    return Suspects(names, f"{subject} shown no change from another node since {event}. ")


def quote_logs(store: CheckedStore, suspects: Suspects) -> Iterator[str]:
    """Yield the most repeated recent lines of the suspects' logs, and of the leader's."""
    if not suspects.names:
        return
    try:
        leader = Leadership(store).leader([node for node in store.nodes if node.name not in suspects.names])
    except Exception:  # noqa: BLE001 - a broken store may break `leader=` too, which must not hide the failure
        leader = None
    ends = (fault.ended for fault in store.parts.faults.injected if fault.ended)
    since_ns = round(max([store.agreed_at, *ends]) * 1e9)
    for node in filter(None, [*map(store.parts.deployment.node, suspects.names), leader]):
        since = Mark(max(node.log.size_at(since_ns), node.state.log_start.offset_bytes))
        role = "The leader " if node is leader else ""
        lines = repeated_lines(node.log, since, LINES_QUOTED)
        yield f"  {role}{node.name} has logged{':' if lines else ' nothing meanwhile.'}"
        for line in lines:
            yield f"    {pluralize(line.times, 'time')}: {excerpt(line.text, 2 * UNWRAPPED_CHARS_MAX)}"

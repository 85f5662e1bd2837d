"""Quotes the warnings that the nodes have logged since a fault, and never before it."""

from collections.abc import Iterable

from cutheal.harness.cluster.nodes.node import Node
from cutheal.harness.machine.logs.notable_lines import NotableLine, Weight, notable_lines
from cutheal.harness.machine.logs.repeated_lines import shape_of
from cutheal.harness.machine.logs.watched_logs import QUOTE_CHARS_MAX
from cutheal.output.excerpt import excerpt, join_words, pluralize

WARNINGS_MAX = 3


def new_warnings(nodes: Iterable[Node], since: float = 0.0, *, quoted: str = "") -> list[str]:
    """Return a heading and the most notable warnings, or nothing if there are none.

    Args:
        nodes: The nodes whose logs are read. nodecore's are not, because a failure shows its whole state.
        since: Only a fault after this CLOCK_MONOTONIC time counts.
        quoted: The message so far. What it has is not repeated.
    """
    by_shape: dict[str, tuple[NotableLine, list[str]]] = {}
    for node in nodes:
        mark = node.state.first_fault_mark(since)
        if mark is None or not (node.state.spec.is_users or node.state.part):
            continue
        for notable in notable_lines(node.log, mark):
            if notable.weight >= Weight.TROUBLE:
                _, names = by_shape.setdefault(notable.line.shape, (notable, []))
                names.append(node.name)
    known = shape_of(" ".join(quoted.split()))
    unquoted = [found for shape, found in by_shape.items() if " ".join(shape.split()) not in known]
    ranked = sorted(unquoted, key=lambda found: (-found[0].weight, found[0].line.times))
    lines = [
        f"  {join_words(names)}, {pluralize(line.times, 'time')}: {excerpt(line.text, QUOTE_CHARS_MAX)}"
        for (line, _), names in ranked[:WARNINGS_MAX]
    ]
    return ["New warnings in the logs since the first fault:", *lines] if lines else []

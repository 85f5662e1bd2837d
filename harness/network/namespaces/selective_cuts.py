"""Cuts between nodes that apply only to the requests which `matching=`, `after=` and `times=` select."""

from collections.abc import Sequence
from itertools import count

from cutheal.harness.faults.active import ActiveCut
from cutheal.harness.faults.cut import Cut
from cutheal.harness.faults.selector import Selector
from cutheal.harness.faults.topology import Edge
from cutheal.harness.network.forwarding.preview import is_tls, preview
from cutheal.harness.network.namespaces.switch.watches import Watch, WatchCounts
from cutheal.output.excerpt import pluralize

_watch_ids = count(1)


def new_watch_id() -> int:
    """Return an ID that no other watch has."""
    return next(_watch_ids)


def make_watch(
    edges: Sequence[Edge], selector: Selector, port: int | None, *, cut: Cut | None = None
) -> Watch:
    """Return a watch with a new ID: for a cut or, without one, for a trigger."""
    pattern = selector.pattern
    return Watch(
        id=new_watch_id(),
        edges=tuple(edges),
        port=port,
        pattern=None if pattern is None else pattern.pattern,
        flags=0 if pattern is None else int(pattern.flags),
        after=selector.after,
        times=selector.times,
        kind=None if cut is None else cut.kind,
        amounts=() if cut is None else cut.amounts,
    )


def record_counts(fault: ActiveCut, counts: WatchCounts) -> None:
    """Copy what a cut has done so far to the object that the test holds."""
    fault.hits = counts.hits
    fault.had_no_effect = not counts.affected  # A request may be hit and have no reply to lose.
    fault.impact = f"affected {pluralize(counts.hits, 'request')}"


def describe_traffic(counts: WatchCounts, noun: str) -> str:
    """Describe the traffic that a watch has examined without a hit, for an error message."""
    if not counts.examined:
        return f"no {noun} passed"
    summary = f"{pluralize(counts.examined, noun)} passed"
    if counts.matches:
        summary = f"the matches ({counts.matches:,}) did not exceed after=, and {summary}"
    elif any(map(is_tls, counts.samples)):
        summary = f"TLS hides the content, so use after= instead of matching=. {summary}"
    lines = [f"{summary}:"]
    lines += [f"  {sample.source} -> {sample.target}: {preview(sample)}" for sample in counts.samples]
    if unlisted := counts.examined - len(counts.samples):
        lines.append(f"  and {unlisted:,} more")
    return "\n".join(lines)

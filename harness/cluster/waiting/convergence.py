"""Decides whether the nodes of a cluster have converged, and describes how they differ if they have not."""

from collections.abc import Iterator, Mapping

from msgspec import Struct, field

from cutheal.excerpt import excerpt_of_lines, pluralize
from cutheal.harness.programs.protocol import View

NodeViews = Mapping[str, View | str]
"""For each node's name, its view, or the reason why it has none. The node's `Program` defines the view."""


class _DataDifference(str):
    """A disagreement about the value of a key, as opposed to one about health or readiness."""

    __slots__ = ()


def disagreements(views: NodeViews, members: Mapping[str, str]) -> list[str]:
    """Return one line for everything that keeps the nodes from having converged.

    The nodes have converged when each of them responds, is ready, considers all members healthy (if its view
    says), and has no changes left to send, and when their digests are equal.

    Args:
        views: The view of every node that should be running.
        members: The advertised address of each of those nodes, by name.
    """
    lines = [f"{name}: {reason}" for name, reason in views.items() if isinstance(reason, str)]
    available = {name: view for name, view in views.items() if isinstance(view, View)}
    lines += [f"{name}: not ready" for name, view in available.items() if not view.ready]
    lines += _unhealthy_members(available, members)
    lines += [
        f"{name}: {pluralize(view.pending, 'change')} still to be sent"
        for name, view in available.items()
        if view.pending
    ]
    # The nodes may form several independent clusters, and only those of the same one must agree.
    for cluster in dict.fromkeys(view.cluster for view in available.values()):
        peers = {name: view for name, view in available.items() if view.cluster == cluster}
        if len({view.digest for view in peers.values()}) > 1:
            lines += _differing_keys(peers) or ["digests differ though all keys look the same"]
    return lines


def _unhealthy_members(views: Mapping[str, View], members: Mapping[str, str]) -> Iterator[str]:
    for name, view in views.items():
        if view.sees is None:
            continue
        peers = [other for other in members if other not in views or views[other].cluster == view.cluster]
        if unhealthy := [peer for peer in peers if members[peer] not in view.sees]:
            yield f"{name} considers {', '.join(unhealthy)} unhealthy"


def _differing_keys(views: Mapping[str, View]) -> list[str]:
    lines: list[str] = []
    for key in sorted({key for view in views.values() for key in view.data}):
        values = {name: _describe_entries(view, key) for name, view in views.items()}
        if len(set(values.values())) > 1:
            per_node = "; ".join(f"{name} has {value}" for name, value in values.items())
            lines.append(_DataDifference(f"{key}: {per_node}"))
    return lines


def _describe_entries(view: View, key: str) -> str:
    if key not in view.data:
        return "no such key"
    return ", ".join(view.data[key]) or "an empty list"


class DisagreementAges(Struct):
    """Tracks when each disagreement first appeared, so that a timeout can report how long it lasted."""

    first_seen: dict[str, float] = field(default_factory=dict)

    def update(self, lines: list[str], now_s: float) -> list[str]:
        """Replace the tracked disagreements with the current ones, and return those."""
        self.first_seen = {line: self.first_seen.get(line, now_s) for line in lines}
        return lines

    def most_relevant(self) -> str | None:
        """Return the oldest disagreement about data, or else the oldest of any kind."""
        oldest_first = sorted(self.first_seen, key=self.first_seen.__getitem__)
        about_data = [line for line in oldest_first if isinstance(line, _DataDifference)]
        return next(map(str, about_data or oldest_first), None)

    def describe(self, now_s: float) -> str:
        """Return one line per disagreement with its age, the oldest first."""
        oldest_first = sorted(self.first_seen.items(), key=lambda entry: entry[1])
        aged = (f"{line} (for {now_s - since_s:.1f} scaled seconds)" for line, since_s in oldest_first)
        return "\n".join(f"  {line}" for line in excerpt_of_lines(aged))

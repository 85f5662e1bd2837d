"""Decides whether the nodes of a cluster have converged, and describes how they differ if they have not."""

from collections import Counter, defaultdict
from collections.abc import Callable, Hashable, Iterator, Mapping, Sequence
from functools import reduce
from operator import and_

from msgspec import Struct, field

from cutheal.harness.programs.data_snapshot import is_pickled, keys_in_doubt
from cutheal.harness.programs.protocol import LogView, View, have_equal_data
from cutheal.harness.programs.values import entries_of
from cutheal.output.excerpt import excerpt_of_lines, excerpts_at_difference, pluralize

NodeViews = Mapping[str, View | str]
"""For each node's name, its view, or the reason why it has none. The node's `Program` defines the view."""

_ENTRIES_CHARS_MAX = 60
"""How much of one node's value a difference shows."""
_UNGROUPED_NODES_MAX = 2


class DataDifference(str):  # noqa: SLOT000 - a string cannot have slots of its own
    """A disagreement about the value of a key, as opposed to one about health or readiness."""

    key: str


class _Unexplained(str):  # noqa: SLOT000 - it is a marker
    """A key that may differ, while at least one such key does. `DisagreementAges.explain` replaces it."""


def _difference(key: str, description: str) -> DataDifference:
    line = DataDifference(f"{key}: {description}")
    line.key = key
    return line


def disagreements(
    views: NodeViews, members: Mapping[str, str], *, as_one_group: bool = False, explains: bool = True
) -> list[str]:
    """Return one line for everything that keeps the nodes from having converged.

    The nodes have converged when each of them responds, is ready, considers all members healthy (if its view
    says), and has no changes left to send to them, and when their data is equal. Consensus logs are left out.

    Args:
        views: The view of every node that should be running.
        members: The advertised address of each of those nodes, by name.
        as_one_group: Whether the data of nodes with different programs is compared too.
        explains: If False, the line for a value of `data=` is only its key, which is far cheaper.
    """
    of_data = data_disagreements(views, as_one_group=as_one_group, explains=explains)
    return state_disagreements(views, members) + of_data


def state_disagreements(views: NodeViews, members: Mapping[str, str]) -> list[str]:
    """Return one line for each node that does not respond, is not ready, or is not in sync."""
    lines = [f"{name}: {reason}" for name, reason in views.items() if isinstance(reason, str)]
    available = {name: view for name, view in views.items() if isinstance(view, View)}
    lines += [f"{name}: {_why_not_ready(view)}" for name, view in available.items() if not view.ready]
    lines += _unhealthy_members(available, members)
    lines += [
        f"{name}: {pluralize(pending, 'change')} still to be sent"
        for name, view in available.items()
        if (pending := _pending_for(members, view))
    ]
    return lines


def data_disagreements(views: NodeViews, *, as_one_group: bool, explains: bool = True) -> list[str]:
    """Return one line for each key whose value differs between the nodes whose data has been read."""
    # The nodes may form several independent clusters, and only those of the same one must agree.
    groups: dict[str, dict[str, View]] = defaultdict(dict)
    for name, view in views.items():
        if isinstance(view, View) and (view.ready or view.digest is not None):
            groups["" if as_one_group else view.cluster][name] = view
    return [line for peers in groups.values() for line in _differing_views(peers, explains=explains)]


def _why_not_ready(view: View) -> str:
    return next((line for line in view.lines if line.startswith("not ready")), "not ready")


def _pending_for(members: Mapping[str, str], view: View) -> int:
    if view.pending_for is None:
        return view.pending
    return sum(view.pending_for.get(address, 0) for address in members.values())


def log_differences(views: NodeViews) -> list[str]:
    """Return one line for each key that a consensus log replicates, and whose value differs at present."""
    return [
        line
        for logs in logs_by_group(views).values()
        for line in differing_keys({name: log.data for name, log in logs.items()})
    ]


def logs_by_group(views: NodeViews) -> dict[str, dict[str, LogView]]:
    """Return the consensus log of each node that has one, by the node's group and then by its name."""
    groups: dict[str, dict[str, LogView]] = defaultdict(dict)
    for name, view in views.items():
        if isinstance(view, View) and view.log:
            groups[view.cluster][name] = view.log
    return groups


def _differing_views(views: Mapping[str, View], *, explains: bool) -> list[str]:
    details = {name: view.details for name, view in views.items() if view.details is not None}
    if len(details) == len(views) and (detailed := _differences_by_key(details)):
        # If an entry is missing from a node, the details of that entry would only hide this.
        summarized = _differences_by_key({name: view.data for name, view in views.items()})
        return [summarized.get(key, line) for key, line in detailed.items()]
    first, *others = views.values()
    if all(have_equal_data(first, other) for other in others):
        return []
    values = {name: view.values for name, view in views.items() if view.values is not None}
    if len(values) < len(views) and all(view.own_digest for view in views.values()):
        values = {name: {"digest=": view.own_digest[0]} for name, view in views.items() if view.own_digest}
    if len(values) == len(views):
        lines = _differing_values(values, explains=explains)
    else:
        lines = differing_keys({name: view.data for name, view in views.items()})
    return lines or ["digests differ though all keys look the same"]


def _differing_values(
    values_by_node: Mapping[str, Mapping[Hashable, Hashable]], *, explains: bool
) -> list[str]:
    """Return one line for each key whose comparable values differ. Quotes appear where they matter."""
    first, *others = values_by_node.values()
    keys = {key for other in others for key in keys_in_doubt(first, other)}
    uses = Counter(map(str, keys))
    labels = {key: str(key) if uses[str(key)] == 1 else repr(key) for key in keys}
    if not explains and all(map(is_pickled, values_by_node.values())):
        return [_Unexplained(label) for label in labels.values()]
    lines: list[str] = []
    for key in sorted(keys, key=str):
        held = {name: values[key] for name, values in values_by_node.items() if key in values}
        distinct = set(held.values())
        if len(distinct) == 1 and len(held) == len(values_by_node):
            continue
        texts = {", ".join(entries_of(value)) for value in distinct}
        is_ambiguous = len(texts) < len(distinct) or "" in distinct
        shown = {name: (repr(value),) if is_ambiguous else entries_of(value) for name, value in held.items()}
        holders: dict[tuple[str, ...] | None, list[str]] = defaultdict(list)
        for name in values_by_node:
            holders[shown.get(name)].append(name)
        remark = ", which look the same but are not equal" if len(holders) == 1 else ""
        lines.append(_difference(labels[key], _describe_holders(holders) + remark))
    return lines


def _unhealthy_members(views: Mapping[str, View], members: Mapping[str, str]) -> Iterator[str]:
    for name, view in views.items():
        if view.sees is None:
            continue
        peers = [other for other in members if other not in views or views[other].cluster == view.cluster]
        if unhealthy := [peer for peer in peers if members[peer] not in view.sees]:
            yield f"{name} considers {', '.join(unhealthy)} unhealthy"


def differing_keys(data_by_node: Mapping[str, Mapping[str, Sequence[str]]]) -> list[str]:
    """Return one line for each key whose entries differ between the nodes."""
    return list(_differences_by_key(data_by_node).values())


def _differences_by_key(data_by_node: Mapping[str, Mapping[str, Sequence[str]]]) -> dict[str, str]:
    lines: dict[str, str] = {}
    for key in sorted({key for data in data_by_node.values() for key in data}):
        holders: dict[tuple[str, ...] | None, list[str]] = defaultdict(list)
        for name, data in data_by_node.items():
            holders[tuple(data[key]) if key in data else None].append(name)
        if len(holders) > 1:
            lines[key] = _difference(key, _describe_holders(holders))
    return lines


def _describe_holders(holders: Mapping[tuple[str, ...] | None, Sequence[str]]) -> str:
    """Say which nodes hold which value. Long values are shown without the entries that they all have."""
    values = [value for value in holders if value is not None]
    shared: Counter[str] = reduce(and_, map(Counter, values))
    own = {value: ", ".join((Counter(value) - shared).elements()) for value in values}
    texts = {value: ", ".join(value) for value in values}
    is_long = max(map(len, texts.values())) > _ENTRIES_CHARS_MAX
    omits_shared = is_long and bool(shared) and len(set(own.values())) == len(values) > 1
    shortened = excerpts_at_difference(list((own if omits_shared else texts).values()), _ENTRIES_CHARS_MAX)
    shown = dict(zip(values, shortened, strict=True))
    empty = "only the common entries" if omits_shared else "an empty list"
    clauses = []
    for value, names in holders.items():
        held = "no such key" if value is None else shown[value] or empty
        if len(names) > 1 and (is_long or len(names) > _UNGROUPED_NODES_MAX):
            clauses.append(f"{', '.join(names)} have {held}")
        else:
            clauses += [f"{name} has {held}" for name in names]
    return "; ".join(clauses) + (" (common entries omitted)" if omits_shared and all(shortened) else "")


class DisagreementAges(Struct):
    """Tracks when each disagreement first appeared, so that a timeout can report how long it lasted."""

    first_seen: dict[str, float] = field(default_factory=dict)
    is_time_scaled: bool = True

    def update(self, lines: list[str], now_s: float) -> list[str]:
        """Replace the tracked disagreements with the current ones, and return those."""
        self.first_seen = {line: self.first_seen.get(line, now_s) for line in lines}
        return lines

    def explain(self, differences: Callable[[], list[str]]) -> None:
        """Replace the bare keys with their lines. Such a line is as old as the key's disagreement."""
        keys = {line: since for line, since in self.first_seen.items() if isinstance(line, _Unexplained)}
        if not keys:
            return
        self.first_seen = {line: since for line, since in self.first_seen.items() if line not in keys}
        latest = max(keys.values())
        for line in differences():
            key = _Unexplained(line.key if isinstance(line, DataDifference) else line)
            self.first_seen.setdefault(line, keys.get(key, latest))

    def most_relevant(self) -> str | None:
        """Return the oldest disagreement about data, or else the oldest of any kind."""
        return next(map(str, self._by_relevance()), None)

    def describe(self, now_s: float) -> str:
        """Return one line per disagreement with its age, the most relevant first."""
        unit = "scaled seconds" if self.is_time_scaled else "s"
        aged = (f"{line} (for {now_s - self.first_seen[line]:.1f} {unit})" for line in self._by_relevance())
        return "\n".join(f"  {line}" for line in excerpt_of_lines(aged))

    def _by_relevance(self) -> list[str]:
        return sorted(
            self.first_seen, key=lambda line: (not isinstance(line, DataDifference), self.first_seen[line])
        )

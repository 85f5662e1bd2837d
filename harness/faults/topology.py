"""Partition shapes: pure functions from nodes, or their names, to grudges, as in Jepsen's nemesis.

A grudge lists the directed edges (source, target) on which messages are lost. Its edges are sorted and
unique, so two grudges of the same shape are equal.
"""

from collections.abc import Collection, Iterable, Sequence
from dataclasses import dataclass
from itertools import permutations
from math import ceil
from typing import Protocol

__tracebackhide__ = True  # errors point at the test's own line; --full-trace shows these frames too

Edge = tuple[str, str]


class HasName(Protocol):
    """A node, or any other endpoint of a cluster. Only its name matters here."""

    @property
    def name(self) -> str:
        """A name that is unique within the cluster."""


EndpointOrName = HasName | str


class Chooser(Protocol):
    """The methods of `random.Random` that are used here. The caller passes it in, and so owns the seed."""

    def sample(self, population: Sequence[str], k: int) -> list[str]:
        """Return k members of the population in random order."""

    def randint(self, a: int, b: int) -> int:
        """Return a random integer from a to b, both included."""


@dataclass(frozen=True, slots=True)
class Grudge:
    """The shape of a network partition: the directed edges on which messages are lost.

    Example:
        with cluster.grudge(bridge(cluster.nodes)):
            ...
    """

    edges: tuple[Edge, ...]
    """The (source, target) pairs of names, sorted."""


def groups(*sides: Collection[EndpointOrName], known: Collection[EndpointOrName] | None = None) -> Grudge:
    """Cut both directions between every two endpoints that have no group in common.

    An endpoint that is in no group keeps all of its links. One that is in two groups bridges them.

    Example:
        cluster.grudge(groups(["s1", "s2"], ["s3"]))

    Args:
        sides: Two or more groups.
        known: All endpoints that exist. If it is given, other names are rejected.

    Raises:
        ValueError: There are fewer than two groups, a group is empty, or a name is unknown.
        TypeError: A group is a single endpoint instead of a list.
    """
    named_sides = [_names("a partition", side) for side in sides]
    if len(named_sides) < 2:
        raise ValueError(f"a partition: expected two groups or more, got {len(named_sides)}")
    for number, side in enumerate(named_sides, start=1):
        if not side:
            raise ValueError(f"group {number} of {len(sides)}: expected at least one endpoint, got none")
        _check_known(side, known)
    endpoints = {name for side in named_sides for name in side}
    return _grudge(
        (source, target)
        for source, target in permutations(endpoints, 2)
        if not any(source in side and target in side for side in named_sides)
    )


def halves(names: Sequence[EndpointOrName]) -> Grudge:
    """Cut the first half of the nodes off from the second. With an odd number, the second half is larger.

    Example:
        cluster.grudge(halves(cluster.nodes))  # {s1, s2} | {s3, s4, s5}
    """
    all_names = _distinct_names("halves", names, minimum=2)
    middle = len(all_names) // 2
    return groups(all_names[:middle], all_names[middle:])


def isolate(name: EndpointOrName, names: Collection[EndpointOrName]) -> Grudge:
    """Cut one of `names` off from all the others, in both directions.

    Example:
        cluster.grudge(isolate("s1", cluster.nodes))  # clients can still reach s1

    Raises:
        ValueError: `name` is not one of `names`, or is the only one.
    """
    isolated = _name(name)
    _check_known([isolated], names)
    others = [other for other in _distinct_names("isolate", names, minimum=2) if other != isolated]
    return groups([isolated], others)


def bridge(names: Sequence[EndpointOrName], middle: EndpointOrName | None = None) -> Grudge:
    """Cut the nodes into two halves, except for one node that stays connected to both (Jepsen's `bridge`).

    Example:
        cluster.grudge(bridge(cluster.nodes))  # {s1, s2, s3} | {s3, s4, s5}

    Args:
        names: At least three nodes, or their names.
        middle: The node that connects the halves. The default is the one in the middle of `names`.

    Raises:
        ValueError: There are fewer than three nodes, or `middle` is not one of them.
    """
    all_names = _distinct_names("bridge", names, minimum=3)
    bridge_name = all_names[len(all_names) // 2] if middle is None else _name(middle)
    _check_known([bridge_name], all_names)
    others = [name for name in all_names if name != bridge_name]
    half = (len(others) + 1) // 2
    return groups([*others[:half], bridge_name], [bridge_name, *others[half:]])


def majority_ring(names: Sequence[EndpointOrName]) -> Grudge:
    """Let every node reach a majority, but no two nodes the same one (Jepsen's `majorities-ring`).

    Each node reaches its nearest neighbors on both sides of a ring, as few as make a majority. Reachability
    is symmetric, because a request needs both directions. With three nodes, only the first and the last are
    cut off from each other. With up to five, every majority is as small as possible.

    Example:
        cluster.grudge(majority_ring(cluster.nodes))  # of five nodes, s1 reaches only s5 and s2
    """
    all_names = _distinct_names("majority_ring", names, minimum=3)
    count = len(all_names)
    if count == 3:
        return groups(all_names[:2], all_names[1:])
    peers_for_majority = count // 2
    neighbors_per_side = ceil(peers_for_majority / 2)
    return _grudge(
        (all_names[i], all_names[j])
        for i, j in permutations(range(count), 2)
        if min((i - j) % count, (j - i) % count) > neighbors_per_side
    )


def one_way(
    sources: Collection[EndpointOrName],
    targets: Collection[EndpointOrName],
    known: Collection[EndpointOrName] | None = None,
) -> Grudge:
    """Cut the messages from every source to every target, and leave the opposite direction open.

    Example:
        cluster.grudge(one_way(["s1"], ["s2", "s3"]))

    Args:
        sources: The endpoints whose messages are lost.
        targets: The endpoints that do not receive them.
        known: All endpoints that exist. If it is given, other names are rejected.

    Raises:
        ValueError: There is no source or no target, a name is unknown, or the only target is the only source.
    """
    source_names = _names("one_way", sources)
    target_names = _names("one_way", targets)
    for argument, names in (("sources", source_names), ("targets", target_names)):
        if not names:
            raise ValueError(f"one_way: expected at least one endpoint in {argument}, got none")
        _check_known(names, known)
    edges = [(source, target) for source in source_names for target in target_names if source != target]
    if not edges:
        raise ValueError(f"one_way from {', '.join(source_names)} to itself cuts nothing")
    return _grudge(edges)


def minority(
    names: Sequence[EndpointOrName],
    choose: Chooser,
    *,
    including: EndpointOrName = "",
    excluding: EndpointOrName = "",
) -> Grudge:
    """Cut a random minority, of any size below half, off from the other nodes.

    Example:
        cluster.grudge(minority(cluster.nodes, Random(7), including="s1"))

    Args:
        names: At least three nodes, or their names.
        choose: A seeded `random.Random`.
        including: A node that must be in the minority.
        excluding: A node that must not be in it.

    Raises:
        ValueError: There are fewer than three nodes, or `including` or `excluding` is not one of them.
    """
    all_names = _distinct_names("minority", names, minimum=3)
    size = choose.randint(1, (len(all_names) - 1) // 2)
    return _random_side(all_names, size, choose, including, excluding)


def majority(
    names: Sequence[EndpointOrName],
    choose: Chooser,
    *,
    including: EndpointOrName = "",
    excluding: EndpointOrName = "",
) -> Grudge:
    """Cut a random majority of the smallest size off from the other nodes. See `minority` for the arguments.

    Example:
        cluster.grudge(majority(cluster.nodes, Random(7), excluding="s1"))
    """
    all_names = _distinct_names("majority", names, minimum=3)
    return _random_side(all_names, len(all_names) // 2 + 1, choose, including, excluding)


def _random_side(
    names: Sequence[str], size: int, choose: Chooser, including: EndpointOrName, excluding: EndpointOrName
) -> Grudge:
    included = [_name(including)] if including else []
    excluded = [_name(excluding)] if excluding else []
    _check_known(included + excluded, names)
    candidates = [name for name in names if name not in included + excluded]
    side = included + choose.sample(candidates, size - len(included))
    return groups(side, [name for name in names if name not in side])


def _grudge(edges: Iterable[Edge]) -> Grudge:
    return Grudge(tuple(sorted(set(edges))))


def _name(endpoint: EndpointOrName) -> str:
    return endpoint if isinstance(endpoint, str) else endpoint.name


def _names(context: str, endpoints: Collection[EndpointOrName]) -> list[str]:
    """Return the names of endpoints. A string is rejected, or it would be read as a list of letters."""
    if isinstance(endpoints, str) or not isinstance(endpoints, Iterable):
        raise TypeError(f"{context}: expected a list of nodes or names, got {endpoints!r}")
    return [_name(endpoint) for endpoint in endpoints]


def _check_known(names: Iterable[str], known: Collection[EndpointOrName] | None) -> None:
    if known is None:
        return
    known_names = _names("known", known)
    if unknown := [name for name in names if name not in known_names]:
        raise ValueError(f"unknown: {', '.join(unknown)}; expected one of {', '.join(known_names)}")


def _distinct_names(context: str, nodes: Collection[EndpointOrName], *, minimum: int) -> list[str]:
    """Return the names of the nodes. Raise ValueError if one is repeated, or if there are too few."""
    names = _names(context, nodes)
    if len(set(names)) != len(names):
        raise ValueError(f"{context}: a name is given twice in {', '.join(names)}")
    if len(names) < minimum:
        raise ValueError(f"{context}: expected {minimum} nodes or more, got {len(names)}")
    return names

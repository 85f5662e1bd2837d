"""Who may not hear whom: pure functions from nodes, or their names, to grudges, after Jepsen's nemesis.

A grudge lists directed edges (source, target): messages from source to target are lost. Invariant: the
edges of a grudge are sorted and without repetition, so the same topology is always the same value.
"""

from collections.abc import Collection, Iterable, Sequence
from dataclasses import dataclass
from itertools import permutations
from typing import Protocol

__tracebackhide__ = True  # a mistake is shown at the test's own line; --full-trace shows these too

Edge = tuple[str, str]


class HasName(Protocol):
    """A node, or another party of a cluster: its name is all that counts here."""

    @property
    def name(self) -> str:
        """Unique in its cluster."""


PartyName = HasName | str


class Chooser(Protocol):
    """The part of `random.Random` that a choice needs; the caller's own, so that its seed decides."""

    def sample(self, population: Sequence[str], k: int) -> list[str]:
        """Return k members of the population in random order."""

    def randint(self, a: int, b: int) -> int:
        """Return a random integer from a to b, both included."""


@dataclass(frozen=True, slots=True)
class Grudge:
    """Directed edges (source, target) whose messages are lost, sorted.

    Example:
        with cluster.grudge(bridge(cluster.nodes)):
            ...
    """

    edges: tuple[Edge, ...]


def groups(*sides: Collection[PartyName], known: Collection[PartyName] | None = None) -> Grudge:
    """Cut every pair of different groups that has no group in common, both ways.

    Who is in no group keeps all links; who is in two groups is a bridge between them.

    Args:
        sides: two groups or more.
        known: all parties there are; None: not checked.

    Raises:
        ValueError: fewer than two groups, an empty group, or an unknown name.
        TypeError: one party where a list of them is expected.
    """
    named = [_names("a partition", side) for side in sides]
    if len(named) < 2:
        raise ValueError(f"a partition: expected two groups or more, got {len(named)}")
    for number, side in enumerate(named, start=1):
        if not side:
            raise ValueError(f"group {number} of {len(named)}: expected at least one party, got none")
        _check_known(side, known)
    return _grudge(
        (source, target)
        for source, target in permutations(_unique(name for side in named for name in side), 2)
        if not any(source in side and target in side for side in named)
    )


def halves(names: Sequence[PartyName]) -> Grudge:
    """Cut the first half from the second, both ways; of an odd number the second is larger by one."""
    all_names = _enough("halves", names, 2)
    middle = len(all_names) // 2
    return groups(all_names[:middle], all_names[middle:])


def isolate(name: PartyName, names: Collection[PartyName]) -> Grudge:
    """Cut one of `names` from all others, both ways.

    Raises:
        ValueError: `name` is not one of them, or there is no other.
    """
    apart = _name(name)
    _check_known([apart], names)
    return groups([apart], [other for other in _enough("isolate", names, 2) if other != apart])


def bridge(names: Sequence[PartyName], middle: PartyName | None = None) -> Grudge:
    """Cut two halves from each other, but for one node that hears and is heard by both (Jepsen's `bridge`).

    Args:
        names: of at least three nodes, or the nodes themselves.
        middle: the bridge; None: the one in the middle.

    Raises:
        ValueError: fewer than three nodes, or `middle` is not one of them.
    """
    all_names = _enough("bridge", names, 3)
    joint = all_names[len(all_names) // 2] if middle is None else _name(middle)
    _check_known([joint], all_names)
    rest = [name for name in all_names if name != joint]
    half = (len(rest) + 1) // 2
    return groups([*rest[:half], joint], [joint, *rest[half:]])


def majority_ring(names: Sequence[PartyName]) -> Grudge:
    """Let each node see a majority, and no two nodes the same one (Jepsen's majorities ring).

    Each sees itself and its nearest neighbours on both sides, as few as make a majority, and whom it
    sees, sees it: calls need both directions. Of three nodes only the first and the last are cut. Up to
    five nodes the ring is as thin as it can be.
    """
    all_names = _enough("majority_ring", names, 3)
    count = len(all_names)
    if count == 3:
        return groups(all_names[:2], all_names[1:])
    reach = -(-(count // 2) // 2)
    return _grudge(
        (all_names[i], all_names[j])
        for i, j in permutations(range(count), 2)
        if min((i - j) % count, (j - i) % count) > reach
    )


def one_way(
    sources: Collection[PartyName], targets: Collection[PartyName], known: Collection[PartyName] | None = None
) -> Grudge:
    """Lose what any source sends to any target; the way back stays open.

    Args:
        sources: whose messages are lost.
        targets: who does not hear them.
        known: all parties there are; None: not checked.

    Raises:
        ValueError: no sources, no targets, an unknown name, or nobody but a node itself to cut it from.
    """
    named = [_names("one_way", sources), _names("one_way", targets)]
    for what, names in zip(("sources", "targets"), named, strict=True):
        if not names:
            raise ValueError(f"one_way: expected at least one party in {what}, got none")
        _check_known(names, known)
    grudge = _grudge((s, t) for s in named[0] for t in named[1] if s != t)
    if not grudge.edges:
        raise ValueError(f"one_way from {', '.join(named[0])} to itself cuts nothing")
    return grudge


def minority(
    names: Sequence[PartyName], choose: Chooser, *, including: PartyName = "", excluding: PartyName = ""
) -> Grudge:
    """Cut a random minority, of any size below half, from the rest, both ways.

    Args:
        names: of at least three nodes, or the nodes themselves.
        choose: a `random.Random` with the run's seed.
        including: who has to be in it; "": nobody in particular.
        excluding: who must not be in it.

    Raises:
        ValueError: fewer than three nodes, or `including` or `excluding` is not one of them.
    """
    all_names = _enough("minority", names, 3)
    return _cut_off(all_names, choose.randint(1, (len(all_names) - 1) // 2), choose, including, excluding)


def majority(
    names: Sequence[PartyName], choose: Chooser, *, including: PartyName = "", excluding: PartyName = ""
) -> Grudge:
    """Cut a random smallest majority from the rest, both ways."""
    all_names = _enough("majority", names, 3)
    return _cut_off(all_names, len(all_names) // 2 + 1, choose, including, excluding)


def _cut_off(
    names: Sequence[str], size: int, choose: Chooser, including: PartyName, excluding: PartyName
) -> Grudge:
    fixed = [_name(party) for party in (including, excluding) if party]
    _check_known(fixed, names)
    rest = [name for name in _unique(names) if name not in fixed]
    certain = [_name(including)] if including else []
    chosen = [*certain, *choose.sample(rest, size - len(certain))]
    return groups(chosen, [name for name in names if name not in chosen])


def _grudge(edges: Iterable[Edge]) -> Grudge:
    return Grudge(tuple(sorted(set(edges))))


def _unique(names: Iterable[str]) -> list[str]:
    return list(dict.fromkeys(names))


def _name(party: PartyName) -> str:
    return party if isinstance(party, str) else party.name


def _names(what: str, parties: Collection[PartyName]) -> list[str]:
    """Return the names of parties; a text would be taken for a list of its letters."""
    if isinstance(parties, str) or not isinstance(parties, Iterable):
        raise TypeError(f"{what}: expected a list of nodes or names, got {parties!r}")
    return [_name(party) for party in parties]


def _check_known(names: Iterable[str], known: Collection[PartyName] | None) -> None:
    there = None if known is None else _names("known", known)
    unknown = [] if there is None else [name for name in names if name not in there]
    if there is not None and unknown:
        raise ValueError(f"unknown: {', '.join(unknown)}; there are {', '.join(there)}")


def _enough(what: str, nodes: Collection[PartyName], least: int) -> list[str]:
    """Return the names of nodes of which none is given twice."""
    names = _names(what, nodes)
    if len(set(names)) != len(names):
        raise ValueError(f"{what}: a name is given twice in {', '.join(names)}")
    if len(names) < least:
        raise ValueError(f"{what}: expected {least} nodes or more, got {len(names)}")
    return names

"""Guesses which nodes of several programs form the groups that each elect a leader.

Equal programs alone do not define such a group: a primary and its replicas have different command lines, and
each service of a compose file is a program of its own. So nodes are separated only where their logs, or two
sets of siblings, show that there is more than one election.
"""

import re
from collections.abc import Sequence
from dataclasses import dataclass
from itertools import chain

from cutheal.harness.plan.node_spec import NodeSpec

_NUMBER = re.compile(r"[-_.]?\d+$")

Electorate = tuple[str, ...]
"""The names of the nodes that elect one leader, in the cluster's order."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Voter:
    """A node that reports a role.

    Args:
        spec: The node.
        system: The system in whose wording it logs its role, such as "etcd". None means plain English.
        has_led: Whether it has ever logged that it leads.
    """

    spec: NodeSpec
    system: str | None = None
    has_led: bool = False

    @property
    def name(self) -> str:
        """The node's name."""
        return self.spec.name

    @property
    def is_declared(self) -> bool:
        """Whether its role comes from `leader=` instead of its log."""
        return self.spec.reports_role

    @property
    def source(self) -> tuple[bool, str | None]:
        """Where its role comes from. Nodes with different sources are never in one group."""
        return self.is_declared, self.system


def election_groups(voters: Sequence[Voter]) -> list[Electorate]:
    """Return the groups, in the order of their first nodes."""
    order = [voter.name for voter in voters]
    sources = dict.fromkeys(voter.source for voter in voters)
    by_source = ([voter for voter in voters if voter.source == source] for source in sources)
    elections = chain.from_iterable(map(_elections, by_source))
    groups = [tuple(sorted((voter.name for voter in members), key=order.index)) for members in elections]
    return sorted(groups, key=lambda group: order.index(group[0]))


def is_alone(voter: Voter, voters: Sequence[Voter], nodes: Sequence[str]) -> bool:
    """Return whether a voter is the only node of its system, as a single etcd is, and so has no successor.

    A node with a similar name counts even if it has not reported a role yet.
    """
    has_peer = any(other.source == voter.source for other in voters if other is not voter)
    return not has_peer and list(map(_stem, nodes)).count(_stem(voter.name)) == 1


def group_label(group: Electorate) -> str:
    """Return a short name for a group, such as "etcd" for etcd1, etcd2 and etcd3."""
    return _stem(group[0]) if len(set(map(_stem, group))) == 1 else group[0]


def _elections(voters: Sequence[Voter]) -> list[list[Voter]]:
    """Divide voters that have the same source."""
    sibling_sets = _sibling_sets(voters)
    elections = [siblings for siblings in sibling_sets if len(siblings) > 1 and _may_lead(siblings)]
    rest: list[Voter] = []
    for siblings in [siblings for siblings in sibling_sets if siblings not in elections]:
        same_software = [other for other in elections if _runs_same_software(siblings[0], other[0])]
        if same_software:  # This is a primary next to its replicas.
            same_software[0].extend(siblings)
        elif elections and not _may_lead(siblings):  # These are observers, which only follow.
            elections[0].extend(siblings)
        else:  # These are single nodes, which elect one among themselves.
            rest.extend(siblings)
    return [*elections, rest] if rest else elections


def _sibling_sets(voters: Sequence[Voter]) -> list[list[Voter]]:
    """Return the sets of voters that have equal programs, or names that differ only in a number."""
    sibling_sets: list[list[Voter]] = []
    for voter in voters:
        related = [
            siblings for siblings in sibling_sets if any(_are_siblings(voter, other) for other in siblings)
        ]
        sibling_sets = [siblings for siblings in sibling_sets if siblings not in related]
        sibling_sets.append([*(other for siblings in related for other in siblings), voter])
    return sibling_sets


def _are_siblings(voter: Voter, other: Voter) -> bool:
    return voter.spec.family == other.spec.family or _stem(voter.name) == _stem(other.name)


def _stem(name: str) -> str:
    return _NUMBER.sub("", name)


def _may_lead(siblings: Sequence[Voter]) -> bool:
    return any(voter.is_declared or voter.has_led for voter in siblings)


def _runs_same_software(voter: Voter, other: Voter) -> bool:
    return voter.system is not None or voter.spec.software == other.spec.software

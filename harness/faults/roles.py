"""Roles: targets such as `leader`, which stand for different nodes at different times.

A role can appear wherever a fault or a command names a node. If a cluster has a node with the name of a role,
the name means that node.
"""

from collections.abc import Collection, Mapping
from typing import Protocol

from msgspec import Struct

LEADER = "leader"

FOLLOWER = "follower"
"""One running node that is not the leader."""

OTHERS = "others"
"""On a side of a partition: all nodes that the partition does not name otherwise."""

ROLES = (LEADER, FOLLOWER, OTHERS)

Assignment = Mapping[str, tuple[str, ...]]
"""The nodes that each role stands for. Only `others` can stand for more than one."""


class Targeted(Protocol):
    """A fault or a command."""

    @property
    def name(self) -> str:
        """The name of its kind."""

    @property
    def targets(self) -> list[str]:
        """The nodes and roles that it names."""


class FaultStart(Struct, frozen=True, kw_only=True, omit_defaults=True, forbid_unknown_fields=True):
    """How a fault of a schedule began in one run. Bundles store this, so the field names must not change.

    Args:
        index: The position of the fault in its schedule.
        at_s: When it really began, which is later than planned if it had to wait for a leader.
        roles: The nodes that its roles stood for.
        leader: The leader at that time, if one was known.
        node: For a fault that waited for a log line, the node that logged it.
        group: The nodes among which `leader` was found. It is empty if that is every node of the cluster.
    """

    index: int
    at_s: float
    roles: dict[str, tuple[str, ...]] = {}
    leader: str | None = None
    node: str | None = None
    group: tuple[str, ...] = ()


def roles_of(targeted: Targeted, nodes: Collection[str]) -> list[str]:
    """Return the roles that a fault or a command names, given the names of the real nodes."""
    return [name for name in targeted.targets if name in ROLES and name not in nodes]


def check_roles(targeted: Targeted, nodes: Collection[str]) -> None:
    """Raise ValueError if `others` appears where a single node is needed."""
    if OTHERS in roles_of(targeted, nodes) and targeted.name != "partition":
        raise ValueError(f"expected a node, {LEADER} or {FOLLOWER}; only a partition can name {OTHERS!r}")


def describe_assignment(assignment: Assignment) -> str:
    """Return text such as "leader = s2, follower = s3". It leaves out `others`, which follows from that."""
    return ", ".join(f"{role} = {assignment[role][0]}" for role in (LEADER, FOLLOWER) if role in assignment)

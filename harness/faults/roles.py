"""Roles: targets such as `leader`, which stand for different nodes at different times.

A role can appear wherever a fault or a command names a node. If a cluster has a node with the name of a role,
the name means that node.
"""

from collections.abc import Collection, Mapping
from typing import Any, TypeVar

from msgspec import Struct, structs

LEADER = "leader"

FOLLOWER = "follower"
"""One running node that is not the leader."""

OTHERS = "others"
"""On a side of a partition: all nodes that the partition does not name otherwise."""

ROLES = (LEADER, FOLLOWER, OTHERS)

Assignment = Mapping[str, tuple[str, ...]]
"""The nodes that each role stands for. Only `others` can stand for more than one."""

Targeted = TypeVar("Targeted", bound=Struct)
"""A scheduled fault or a cluster command. Both name their targets in the same fields."""

_NODE_FIELDS = ("node", "source", "target")


class FaultStart(Struct, frozen=True, kw_only=True, omit_defaults=True):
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


def targets_of(targeted: Struct) -> list[str]:
    """Return the nodes and roles that a fault or a command names, in order, and each once."""
    names = [getattr(targeted, field, "") for field in _NODE_FIELDS]
    names += [name for side in getattr(targeted, "sides", ()) for name in side]
    return [name for name in dict.fromkeys(names) if name]


def roles_of(targeted: Struct, nodes: Collection[str]) -> list[str]:
    """Return the roles that a fault or a command names, given the names of the real nodes."""
    return [name for name in targets_of(targeted) if name in ROLES and name not in nodes]


def check_roles(targeted: Struct, nodes: Collection[str]) -> None:
    """Raise ValueError if `others` appears where a single node is needed."""
    if OTHERS in roles_of(targeted, nodes) and not hasattr(targeted, "sides"):
        raise ValueError(f"expected a node, {LEADER} or {FOLLOWER}; only a partition can name {OTHERS!r}")


def with_targets(targeted: Targeted, assignment: Assignment) -> Targeted:
    """Return a fault or a command with its targets replaced. Those not in `assignment` stay as they are.

    Example:
        with_targets(Kill(node="leader", at_s=1, for_s=5), {"leader": ("s2",)})  # kill s2

    Raises:
        ValueError: The result is not a valid fault, for example a cut from a node to itself.
    """
    fields: dict[str, Any] = structs.asdict(targeted)
    for field in _NODE_FIELDS:
        if fields.get(field) in assignment:
            [fields[field]] = assignment[fields[field]]
    if "sides" in fields:
        fields["sides"] = tuple(
            tuple(node for name in side for node in assignment.get(name, (name,))) for side in fields["sides"]
        )
    return type(targeted)(**fields)


def describe_assignment(assignment: Assignment) -> str:
    """Return text such as "leader = s2, follower = s3". It leaves out `others`, which follows from that."""
    return ", ".join(f"{role} = {assignment[role][0]}" for role in (LEADER, FOLLOWER) if role in assignment)

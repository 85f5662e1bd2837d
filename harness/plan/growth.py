"""Decides which nodes of a plan can be joined by others or leave, and names a new node."""

import re
from collections.abc import Collection
from itertools import count

from cutheal.harness.plan.cluster_plan import ClusterPlan
from cutheal.harness.programs.protocol import Capability, Unsupported, describe_missing

__tracebackhide__ = True  # errors point at the test's own line; --full-trace shows these frames too

SPARE_NODES = 2
"""A program with `join=` has room for so many further nodes, without `grow_to=`."""

_NUMBERED = re.compile(r"(.*?)(\d*)")


def why_fixed(plan: ClusterPlan, name: str) -> str | None:
    """Return why the group of a node keeps its members. With `grow_to`, a test vouches for a program."""
    spec = plan.spec_of(name)
    if spec.join or Capability.GROWTH in spec.program.capabilities:
        return None
    if spec.part:
        return (
            f"{spec.part} has no procedure to change its members; use kill() and restart(wipe=True) to "
            "replace one"
        )
    return None if plan.grow_to else f"{spec.program.name} {describe_missing(Capability.GROWTH)}"


def require_growth(plan: ClusterPlan, name: str, call: str) -> None:
    """Raise Unsupported unless the group of a node can change its members."""
    if reason := why_fixed(plan, name):
        raise Unsupported(reason, Capability.GROWTH, call=call)


def usual_model(plan: ClusterPlan, call: str) -> Collection[str]:
    """Return the nodes that a new one is like by default: those of the largest group that can grow.

    Raises:
        Unsupported: No group can grow, or several are equally large.
    """
    groups = [group for group in plan.groups if not why_fixed(plan, group.writers[0])] or plan.groups[:1]
    require_growth(plan, groups[0].writers[0], call)
    size = max(len(group.writers) for group in groups)
    largest, *others = (group for group in groups if len(group.writers) == size)
    if others:
        reason = f"the cluster has several programs; choose one, as in add_node(like={largest.writers[0]!r})"
        raise Unsupported(reason, Capability.GROWTH, call=call)
    return largest.writers


def unused_name(plan: ClusterPlan, like: str, taken: Collection[str]) -> str:
    """Return the name of a node with a higher number than any such node has had, as "vol3" for "vol1"."""
    stem, _ = _split(like)
    names = [*plan.nodes, *plan.former]
    highest = max(number for other, number in map(_split, names) if other == stem)
    candidates = (f"{stem}{number}" for number in count(highest + 1))
    return next(name for name in candidates if name not in taken and name not in plan.parts)


def _split(name: str) -> tuple[str, int]:
    match = _NUMBERED.fullmatch(name)
    assert match, "the pattern matches any name"
    return match[1], int(match[2] or 1)

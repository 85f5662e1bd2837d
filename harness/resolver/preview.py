"""Says what the cluster of a mark will need, at a time when no server or Compose file may be read yet."""

from collections.abc import Mapping
from typing import NamedTuple

import cutheal
from cutheal.harness.programs.distributed import DistributedSystem
from cutheal.harness.programs.protocol import is_program
from cutheal.harness.resolver.nodes import is_ready_made, resolve_node


class Preview(NamedTuple):
    """What a cluster may need. What its mark does not rule out counts as needed."""

    containers: bool
    default_backend: bool
    default_time_scale: bool


def preview(keywords: Mapping[str, object]) -> Preview:
    """Return what a cluster with the keywords of a mark may need. They need not be valid."""
    nodes = keywords.get("nodes")
    # Naming `Compose` imports it, so that comes last.
    if isinstance(nodes, Mapping) and not isinstance(nodes, dict) and isinstance(nodes, cutheal.Compose):
        return Preview(containers=True, default_backend=False, default_time_scale=False)
    previews = list(map(_of_one, nodes.values() if isinstance(nodes, Mapping) else [keywords.get("program")]))
    sets_time = any(keywords.get(name) is not None for name in ("time_scale", "speed"))
    return Preview(
        containers=any(one.containers for one in previews),
        default_backend=any(one.default_backend for one in previews),
        default_time_scale=not (sets_time or isinstance(nodes, Mapping)) and previews[0].default_time_scale,
    )


def _of_one(description: object) -> Preview:
    if isinstance(description, DistributedSystem):
        has_other_network = bool(description.netns) or is_ready_made(description)
        return Preview(containers=False, default_backend=not has_other_network, default_time_scale=False)
    if not is_program(description):
        return Preview(containers=False, default_backend=True, default_time_scale=True)
    spec = resolve_node("", description)
    return Preview(spec.container is not None, not spec.netns, spec.default_time_scale is None)

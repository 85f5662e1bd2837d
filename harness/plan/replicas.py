"""Guesses which nodes hold a store's data, for a check that does not name them with `replicas=`."""

from collections.abc import Collection
from typing import NamedTuple

from cutheal.harness.plan.cluster_plan import ClusterPlan
from cutheal.harness.plan.node_spec import NodeSpec
from cutheal.harness.programs.protocol import Capability


class ReplicaGuess(NamedTuple):
    """The names of a store's nodes, and whether they run several programs that only seem to be one store."""

    names: list[str]
    is_uncertain: bool


def peers_of(plan: ClusterPlan, names: Collection[str]) -> list[str]:
    """Return some nodes together with all that run the same program, or serve the same system's clients."""
    specs = list(map(plan.spec_of, names))
    families = {spec.family for spec in specs}
    served = {
        name for spec in specs if spec.part and spec.name in spec.part.writers for name in spec.part.writers
    }
    return [spec.name for spec in plan.specs if spec.family in families or spec.name in served]


def guess_replicas(plan: ClusterPlan, writers: Collection[str]) -> ReplicaGuess:
    """Return the nodes that replicate what some nodes take. A primary may run a program of its own."""
    peers = peers_of(plan, writers)
    if any(plan.spec_of(name).part for name in writers):
        return ReplicaGuess(peers, is_uncertain=False)

    def seems_replica(spec: NodeSpec) -> bool:
        # Another server without `data=` counts as a replica only if just one node runs the writers' program,
        # as a primary does. Otherwise it is more likely an application or a router.
        has_data = Capability.CONVERGENCE in spec.program.capabilities
        return not spec.part and (has_data or (len(peers) == 1 and spec.has_port))

    replicas = [spec for spec in plan.specs if spec.name in peers or seems_replica(spec)]
    return ReplicaGuess([spec.name for spec in replicas], len({spec.family for spec in replicas}) > 1)

"""`ClusterPlan`: the one resolved description of a cluster."""

from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import cached_property
from typing import Any

from cutheal.execution.clock import SPEED_MAX
from cutheal.execution.coroutines import resolve_awaitable
from cutheal.harness.plan.group import Group, Part
from cutheal.harness.plan.node_spec import NodeSpec
from cutheal.harness.plan.start_steps import Step
from cutheal.harness.programs.distributed import DistributedSystem, imported_client_errors
from cutheal.harness.programs.node_plan import NodePlan
from cutheal.harness.programs.protocol import Capability

__tracebackhide__ = True  # errors point at the test's own line; --full-trace shows these frames too

_PROCESS_FAULTS = frozenset({Capability.KILL, Capability.PAUSE, Capability.RESTART})


@dataclass(frozen=True, kw_only=True, eq=False)
class ClusterPlan:
    """The nodes and the settings of a cluster. Adding or removing a node yields a new plan.

    Args:
        nodes: The present nodes by name, each with the program of its first start.
        template: In a cluster of one program, what all nodes are made from. It is None with `nodes={...}`,
            or with a whole system.
        former: The nodes that have been removed.
        start_steps: The steps that bring the initial nodes up, each with those that have to come before it.
        grow_to: The number of nodes that `add_node` may grow it to.
        time_scale: Wall-clock seconds per scaled second. None means the session's.
        speed: The factor by which the nodes' time is accelerated. None means the session's.
        config: Further settings of the program, which its nodes get as `NodePlan.config`.
        disk: Whether each node's data is on a simulated disk.
        namespace_problem: Why this machine has no namespaces, if its systems therefore run without them.
        origin: The arguments that it was resolved from. Plans with equal ones can share a cluster.
    """

    nodes: Mapping[str, NodeSpec]
    template: NodeSpec | None
    former: Mapping[str, NodeSpec] = field(default_factory=dict)
    start_steps: Mapping[Step, Sequence[Step]]
    grow_to: int | None
    time_scale: float | None
    speed: float | None
    config: Mapping[str, object]
    disk: bool
    namespace_problem: str | None
    origin: object

    # ---- nodes and groups ----

    @property
    def specs(self) -> list[NodeSpec]:
        """The specifications of all nodes."""
        return list(self.nodes.values())

    def spec_of(self, name: str) -> NodeSpec:
        """Return the specification of a node, which may have been removed."""
        return self.nodes.get(name) or self.former[name]

    @cached_property
    def parts(self) -> Mapping[str, Part]:
        """The whole systems, by their keys."""
        return {spec.part.key: spec.part for spec in self.specs if spec.part}

    @cached_property
    def groups(self) -> list[Group]:
        """The whole systems, and then the family of each other program."""
        families: dict[str, list[NodeSpec]] = {}
        for spec in self.specs:
            if spec.part is None:
                families.setdefault(spec.family, []).append(spec)
        return [*self.parts.values(), *map(_family_group, families.values())]

    def group_of(self, name: str) -> Group:
        """Return the group of a node."""
        return next(group for group in self.groups if name in group.members)

    def implied_part(self) -> Part | None:
        """Return the whole system that the nodes of one program form, if that program names one."""
        system = self.template.variant.system if self.template else None
        return make_part("", system(), self.specs, is_ready_made=True) if system else None

    # ---- changes of membership ----

    def with_node(self, spec: NodeSpec) -> ClusterPlan:
        """Return the plan with a further node. `growth.py` says whether that is possible."""
        return replace(self, nodes=_regrouped({**self.nodes, spec.name: spec}))

    def without_node(self, name: str) -> ClusterPlan:
        """Return the plan without one of its nodes."""
        remaining = {spec.name: spec for spec in self.specs if spec.name != name}
        return replace(self, nodes=_regrouped(remaining), former={**self.former, name: self.nodes[name]})

    # ---- what holds for all nodes together ----

    @property
    def name(self) -> str:
        """The names of its systems and programs, for messages."""
        described = (spec.part.system if spec.part else spec.program for spec in self.specs)
        return ", ".join(dict.fromkeys(description.name for description in described))

    @cached_property
    def capabilities(self) -> frozenset[Capability]:
        """What calls about several nodes can do. A call about one node depends on that node's program."""
        if self.template:
            return self.template.program.capabilities
        own = {spec: spec.program.capabilities for spec in self.specs}
        of_all, of_any = frozenset.intersection(*own.values()), frozenset().union(*own.values())
        capabilities = of_all & {Capability.RESET, Capability.SERVICES} | of_any & {Capability.DIAL_MAP}
        if all(spec.part for spec in own):  # Any node of a whole system is meant to be expendable.
            capabilities |= of_all & _PROCESS_FAULTS
        family_sizes = Counter(spec.family for spec in own)
        for spec, its_own in own.items():
            if family_sizes[spec.family] > 1:  # A single node has nothing to be compared with.
                capabilities |= its_own & {Capability.CONVERGENCE, Capability.MEMBERS}
        return capabilities

    @property
    def netns(self) -> bool:
        """Whether the nodes run in network namespaces. Either all of them do, or none."""
        return self.specs[0].netns

    @property
    def nodes_max(self) -> int:
        """The number of nodes for which slots are reserved at the start."""
        return self.grow_to or len(self.nodes)

    @property
    def max_speed(self) -> float:
        """The highest speed that all of its systems allow."""
        return min((part.system.max_speed for part in self.parts.values()), default=SPEED_MAX)

    @property
    def boot_real_s(self) -> float | None:
        """The longest time that a node may take to start, or None if any node has the default."""
        limits = [spec.boot_real_s for spec in self.specs]
        return None if None in limits else max(filter(None, limits), default=0.0)

    @property
    def timeout_s(self) -> float:
        """The shortest time after which any node marks a silent peer as down."""
        return min(spec.timeout_s for spec in self.specs)

    @property
    def follows_time_scale(self) -> bool:
        """Whether all nodes scale their own timers."""
        return all(spec.follows_time_scale for spec in self.specs)

    @property
    def calls_per_pair_s(self) -> float:
        """The highest rate of background calls among the programs."""
        return max(spec.program.calls_per_pair_s for spec in self.specs)

    @property
    def why_no_leader(self) -> str:
        """The reason why there is certainly no leader, or "" if there may be one."""
        reasons = [spec.variant.why_no_leader for spec in self.specs]
        return reasons[0] if all(reasons) else ""

    @property
    def no_answer(self) -> tuple[type[Exception], ...]:
        """The exceptions of all programs and their clients, because one call may contact several nodes."""
        errors = [error for spec in self.specs for error in spec.program.no_answer]
        errors += [error for part in self.parts.values() for error in imported_client_errors(part.system)]
        return tuple(dict.fromkeys(errors))

    def connect(self, node: NodePlan) -> Any:
        """Return a new client for a node."""
        return self.spec_of(node.name).program.connect(node)


def make_part(key: str, system: DistributedSystem, specs: Sequence[NodeSpec], *, is_ready_made: bool) -> Part:
    """Return the group of a system that has these nodes."""
    group = _family_group(specs)
    writers = tuple(name for name in group.members if resolve_awaitable(system.serves_clients(name)))
    return Part(**vars(replace(group, writers=writers)), key=key, system=system, is_ready_made=is_ready_made)


def _regrouped(nodes: Mapping[str, NodeSpec]) -> dict[str, NodeSpec]:
    """Return the nodes with parts that have exactly these as their members."""
    parts = {
        part: make_part(
            part.key,
            part.system,
            [spec for spec in nodes.values() if spec.part == part],
            is_ready_made=part.is_ready_made,
        )
        for part in {spec.part for spec in nodes.values() if spec.part}
    }
    return {name: replace(spec, part=parts[spec.part]) if spec.part else spec for name, spec in nodes.items()}


def _family_group(specs: Sequence[NodeSpec]) -> Group:
    members, variant = tuple(spec.name for spec in specs), specs[0].variant
    voters = tuple(spec.name for spec in specs if spec.reports_role)
    return Group(
        members=members, writers=members, voters=voters, election=variant.election, store=variant.store
    )

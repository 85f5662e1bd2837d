"""Implements `cluster.nemesis(...)`: decides which faults a cluster supports, and generates a schedule."""

from collections.abc import Collection, Iterable, Mapping, Sequence

from msgspec import convert
from msgspec.structs import replace

from cutheal.harness.cluster.nemesis.applied_faults import applied_schedule
from cutheal.harness.cluster.nemesis.nemesis import BLOCKS, Nemesis
from cutheal.harness.cluster.nemesis.rolling_upgrade import plan_upgrades
from cutheal.harness.cluster.nemesis.run_request import ALL_KINDS
from cutheal.harness.cluster.parts import ClusterParts
from cutheal.harness.faults import schedule as schedules
from cutheal.harness.faults.catalog import AddNode, AtLogLine, SetClock
from cutheal.harness.faults.generator import AIMED_AT_LEADER, fault_type_of
from cutheal.harness.faults.model import NetworkFault, NodeFault
from cutheal.harness.faults.roles import OTHERS, roles_of
from cutheal.harness.faults.schedule import Schedule, SchedulePlan
from cutheal.harness.faults.scheduled import ScheduledFault
from cutheal.harness.faults.topology import EndpointOrName
from cutheal.harness.machine.clocks.skew import WHY_NO_SKEW
from cutheal.harness.machine.processes.process import ProcessState
from cutheal.harness.plan.growth import usual_model
from cutheal.harness.programs.protocol import Capability, Unsupported, require
from cutheal.harness.resolver.clusters import Description

__tracebackhide__ = True  # pytest shows an error at the test's own line, unless --full-trace is given.


class NemesisFactory:
    """The object behind `cluster.nemesis`. Calling it creates a block in which random faults are injected.

    `__call__` has the arguments of `cluster.nemesis()`.

    Example:
        with cluster.nemesis(faults=["partition", "kill"], for_s=60):
            pass  # The block lasts until the faults are over.
    """

    def __init__(self, cluster: ClusterParts, seed: int, cluster_started: float) -> None:
        self._cluster = cluster
        self._seed = seed
        self._leader_finder = cluster.leaders
        self._cluster_started = cluster_started

    def __call__(  # noqa: PLR0913 - all are keywords
        self,
        *,
        seed: int | None = None,
        faults: Collection[str] | None = None,
        nodes: Collection[EndpointOrName] | None = None,
        groups: Sequence[Collection[EndpointOrName]] | Mapping[str, Collection[EndpointOrName]] = (),
        for_s: float = 60.0,
        dwell_s: float = schedules.DWELL_S,
        quorum: bool | None = None,
        schedule: Schedule | None = None,
        upgrade_to: Description | None = None,
    ) -> Nemesis:
        """Return a context manager that injects and heals random faults in the background.

        Example:
            with cluster.nemesis(faults=["partition", "kill"], for_s=60) as rounds:
                for number in rounds:
                    cluster.nodes[number % 3].api.post("/messages", str(number))

        Args:
            seed: The random seed of the schedule. The default is the seed of the pytest run, so
                `--cluster-seed` reproduces the schedule.
            faults: The fault kinds to inject: `partition`, `one-way`, `bridge`, `slow`, `flaky`, or `network`
                for all of these; `kill`, `pause`, or `processes` for both; `all-kill`, `kill-often`, or
                `restarts` for both; `join`; `power`, `all-power`, `rot`, `disk`, or `storage` for all of
                these; `clock`; `kill-leader`, `pause-leader`, `isolate-leader`, or `leader` for all of these.
                The default is partition, kill and pause, as far as the program supports them, or only
                partition if `nodes` is not given, and the cluster has different programs of your own.
            nodes: The only nodes that get faults, or the keys of their systems. A partition cuts some of them
                off, and leaves all other nodes connected. `quorum` and the leader refer to these nodes.
            groups: Lists of nodes that stay connected among themselves, such as data centers, or a mapping
                from names to such lists. Network faults then lie only between groups. A node that is in no
                group keeps all of its links.
            for_s: The duration of the schedule, in scaled seconds.
            dwell_s: The minimum duration of each fault, in scaled seconds. It should exceed the timeouts of
                the system under test.
            quorum: If True, a majority of the nodes can always communicate. If False, no majority can while
                a fault is active.
            schedule: A schedule to play instead of a generated one.
            upgrade_to: A program to which every node is upgraded, one at a time and between the other faults,
                or a program for each node name. With `faults=[]`, there are no other faults.

        Raises:
            ValueError: A fault kind or a node is unknown.
            Unsupported: The program or the cluster does not support a fault kind.
            ProgramError: `upgrade_to` does not fit a node.

        """
        targets = self._targets(nodes)
        if BLOCKS.request.faults == ALL_KINDS:
            faults = self._supported_kinds(targets, quorum=quorum)
        elif BLOCKS.request.faults:
            faults = BLOCKS.request.faults
        schedule = convert(schedule, Schedule | None)  # This rejects any value that is not a schedule.
        new_programs = plan_upgrades(self._cluster.nodes, upgrade_to)
        if faults is None:
            kinds = self._default_kinds(targets, quorum=quorum)
        else:
            kinds = () if new_programs and not faults else schedules.kinds_of(faults)
        plan = SchedulePlan(
            nodes=self._target_nodes(),
            for_s=for_s if schedule is None else schedule.for_s,
            faults=kinds,
            dwell_s=dwell_s,
            quorum=quorum,
            upgrades=tuple(name for name in new_programs if name in self._target_nodes()),
            targets=targets,
            groups=schedules.checked_groups(
                groups.values() if isinstance(groups, Mapping) else groups, self._target_nodes()
            ),
        )
        explicit_kinds = plan.faults if faults else ()
        exempt = {name for kind in explicit_kinds for name in self._exempt_nodes(kind, targets)}
        exempt.update(name for name in plan.nodes if targets and name not in targets)
        plan = replace(plan, spared=tuple(sorted(exempt)))
        plan = replace(plan, faults=self._aimed_at_leader(plan))
        if schedule is None:
            schedule = plan.generate(self._seed if seed is None else seed)
        for kind in sorted({_kind_to_check(fault) for fault in schedule.faults} - set(explicit_kinds)):
            self._exempt_nodes(kind, targets)  # This raises if no node supports the kind.
        if any(set(roles_of(entry.fault, schedule.nodes)) - {OTHERS} for entry in schedule.faults):
            self._leader_finder.require("cluster.nemesis()")
        return Nemesis(self._cluster, schedule, plan, new_programs)

    def done(self) -> Schedule:
        """Return all faults that were injected into the cluster so far, by a nemesis or by direct calls.

        Example:
            cluster["s1"].kill()
            assert [fault.kind for fault in cluster.nemesis.done().faults] == ["kill"]

        """
        return applied_schedule(self._cluster, self._cluster_started, self._seed)

    def _target_nodes(self) -> tuple[str, ...]:
        """Return the nodes that faults may target. A node on another node's host cannot be isolated."""
        hosts = self._cluster.names
        unfinished = [node.name for node in self._cluster.nodes if node.condition is not ProcessState.DONE]
        return tuple(name for name in unfinished if name in hosts)

    def _targets(self, nodes: Collection[EndpointOrName] | None) -> tuple[str, ...]:
        """Return the nodes at which the test or a search aims the faults, or none if it does not aim."""
        known = self._target_nodes()
        requested = BLOCKS.request.targets or None
        if nodes is None and requested is None:
            return ()
        given = requested or nodes
        listed = given if isinstance(given, Iterable) and not isinstance(given, str) else [given]
        expanded = self._cluster.deployment.with_systems_expanded(listed)
        names = [getattr(node, "name", node) for node in expanded]
        unknown = [name for name in names if name not in known]
        if unknown or not names:
            problem = (
                f"expected nodes among {', '.join(known)}, got {repr(unknown[0]) if unknown else 'none'}"
            )
            # A name from the command line is no failure of the test.
            raise Unsupported(f"--nodes: {problem}") if requested else ValueError(f"nodes: {problem}")
        return tuple(name for name in known if name in names)

    def _default_kinds(self, targets: tuple[str, ...], *, quorum: bool | None) -> tuple[str, ...]:
        """Return the default kinds that the program supports, plus any that a search adds."""
        plan = self._cluster.deployment.plan
        capabilities = plan.capabilities
        if targets:
            shared = frozenset.intersection(*(plan.spec_of(name).program.capabilities for name in targets))
            capabilities |= shared
        kinds = tuple(
            kind for kind in schedules.DEFAULT_FAULTS if capabilities.issuperset(_capabilities_for(kind))
        )
        if BLOCKS.request.add_restarts and "kill" in kinds:
            restarts = schedules.MIXES["restarts"]
            BLOCKS.added_kinds = tuple(kind for kind in restarts if not (quorum and kind == "all-kill"))
            kinds += BLOCKS.added_kinds
        focus = schedules.kinds_of([BLOCKS.request.focus]) if BLOCKS.request.focus else ()
        return tuple(kind for kind in kinds if kind in focus) or kinds

    def _aimed_at_leader(self, plan: SchedulePlan) -> tuple[str, ...]:
        """Return the kinds with partitions, kills and pauses aimed at the leader, if a search asks."""
        kinds, targets = plan.faults, plan.targets
        aim = BLOCKS.request.aim_at_leader
        if not (aim == "always" or (aim == "if-declared" and self._leader_finder.is_declared)):
            return kinds
        if self._why_no_single_leader(targets):
            return kinds
        # Isolating the leader alone would split its group.
        replacements = AIMED_AT_LEADER | ({"partition": "partition"} if plan.groups else {})
        aimed = tuple(dict.fromkeys(replacements.get(kind, kind) for kind in kinds))
        BLOCKS.added_kinds += tuple(kind for kind in aimed if kind not in kinds)
        return aimed

    def _why_no_single_leader(self, targets: tuple[str, ...]) -> str | None:
        """Return why a fault at the leader could hit the wrong node, or None if it cannot."""
        if len(self._leader_finder.candidates(targets or self._target_nodes())) > 1:
            return "several groups elect a leader; choose one with nodes="
        if targets and not any(set(group) <= set(targets) for group in self._leader_finder.groups()):
            return "nodes= does not include all nodes that can become the leader"
        return None

    def _supported_kinds(self, targets: tuple[str, ...], *, quorum: bool | None) -> list[str]:
        """Return every fault kind that this cluster supports, and record why the others are left out."""
        supported = []
        for kind in schedules.FAULTS:
            if quorum and kind.startswith("all-"):
                BLOCKS.unsupported_kinds[kind] = "the test asks for quorum=True"
                continue
            # Whether the logs already name a leader depends on timing, which must not change a seed's faults.
            if kind in schedules.MIXES["leader"] and not self._leader_finder.is_reported:
                BLOCKS.unsupported_kinds[kind] = "the program does not report its leader; give it leader="
                continue
            if kind in schedules.MIXES["leader"] and (reason := self._why_no_single_leader(targets)):
                BLOCKS.unsupported_kinds[kind] = reason
                continue
            try:
                self._exempt_nodes(kind, targets)
            except Unsupported as error:
                BLOCKS.unsupported_kinds[kind] = error.reason
            else:
                supported.append(kind)
        return supported

    def _exempt_nodes(self, kind: str, targets: tuple[str, ...]) -> list[str]:
        """Return the nodes that do not support a fault kind. Raise `Unsupported` if that rules it out."""
        call = f"cluster.nemesis(faults=[{kind!r}])"
        if kind in (*schedules.MIXES["leader"], "switchover"):
            self._leader_finder.require(call)
        fault_type = fault_type_of(kind)
        if not issubclass(fault_type, NodeFault):
            self._require_of_cluster(kind, call)
            return []
        if fault_type is SetClock and WHY_NO_SKEW:
            raise Unsupported(WHY_NO_SKEW, call=call)
        errors: dict[str, Unsupported] = {}
        nodes = [node for node in self._cluster.nodes if not targets or node.name in targets]
        for node in nodes:
            try:
                for capability in _capabilities_for(kind):
                    require(node.program, capability, call)
                if fault_type.needs_disk:
                    node.disk  # noqa: B018 - the property raises if the node has no disk
            except Unsupported as error:
                errors[node.name] = error
        if errors and (len(errors) == len(nodes) or kind == "all-power"):
            raise next(iter(errors.values()))
        return list(errors)

    def _require_of_cluster(self, kind: str, call: str) -> None:
        """Raise Unsupported unless the cluster allows a kind of fault that concerns no single node."""
        plan = self._cluster.deployment.plan
        if fault_type_of(kind) is AddNode:
            if plan.spec_of(next(iter(usual_model(plan, call)))).join:
                reason = "its procedure needs a quorum, which other faults take away; call cluster.add_node()"
                raise Unsupported(reason, Capability.GROWTH, call=call)
            return
        for capability in _capabilities_for(kind):
            require(plan, capability, call)


def _capabilities_for(kind: str) -> list[Capability]:
    """Return what a program must allow for a kind of fault to start and to end."""
    fault_type = fault_type_of(kind)
    to_start = [] if fault_type.needs is None else [Capability(fault_type.needs)]
    return [*to_start, Capability.RESTART] if fault_type.ends_with_restart() else to_start


def _kind_to_check(entry: ScheduledFault) -> str:
    """Return the kind whose requirements apply to a fault. All network faults have the same ones."""
    fault = entry.fault
    if isinstance(fault, AtLogLine):
        return "partition" if fault.action == "isolate" else fault.action
    return "partition" if isinstance(fault, NetworkFault) else entry.kind

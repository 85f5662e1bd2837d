"""The faults that involve several endpoints of a cluster, and the record of all of its faults.

Every cut and every heal is verified before the call returns.
"""

from collections.abc import Collection, Iterable, Iterator
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING, Protocol, cast

from msgspec import structs

from cutheal.execution.ctrl_c import interrupt_deferred
from cutheal.harness.cluster.cut_scope import CutScope
from cutheal.harness.cluster.deployment import Deployment
from cutheal.harness.cluster.nodes.node import Node
from cutheal.harness.cluster.roster import Endpoint
from cutheal.harness.cluster.snapshot import take_snapshot
from cutheal.harness.cluster.waiting.waits import ConditionNotMet
from cutheal.harness.faults.active import ActiveCut, ActiveFault, record_instant_fault
from cutheal.harness.faults.catalog import CutOneWay, Isolate, PartitionNodes
from cutheal.harness.faults.cause import with_cause
from cutheal.harness.faults.cut import Cut
from cutheal.harness.faults.facts import FaultFacts, FaultKind
from cutheal.harness.faults.model import NetworkFault
from cutheal.harness.faults.selector import describe_selected_cut
from cutheal.harness.faults.topology import Grudge, groups
from cutheal.harness.network.modes import require_switch
from cutheal.harness.network.traffic_wait import await_traffic
from cutheal.harness.programs.protocol import Capability

if TYPE_CHECKING:
    from cutheal.harness.machine.disks.disk_control import LostPower

__tracebackhide__ = True  # errors point at the test's own line; --full-trace shows these frames too

PROXY_BACKEND_REPLACED = "proxy backend restarted: all connections were closed"
"""The nodes experience that restart as a fault, so it is recorded as one."""


class Recorder(Protocol):
    """An observer of the faults and nodes of a cluster."""

    def begin(self, fault: ActiveFault) -> None:
        """Record a fault that has just been verified."""

    def follow(self, node: Node) -> None:
        """Record the state changes of a node from now on."""


class ClusterFaults:
    """Injects and heals faults. `Cluster` documents what each method promises and raises."""

    def __init__(self, deployment: Deployment) -> None:
        self._deployment = deployment
        self.injected: list[ActiveFault] = []
        """All network, clock and disk faults so far, including those that are healed."""
        self.recordings: list[Recorder] = []
        """The observers that are notified of new faults and nodes."""
        self.untested: dict[object, str] = {}
        """Why a trigger or a cut of single requests has tested nothing, if no exception has said so yet."""
        if deployment.proxies:
            deployment.proxies.on_restored = lambda: record_instant_fault(PROXY_BACKEND_REPLACED, self.record)
        deployment.on_fault = self.record

    def partition(self, sides: Iterable[Collection[Endpoint]], cut: Cut | str, scope: CutScope) -> ActiveCut:
        """Partition the network, so that endpoints on different sides cannot reach each other."""
        return self._inject_shape(PartitionNodes(sides=self.names_of_sides(sides)), cut, scope)

    def isolate(self, node: Endpoint, cut: Cut | str, scope: CutScope) -> ActiveCut:
        """Cut one endpoint, or all nodes of a system, off from all others, in both directions."""
        if (inside := self._deployment.with_systems_expanded([node])) != [node]:
            outside = [name for name in self._deployment.links.names if name not in inside]
            return self.partition([inside, outside], cut, scope)
        return self._inject_shape(Isolate(node=self._deployment.name_of(node)), cut, scope)

    def cut(self, source: Endpoint, target: Endpoint, cut: Cut | str, scope: CutScope) -> ActiveCut:
        """Cut only the direction from `source` to `target`."""
        name_of = self._deployment.name_of
        return self._inject_shape(CutOneWay(source=name_of(source), target=name_of(target)), cut, scope)

    def grudge(
        self,
        grudge: Grudge | Collection[tuple[Endpoint, Endpoint]],
        cut: Cut | str,
        description: str,
        scope: CutScope,
    ) -> ActiveCut:
        """Inject a partition of any shape. `description` names it in reports."""
        shape = cast("Grudge", grudge) if hasattr(grudge, "edges") else self._grudge_of_pairs(grudge)
        return self._inject(shape, cut, description, FaultFacts(FaultKind.GRUDGE), scope)

    def _grudge_of_pairs(self, given: object) -> Grudge:
        pairs = list(given) if isinstance(given, Iterable) else []
        if not pairs or not all(map(_is_pair, pairs)):
            raise TypeError(
                'grudge: expected (source, target) pairs such as [("s1", "s2")], or a shape such as '
                f"bridge(cluster.nodes), got {given!r}"
            )
        name_of = self._deployment.name_of
        return Grudge(tuple(sorted({(name_of(source), name_of(target)) for source, target in pairs})))

    def names_of_sides(self, sides: Iterable[Collection[Endpoint]]) -> tuple[tuple[str, ...], ...]:
        """Return the sides of a partition with the name of each endpoint."""
        listed = [list(side) if isinstance(side, Iterator) else side for side in sides]  # read twice
        groups(*listed)  # This rejects a side that is not a list, before a string is split into letters.
        expanded = map(self._deployment.with_systems_expanded, listed)
        return tuple(tuple(map(self._deployment.name_of, side)) for side in expanded)

    def lose_power(self, seed: int | None = None) -> dict[str, LostPower]:
        """Cut the power of all nodes at once, and return what each one lost."""
        # Each step covers all nodes before the next begins, so that none runs on while another is killed.
        for node in self._deployment.nodes:
            node.injector.check_power(seed)
        with interrupt_deferred():
            for node in self._deployment.nodes:
                node.injector.block_io()
            for node in self._deployment.nodes:
                node.injector.freeze()
            return {node.name: node.lose_power(seed) for node in self._deployment.nodes}

    def heal(self) -> None:
        """Heal every network, clock and disk fault, and verify the result."""
        active = [fault for fault in self.injected if fault.ended is None]
        steps = [fault.await_traffic for fault in active]
        steps += [fault.heal for fault in active if not fault.edges]
        steps.append(self._deployment.links.heal_all)
        errors = []
        for step in steps:
            try:
                step()
            except Exception as error:  # noqa: BLE001 - raised below
                errors.append(error)
        if errors:
            first, *others = errors
            for other in others:
                first.add_note(f"and {type(other).__name__}: {other}")
            raise first

    def take_untested(self) -> list[str]:
        """Return the messages of `untested`, and forget them."""
        untested, self.untested = self.untested, {}
        return list(untested.values())

    def record(self, fault: ActiveFault) -> None:
        """Add a verified fault to all records of the cluster."""
        self.injected.append(fault)
        is_announced = fault.edges or fault.facts.kind is FaultKind.POWER_LOSS
        if not is_announced:
            self._deployment.node_warnings.before_fault()
        for recording in self.recordings:
            recording.begin(fault)

    def _inject_shape(self, shape: NetworkFault, cut: Cut | str, scope: CutScope) -> ActiveCut:
        return self._inject(shape.grudge(self._deployment.links.names), cut, shape.label, shape.facts, scope)

    def _inject(
        self, grudge: Grudge, cut: Cut | str, description: str, facts: FaultFacts, scope: CutScope
    ) -> ActiveCut:
        """Cut the edges of a grudge, and record the fault."""
        self._deployment.require(description, Capability.DIAL_MAP)
        cut = Cut.parse(cut)
        if scope.port is not None:
            cut = replace(cut, port=scope.port)
        selector = scope.selector_for(cut)
        # Reports conclude from a bare kind, such as "reset", that nothing got through.
        summary = str(cut) + (
            "" if selector is None else describe_selected_cut(cut, selector, scope.matching)
        )
        description = with_cause(f"{description} ({summary})")
        self._deployment.node_warnings.before_fault()
        if selector is None:
            fault = self._deployment.links.cut(grudge.edges, cut, description, self._explain)
            is_idle = partial(self._deployment.links.is_idle, fault)
            fault.traffic_wait = partial(await_traffic, fault, is_idle)
        else:
            network = require_switch(
                self._deployment.links, "selecting requests with matching=, times= or after="
            )
            fault = network.cut_requests(grudge.edges, cut, selector, description, self._explain)
            fault.on_hidden_error = lambda error: self.untested.update({fault: str(error)})
        fault.facts = structs.replace(facts, cut=summary)
        try:
            self.record(fault)
        except BaseException:  # The caller never gets the fault, and so could not heal it.
            fault.traffic_wait = None
            fault.heal()
            raise
        return fault

    def _explain(self, raised: Exception) -> str:
        """Describe the cluster under a fault. The message of a failed wait already contains that."""
        return (
            ""
            if isinstance(raised, ConditionNotMet)
            else f":\n{take_snapshot(self._deployment, in_full=True).text()}"
        )

    def selective_cuts(self) -> list[ActiveCut]:
        """Return the active cuts that select single requests."""
        cuts = (fault for fault in self.injected if isinstance(fault, ActiveCut))
        return [cut for cut in cuts if cut.selector and cut.ended is None]


def _is_pair(value: object) -> bool:
    match value:
        case (source, target):
            return all(isinstance(end, str) or hasattr(end, "name") for end in (source, target))
        case _:
            return False

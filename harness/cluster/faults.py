"""The faults that involve several endpoints of a cluster, and the record of all of its faults.

Every cut and every heal is verified before the call returns.
"""

from collections.abc import Collection, Iterator
from dataclasses import replace
from typing import Protocol

from msgspec import structs

from cutheal.harness.cluster.cut_scope import CutScope, require_switch
from cutheal.harness.cluster.deployment import Deployment
from cutheal.harness.cluster.nodes.node import Node
from cutheal.harness.cluster.roster import Endpoint
from cutheal.harness.cluster.snapshot import take_snapshot
from cutheal.harness.cluster.strict import raise_no_traffic
from cutheal.harness.cluster.waiting.waits import ConditionNotMet
from cutheal.harness.faults.active import ActiveCut, ActiveFault, record_instant_fault
from cutheal.harness.faults.cause import with_cause
from cutheal.harness.faults.cut import Cut
from cutheal.harness.faults.facts import FaultFacts, FaultKind
from cutheal.harness.faults.selector import Matching, Times, describe_selector
from cutheal.harness.faults.topology import Grudge, groups, one_way
from cutheal.harness.machine.disks.disk_control import LostPower
from cutheal.harness.programs.protocol import Capability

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

    def __init__(self, deployment: Deployment, *, is_strict: bool) -> None:
        self._deployment = deployment
        self._is_strict = is_strict
        self.injected: list[ActiveFault] = []
        """All network, clock and disk faults so far, including those that are healed."""
        self.recordings: list[Recorder] = []
        """The observers that are notified of new faults and nodes."""
        self.untested: dict[object, str] = {}
        """Why a trigger or a cut of single requests has tested nothing, if no exception has said so yet."""
        deployment.links.on_restored = lambda: record_instant_fault(PROXY_BACKEND_REPLACED, self.record)
        deployment.on_fault = self.record

    def partition(
        self,
        *sides: Collection[Endpoint],
        cut: Cut | str = Cut.BLACKHOLE,
        port: int | None = None,
        matching: Matching | None = None,
        times: Times | None = None,
        after: int | None = None,
    ) -> ActiveCut:
        """Partition the network, so that endpoints on different sides cannot reach each other."""
        sides = tuple(list(side) if isinstance(side, Iterator) else side for side in sides)  # read twice
        groups(*sides)  # This rejects a side that is not a list, before a string is split into letters.
        names = [[self._deployment.name_of(endpoint) for endpoint in side] for side in sides]
        label = " | ".join("{" + ", ".join(side) + "}" for side in names)
        facts = FaultFacts(FaultKind.PARTITION, sides=tuple(map(tuple, names)))
        scope = CutScope(port, matching, times, after)
        return self._inject(groups(*names), cut, f"partition {label}", facts, scope)

    def isolate(
        self,
        node: Endpoint,
        cut: Cut | str = Cut.BLACKHOLE,
        *,
        port: int | None = None,
        matching: Matching | None = None,
        times: Times | None = None,
        after: int | None = None,
    ) -> ActiveCut:
        """Cut one endpoint off from all others, in both directions."""
        name = self._deployment.name_of(node)
        others = [other for other in self._deployment.links.names if other != name]
        facts = FaultFacts(FaultKind.ISOLATION, nodes=(name,))
        scope = CutScope(port, matching, times, after)
        return self._inject(groups([name], others), cut, f"isolate {name}", facts, scope)

    def cut(
        self,
        source: Endpoint,
        target: Endpoint,
        cut: Cut | str = Cut.BLACKHOLE,
        *,
        port: int | None = None,
        matching: Matching | None = None,
        times: Times | None = None,
        after: int | None = None,
    ) -> ActiveCut:
        """Cut only the direction from `source` to `target`."""
        source_name = self._deployment.name_of(source)
        target_name = self._deployment.name_of(target)
        facts = FaultFacts(FaultKind.ONE_WAY, nodes=(source_name, target_name))
        grudge = one_way([source_name], [target_name])
        scope = CutScope(port, matching, times, after)
        return self._inject(grudge, cut, f"cut {source_name} -> {target_name}", facts, scope)

    def grudge(
        self,
        grudge: Grudge,
        cut: Cut | str = Cut.BLACKHOLE,
        description: str = "grudge",
        *,
        port: int | None = None,
        matching: Matching | None = None,
        times: Times | None = None,
        after: int | None = None,
    ) -> ActiveCut:
        """Inject a partition of any shape. `description` names it in reports."""
        scope = CutScope(port, matching, times, after)
        return self._inject(grudge, cut, description, FaultFacts(FaultKind.GRUDGE), scope)

    def lose_power(self, seed: int | None = None) -> dict[str, LostPower]:
        """Cut the power of all nodes at once, and return what each one lost."""
        # Each step covers all nodes before the next begins, so that none runs on while another is killed.
        for node in self._deployment.nodes:
            node.injector.check_power(seed)
        for node in self._deployment.nodes:
            node.injector.block_io()
        for node in self._deployment.nodes:
            node.injector.freeze()
        return {node.name: node.lose_power(seed) for node in self._deployment.nodes}

    def heal(self) -> None:
        """Heal every network, clock and disk fault, and verify the result."""
        active = [fault for fault in self.injected if fault.ended is None]
        steps = [fault.heal for fault in active if not fault.edges]
        steps.append(self._deployment.links.heal_all)
        # The cuts have ended together by now. Healing each again only reports those that affected no traffic.
        steps += [fault.heal for fault in active if fault.on_no_effect]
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
        for recording in self.recordings:
            recording.begin(fault)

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
        summary = str(cut) if selector is None else f"{cut} for {describe_selector(selector, scope.matching)}"
        description = with_cause(f"{description} ({summary})")
        if selector is None:
            fault = self._deployment.links.cut(grudge.edges, cut, description, self._explain)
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
            fault.heal()
            raise
        if self._is_strict:
            fault.on_no_effect = raise_no_traffic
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

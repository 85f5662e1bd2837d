"""Triggers, which tie a fault to an event instead of a time: `cluster.on_log(...).kill()`."""

import re
from collections.abc import Callable, Collection
from dataclasses import replace
from functools import partial
from itertools import product
from typing import NoReturn

from msgspec import structs

from cutheal.harness.cluster.cut_scope import CutScope
from cutheal.harness.cluster.nodes.node import Node
from cutheal.harness.cluster.nodes.state import UP
from cutheal.harness.cluster.parts import ClusterParts
from cutheal.harness.cluster.roster import Endpoint
from cutheal.harness.cluster.triggers.actions import EVENT_NODE, FaultAction
from cutheal.harness.cluster.triggers.armed_fault import ArmedFault, ArmedFaults
from cutheal.harness.cluster.triggers.log_watch import LogWatch
from cutheal.harness.cluster.triggers.triggered_fault import TriggeredFault
from cutheal.harness.faults.catalog import CutOneWay, Isolate, KillNode, PartitionNodes, PauseNode
from cutheal.harness.faults.cut import Cut
from cutheal.harness.faults.events import EventWatch, compile_log_pattern, describe_log_event
from cutheal.harness.faults.model import Fault, NetworkFault, NodeFault
from cutheal.harness.faults.parameters import require_integer
from cutheal.harness.faults.selector import make_selector
from cutheal.harness.faults.topology import one_way
from cutheal.harness.network.modes import require_switch
from cutheal.harness.network.namespaces.message_watch import MessageWatch
from cutheal.harness.network.namespaces.selective_cuts import make_watch
from cutheal.harness.programs.protocol import Capability, require

__tracebackhide__ = True  # errors point at the test's own line; --full-trace shows these frames too

_NO_FAULT_ADVICE = "call kill(), pause(), isolate(), partition() or cut() on it"


class Trigger:
    """An event for which a fault can wait. Nothing happens until you call one of its methods.

    Each method arms a fault and returns at once. Where it takes a node, the default is the node that logs
    the line or is about to receive the message. With `for_s`, the fault ends by itself after that many scaled
    seconds. Otherwise it lasts until its `with` block ends.

    Example:
        with cluster.on_log("became leader").kill(for_s=1):
            cluster.run_for(30)
    """

    def __init__(
        self,
        cluster: ClusterParts,
        all_armed: list[ArmedFault],
        event: str,
        event_node: str | None,
        open_watch: Callable[[], EventWatch],
    ) -> None:
        self._cluster = cluster
        self._deployment = cluster.deployment
        self._all_armed = all_armed
        self._event = event
        self._event_node = event_node
        """The node at which the event happens, or None if it can be any."""
        self._open_watch = open_watch
        cluster.faults.untested[self] = f"the trigger {event} has no fault; {_NO_FAULT_ADVICE}"

    def __repr__(self) -> str:
        return f"<trigger {self._event}>"

    def __enter__(self) -> NoReturn:
        self._mark_used()
        raise TypeError(f"a trigger needs a fault before `with` can enter it; {_NO_FAULT_ADVICE}")

    def __exit__(self, *_: object) -> None:
        """Do nothing. Without this method, `with` would fail before `__enter__` can give its advice."""

    def kill(self, node: Node | str | None = None, *, for_s: float | None = None) -> TriggeredFault:
        """Kill a node at the event, and restart it when the fault ends.

        Example:
            with cluster.on_log("sending snapshot", node=s1).kill(s3) as fault:
                fault.wait(within_s=60)
        """
        return self._arm_node_fault(KillNode(node=self._node_name(node)), for_s)

    def pause(self, node: Node | str | None = None, *, for_s: float | None = None) -> TriggeredFault:
        """Pause a node at the event, and resume it when the fault ends.

        Example:
            with cluster.on_log("became leader").pause(for_s=10):
                cluster.run_for(60)
        """
        return self._arm_node_fault(PauseNode(node=self._node_name(node)), for_s)

    def isolate(
        self, node: Endpoint | None = None, cut: Cut | str = Cut.BLACKHOLE, *, for_s: float | None = None
    ) -> TriggeredFault:
        """Cut one endpoint off from all others at the event. See `Cluster.isolate`.

        Example:
            with cluster.on_log("became leader").isolate():
                cluster.run_for(60)
        """
        self._mark_used()
        name = EVENT_NODE if node is None else self._endpoint_name(node)
        return self._arm_cut(Isolate(node=name), cut, for_s)

    def partition(
        self, *sides: Collection[Endpoint], cut: Cut | str = Cut.BLACKHOLE, for_s: float | None = None
    ) -> TriggeredFault:
        """Partition the network at the event. See `Cluster.partition`.

        Example:
            with cluster.on_log("preparing commit").partition([s1], [s2, s3]):
                cluster.run_for(60)
        """
        self._mark_used()
        names = self._cluster.faults.names_of_sides(sides)
        known_names = tuple(tuple(map(self._endpoint_name, side)) for side in names)
        return self._arm_cut(PartitionNodes(sides=known_names), cut, for_s)

    def cut(
        self,
        source: Endpoint,
        target: Endpoint,
        cut: Cut | str = Cut.BLACKHOLE,
        *,
        for_s: float | None = None,
    ) -> TriggeredFault:
        """Cut only the direction from `source` to `target` at the event. See `Cluster.cut`.

        Example:
            with cluster.on_log("preparing commit").cut(s2, s1):
                cluster.run_for(60)
        """
        self._mark_used()
        source_name, target_name = self._endpoint_name(source), self._endpoint_name(target)
        one_way([source_name], [target_name])  # This rejects a cut from an endpoint to itself.
        return self._arm_cut(CutOneWay(source=source_name, target=target_name), cut, for_s)

    def _mark_used(self) -> None:
        self._cluster.faults.untested.pop(self, None)

    def _node_name(self, node: Node | str | None) -> str:
        self._mark_used()
        return EVENT_NODE if node is None else self._deployment.node(node).name

    def _endpoint_name(self, endpoint: Endpoint) -> str:
        return _endpoint_name(self._cluster, endpoint)

    def _arm_node_fault(self, fault: NodeFault, for_s: float | None) -> TriggeredFault:
        """Arm a fault. Raise Unsupported if it can only hit nodes that forbid it."""
        call = f"{fault.name} {self._event}"
        self._deployment.require(call)
        name = self._event_node if fault.node == EVENT_NODE else fault.node
        programs = [node.program for node in self._cluster.nodes if name in (None, node.name)]
        if fault.needs and programs and not any(fault.needs in program.capabilities for program in programs):
            require(programs[0], Capability(fault.needs), call)
        return self._arm(fault, for_s)

    def _arm_cut(self, shape: NetworkFault, cut: Cut | str, for_s: float | None) -> TriggeredFault:
        self._deployment.require(f"a cut {self._event}", Capability.DIAL_MAP)
        kind = Cut.parse(cut)
        return self._arm(structs.replace(shape, cut=str(replace(kind, port=None)), port=kind.port), for_s)

    def _describe(self, fault: Fault) -> str:
        if self._event_node is not None:
            fault = fault.with_targets({EVENT_NODE: (self._event_node,)})
        event = self._event.replace(EVENT_NODE, "it", 1) if EVENT_NODE in fault.targets else self._event
        return f"{fault} {event}"

    def _arm(self, fault: Fault, for_s: float | None) -> TriggeredFault:
        if for_s is not None:
            self._deployment.timeouts.real_s(for_s, "for_s")  # This rejects an invalid duration.
        action = FaultAction(self._cluster, fault)
        armed = ArmedFault(self._cluster, self._describe(fault), self._open_watch, action, for_s)
        self._all_armed.append(armed)
        return TriggeredFault(self._cluster, armed, self._all_armed)


class Triggers:
    """Creates the triggers of one test."""

    def __init__(self, cluster: ClusterParts) -> None:
        self._cluster = cluster
        self._armed = cluster.features[ArmedFaults].waiting

    def on_log(
        self,
        pattern: str | re.Pattern[str],
        node: Node | str | None,
        after: int,
    ) -> Trigger:
        """Return the trigger of `Cluster.on_log`."""
        cluster = self._cluster
        expression = compile_log_pattern(pattern)
        require_integer("after", after, least=0)
        only = None if node is None else cluster.deployment.node(node)

        def open_watch() -> LogWatch:
            nodes = cluster.nodes if only is None else [only]
            return LogWatch({node.name: node.log for node in nodes}, expression, after)

        name = only.name if only else None
        return Trigger(
            cluster, self._armed, describe_log_event(expression.pattern, name, after), name, open_watch
        )

    def on_message(
        self,
        source: Endpoint | None,
        target: Endpoint | None,
        scope: CutScope,
    ) -> Trigger:
        """Return the trigger of `Cluster.on_message`."""
        cluster = self._cluster
        switch = require_switch(cluster.deployment.links, "cluster.on_message()").hosts.switch
        selector = make_selector(scope.matching, scope.times, scope.after)
        assert selector is not None
        if selector.pattern is not None and selector.pattern.search(b""):
            raise ValueError(
                f"matching: {scope.matching!r} matches the empty string; omit it for any message"
            )
        replace(Cut.BLACKHOLE, port=scope.port)  # This rejects an invalid port.
        sources = cluster.names if source is None else [_endpoint_name(cluster, source)]
        nodes = [node.name for node in cluster.nodes]
        targets = nodes if target is None else [_endpoint_name(cluster, target)]
        edges = [edge for edge in product(sources, targets) if edge[0] != edge[1]]
        if not edges:
            raise ValueError(f"expected a source and a target that differ, got {sources[0]} for both")

        message = "a message"
        if scope.matching is not None:
            message += f" matching {getattr(scope.matching, 'pattern', scope.matching)!r}"
        if scope.port is not None:
            message += f" on port {scope.port}"
        event = f"before {'a node' if target is None else targets[0]} receives {message}"
        if source is not None:
            event += f" from {sources[0]}"
        if selector.after:
            event += f", after the first {selector.after:,}"
        watch = make_watch(edges, selector, scope.port)
        if source is None:
            watch = structs.replace(watch, targets_of_any_host=tuple(targets))
        open_watch = partial(MessageWatch, switch, watch, message, partial(_was_down, cluster))
        return Trigger(cluster, self._armed, event, None if target is None else targets[0], open_watch)


def _was_down(cluster: ClusterParts, name: str, at: float) -> bool:
    """Return whether an endpoint is a node that had exited at a time, and no other node shares its host."""
    if name in require_switch(cluster.deployment.links, "cluster.on_message()").hosts.guests.values():
        return False
    state = next((node.state for node in cluster.nodes if node.name == name), None)
    if state is None or state.settled_condition() in UP:
        return False
    # Another trigger may have killed it for the same message. Any other exit can be noticed late.
    since, _ = state.conditions[-1]
    return since <= at or since not in state.causes


def _endpoint_name(cluster: ClusterParts, endpoint: Endpoint) -> str:
    name = cluster.deployment.name_of(endpoint)
    if name not in cluster.names:
        raise ValueError(f"expected one of {', '.join(cluster.names)}, got {name}")
    return name

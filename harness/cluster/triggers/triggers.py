"""Triggers, which tie a fault to an event instead of a time: `cluster.on_log(...).kill()`."""

import re
from collections.abc import Callable, Collection
from contextlib import ExitStack
from dataclasses import replace
from functools import partial
from itertools import product
from typing import NoReturn

from msgspec import structs

from cutheal.harness.cluster.cut_scope import CutScope, require_switch
from cutheal.harness.cluster.nodes.node import Node
from cutheal.harness.cluster.parts import ClusterParts
from cutheal.harness.cluster.roster import Endpoint
from cutheal.harness.cluster.triggers.actions import CutAction, KillAction, PauseAction
from cutheal.harness.cluster.triggers.armed_fault import Action, ArmedFault
from cutheal.harness.cluster.triggers.log_watch import LogWatch
from cutheal.harness.cluster.triggers.triggered_fault import TriggeredFault
from cutheal.harness.faults.cut import Cut
from cutheal.harness.faults.events import EventWatch, compile_log_pattern, describe_log_event
from cutheal.harness.faults.parameters import require_integer
from cutheal.harness.faults.selector import make_selector
from cutheal.harness.faults.topology import groups, one_way
from cutheal.harness.machine.processes.process import ProcessState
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
        target = self._process_target(node, "kill", Capability.KILL)
        description = self._describe("kill", target.name if target else None)
        return self._arm(description, KillAction(self._cluster, target), for_s)

    def pause(self, node: Node | str | None = None, *, for_s: float | None = None) -> TriggeredFault:
        """Pause a node at the event, and resume it when the fault ends.

        Example:
            with cluster.on_log("became leader").pause(for_s=10):
                cluster.run_for(60)
        """
        target = self._process_target(node, "pause", Capability.PAUSE)
        description = self._describe("pause", target.name if target else None)
        return self._arm(description, PauseAction(self._cluster, target), for_s)

    def isolate(
        self, node: Endpoint | None = None, cut: Cut | str = Cut.BLACKHOLE, *, for_s: float | None = None
    ) -> TriggeredFault:
        """Cut one endpoint off from all others at the event. See `Cluster.isolate`.

        Example:
            with cluster.on_log("became leader").isolate():
                cluster.run_for(60)
        """
        self._mark_used()
        name = None if node is None else self._endpoint_name(node)
        kind = self._parse_cut(cut)
        action = CutAction(lambda event_node: self._cluster.faults.isolate(name or event_node, kind))
        return self._arm(self._describe("isolate", name, f" ({kind})"), action, for_s)

    def partition(
        self, *sides: Collection[Endpoint], cut: Cut | str = Cut.BLACKHOLE, for_s: float | None = None
    ) -> TriggeredFault:
        """Partition the network at the event. See `Cluster.partition`.

        Example:
            with cluster.on_log("preparing commit").partition([s1], [s2, s3]):
                cluster.run_for(60)
        """
        self._mark_used()
        groups(*sides)  # This rejects a side that is not a list, before a string is split into letters.
        names = [[self._endpoint_name(endpoint) for endpoint in side] for side in sides]
        label = " | ".join("{" + ", ".join(side) + "}" for side in names)
        kind = self._parse_cut(cut)
        action = CutAction(lambda _: self._cluster.faults.partition(*names, cut=kind))
        return self._arm(f"partition {label} ({kind}) {self._event}", action, for_s)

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
        kind = self._parse_cut(cut)
        action = CutAction(lambda _: self._cluster.faults.cut(source_name, target_name, kind))
        return self._arm(f"cut {source_name} -> {target_name} ({kind}) {self._event}", action, for_s)

    def _mark_used(self) -> None:
        self._cluster.faults.untested.pop(self, None)

    def _process_target(self, node: Node | str | None, verb: str, capability: Capability) -> Node | None:
        """Return the node that a call names. Raise Unsupported if it can only hit nodes that forbid it."""
        self._mark_used()
        call = f"{verb} {self._event}"
        self._deployment.require(call)
        target = None if node is None else self._deployment.node(node)
        name = target.name if target else self._event_node
        programs = [other.program for other in self._cluster.nodes if name in (None, other.name)]
        if programs and not any(capability in program.capabilities for program in programs):
            require(programs[0], capability, call)
        return target

    def _endpoint_name(self, endpoint: Endpoint) -> str:
        return _endpoint_name(self._cluster, endpoint)

    def _parse_cut(self, cut: Cut | str) -> Cut:
        self._deployment.require(f"a cut {self._event}", Capability.DIAL_MAP)
        return Cut.parse(cut)

    def _describe(self, verb: str, name: str | None, detail: str = "") -> str:
        if target := name or self._event_node:
            return f"{verb} {target}{detail} {self._event}"
        return f"{verb} a node{detail} {self._event.replace('a node', 'it', 1)}"

    def _arm(self, description: str, action: Action, for_s: float | None) -> TriggeredFault:
        if for_s is not None:
            self._deployment.timeouts.real_s(for_s, "for_s")  # This rejects an invalid duration.
        armed = ArmedFault(self._cluster, description, self._open_watch, action, for_s)
        self._all_armed.append(armed)
        return TriggeredFault(self._cluster, armed, self._all_armed)


class Triggers:
    """Creates the triggers of one test, and ends those that it leaves behind."""

    def __init__(self, cluster: ClusterParts) -> None:
        self._cluster = cluster
        self._armed: list[ArmedFault] = []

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
        open_watch = partial(MessageWatch, switch, watch, message, partial(_is_down, cluster))
        return Trigger(cluster, self._armed, event, None if target is None else targets[0], open_watch)

    def end_all(self, *, requires_events: bool) -> None:
        """Disarm what the test has left waiting for an event, and optionally raise if that never came."""
        all_armed = self._armed.copy()
        self._armed.clear()
        with ExitStack() as steps:
            for armed in all_armed:
                if requires_events:
                    steps.callback(armed.require_started)
                steps.callback(armed.disarm)
            for cut in self._cluster.faults.selective_cuts() if requires_events else ():
                steps.callback(cut.heal)


def _is_down(cluster: ClusterParts, name: str) -> bool:
    """Return whether an endpoint is a node whose processes have exited, and no other node shares its host."""
    if name in require_switch(cluster.deployment.links, "cluster.on_message()").hosts.guests.values():
        return False
    conditions = [node.state.settled_condition() for node in cluster.nodes if node.name == name]
    return any(condition not in (ProcessState.RUNNING, ProcessState.PAUSED) for condition in conditions)


def _endpoint_name(cluster: ClusterParts, endpoint: Endpoint) -> str:
    name = cluster.deployment.name_of(endpoint)
    if name not in cluster.names:
        raise ValueError(f"expected one of {', '.join(cluster.names)}, got {name}")
    return name

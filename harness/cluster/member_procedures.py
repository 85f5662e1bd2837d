"""Calls the `join=` and `leave=` of a program, or the methods of a system, until they have succeeded."""

import inspect
from collections.abc import Callable, Generator
from contextlib import suppress

from cutheal.execution.coroutines import resolve_awaitable
from cutheal.harness.cluster.nodes.host_sockets import outside_hosts
from cutheal.harness.cluster.nodes.node import Node
from cutheal.harness.cluster.nodes.startup import boot_timeout_s
from cutheal.harness.cluster.roster import Roster
from cutheal.harness.cluster.waiting.waits import Waits
from cutheal.harness.faults.cause import maintenance
from cutheal.harness.programs.protocol import MemberProcedure, Unsupported

__tracebackhide__ = True  # errors point at the test's own line; --full-trace shows these frames too

MIN_WITHIN_REAL_S = 60.0
"""A change may have to wait for an election and a copy of the data, even if a start is quick."""


class MemberProcedures:
    """Runs a procedure from its beginning again and again, so it has to ask before it repeats a step."""

    def __init__(self, roster: Roster, waits: Waits) -> None:
        self._roster = roster
        self._waits = waits

    def join(self, node: Node, *, start: Callable[[], None]) -> None:
        """Make a node a member. It is started at the procedure's `yield`, or else before the procedure."""
        procedure = node.state.spec.join
        if not inspect.isgeneratorfunction(procedure):
            start()
        if procedure:
            self._repeat(f"{node.name} to join", procedure, node, at_yield=start)
            start()  # A generator may return early.

    def leave(self, node: Node, *, stop: Callable[[], None]) -> None:
        """End a node's membership. It is stopped at the procedure's `yield`, if that has one."""
        if procedure := node.state.spec.leave:
            self._repeat(f"{node.name} to leave", procedure, node, at_yield=stop)

    def is_out_of_reach(self, node: Node) -> bool:
        """Return whether cuts separate a node from all of its peers."""
        peers = self._peers(node)
        return bool(peers) and not self._waits.leaders.reachable_from(node, peers)

    def _repeat(
        self, name: str, procedure: MemberProcedure, node: Node, at_yield: Callable[[], None]
    ) -> None:
        from cutheal.harness.cluster.systems.formation import NotYet  # noqa: PLC0415 - optional part

        def call(step: Callable[[], object]) -> object:
            try:
                with outside_hosts(), maintenance():
                    return step()
            except self._roster.plan.no_answer as error:
                raise NotYet(str(error) or type(error).__name__) from None

        def attempt() -> None:
            others = self._others(node)
            if not others:
                raise Unsupported(f"no other node is running, so there is none for {name}")
            result = call(lambda: resolve_awaitable(procedure(node, others)))
            if isinstance(result, Generator):
                result = _drive(result, call, at_yield)
            if result is False:
                raise NotYet("the function has returned False")

        time_scale = self._roster.timeouts.time_scale
        within_s = max(boot_timeout_s(node.state.spec, time_scale), MIN_WITHIN_REAL_S / time_scale)
        self._waits.repeat_step(name, attempt, within_s)

    def _peers(self, node: Node) -> list[Node]:
        """Return the other nodes of its whole system, or else of the cluster."""
        nodes = self._roster.nodes_of(node.state.part) if node.state.part else self._roster.nodes
        return [other for other in nodes if other is not node]

    def _others(self, node: Node) -> list[Node]:
        """Return the running peers: the leader, then connected ones, and first those with its program."""
        leaders, family = self._waits.leaders, node.state.spec.family
        running = [peer for peer in self._peers(node) if peer.is_running]
        connected, leader = leaders.connected(running), None
        with suppress(Unsupported):
            leader = self._waits.leader(among=running) if running else None
        return sorted(
            running,
            key=lambda peer: (peer is not leader, peer not in connected, peer.state.spec.family != family),
        )


def _drive(
    steps: Generator[object, None, object],
    call: Callable[[Callable[[], object]], object],
    at_yield: Callable[[], None],
) -> object:
    """Run a generator to its end, and return its result."""
    try:
        while True:
            call(lambda: next(steps))
            at_yield()
    except StopIteration as end:
        return end.value

"""Drives a whole system towards being formed, and explains a start that its settings have ruined."""

import re
from collections.abc import Callable, Mapping, Sequence

from cutheal.execution.coroutines import resolve_awaitable
from cutheal.harness.cluster.leaders.leader_finder import LeaderFinder
from cutheal.harness.cluster.nodes.host_sockets import outside_hosts
from cutheal.harness.cluster.nodes.node import Node
from cutheal.harness.cluster.roster import Roster
from cutheal.harness.faults.cause import maintenance
from cutheal.harness.machine.logs.logs import Mark
from cutheal.harness.plan.group import Part
from cutheal.harness.programs.protocol import ProgramError
from cutheal.outcomes.verdicts import Case, Observations

__tracebackhide__ = True  # errors point at the test's own line; --full-trace shows these frames too


class NotYet(Exception):
    """A step of a system has to be repeated. The message says what is still missing."""


class Formation:
    """The steps of one system that may have to be repeated. Each raises `NotYet` until it has succeeded."""

    def __init__(self, roster: Roster, leaders: LeaderFinder, part: Part) -> None:
        self._leaders = leaders
        self._no_answer = roster.plan.no_answer
        self.part = roster.present(part)
        self.nodes = roster.nodes_of(part)

    def advance(self) -> Node:
        """Take the system's next step of forming. Once it needs none, return the node that takes a write."""
        if stopped := [node for node in self.nodes if not node.is_running]:
            raise NotYet(f"{stopped[0].name} is {stopped[0].condition}")
        processes = {node: node.process for node in self.nodes}
        if missing := self._call(lambda: self.part.system.form(self.nodes)):
            for node in (node for node in self.nodes if node.process is not processes[node]):
                node.state.on_progress(f"cutheal has restarted {node.name}: {missing}")
            raise NotYet(missing)
        return self.writer(self.nodes, None)

    def writer(self, among: Sequence[Node], key: str | None) -> Node:
        """Return the leader among some nodes, after it has accepted a write."""
        leader = self._leader(among, key)
        others = [node for node in among if node.is_running and node is not leader]
        try:
            refusal: object = self._call(lambda: self.part.system.write(leader, others, key))
        except NotYet as error:
            refusal = error
        if refusal:
            raise NotYet(f"{leader.name} accepts no write: {refusal}")
        return leader

    def log_positions(self, leader: Node, key: str | None) -> Mapping[Node, int]:
        """Return how much of the leader's log it has itself, and each replica that it can reach."""
        others = [node for node in self._leaders.reachable_from(leader, self.nodes) if node.is_running]
        return self._call(lambda: self.part.system.log_positions(leader, others, key))

    def failover_problem(self, old: Node, key: str | None) -> str | None:
        """Return why no successor of a node could accept writes, or None if one can."""
        return self._call(lambda: self.part.system.failover_problem(old, self.survivors(old), key))

    def promote(self, old: Node) -> None:
        """Replace a leader that has been removed, unless the system does that itself."""
        self._call(lambda: self.part.system.promote(old, self.survivors(old)))

    def hand_over(self, old: Node, key: str | None) -> bool:
        """Make the leader step down, and return whether the server has a procedure for that."""
        return self._call(lambda: self.part.system.hand_over(old, self.survivors(old), key))

    def hold_writes(self, leader: Node) -> bool | Callable[[], object]:
        """Make the leader leave writes unanswered before a kill or a silence, and return whether it can.

        A server that holds a write before applying it returns a function that lets the held writes be
        applied. Call that function after the replies have been cut off.
        """
        return self._call(lambda: self.part.system.hold_writes(leader))

    def primary(self, current: str | None) -> str | None:
        """Return the node for the primary address: the leader or, without one, a node that is healthy."""
        if self.part.voters:
            return self._leaders.survey(self.part.voters, from_test_thread=False).leader
        serving = (node for node in self._leaders.connected(self.nodes) if node.name in self.part.writers)
        candidates = sorted(
            (node for node in serving if node.is_running), key=lambda node: node.name != current
        )
        return next(
            (node.name for node in candidates if getattr(node.view_or_reason(), "ready", False)), None
        )

    def after_wipe(self, wiped: Node) -> None:
        """Prepare the other nodes for the start of one that has lost its data."""
        others = [node for node in self.nodes if node is not wiped and node.is_running]
        self._call(lambda: self.part.system.after_wipe(wiped, others))

    def survivors(self, old: Node) -> list[Node]:
        """Return the other nodes that run and are connected."""
        return [node for node in self._leaders.connected(self.nodes) if node is not old and node.is_running]

    def _leader(self, among: Sequence[Node], key: str | None) -> Node:
        """Return the leader or, where all nodes accept writes, the first that runs."""
        running = {node.name: node for node in among if node.is_running}
        if not running:
            raise NotYet("no node is running")
        if not self.part.voters:
            return next(iter(running.values()))
        survey = self._leaders.survey([node.name for node in among], key=key)
        if survey.leader not in running:
            raise NotYet(f"there is no leader{survey.details}")
        return running[survey.leader]

    def _call[T](self, method: Callable[[], T]) -> T:
        """Call a method of the system. A node that does not respond is a reason to call it again."""
        try:
            with outside_hosts(), maintenance():
                return resolve_awaitable(method())
        except self._no_answer as error:
            raise NotYet(str(error) or type(error).__name__) from None


def finish_forming(roster: Roster, observations: Observations) -> None:
    """End the start of a cluster's systems, which then count as having run for a while."""
    raise_if_rejected(roster)  # Some servers drop a setting with a warning, and the test would mean nothing.
    for node in roster.nodes:
        if node.state.part and node.state.disk:
            node.state.disk.sync()
    for part in roster.plan.parts.values():
        observations.add(Case.DETAIL, *part.system.facts)


def raise_if_rejected(roster: Roster) -> None:
    """Raise ProgramError with the log line in which a server has rejected a setting, if one has."""
    for node in roster.nodes:
        part = node.state.part
        if part is None or not part.system.rejection:
            continue
        if found := re.search(part.system.rejection, node.log.since(Mark(0)), re.MULTILINE):
            raise ProgramError(f"{part} rejects its settings: {' '.join(found[0].split())}") from None

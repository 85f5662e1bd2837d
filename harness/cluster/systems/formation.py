"""Drives a whole system towards being formed, and explains a start that its settings have ruined."""

import re
from collections.abc import Callable, Sequence
from weakref import WeakSet

from cutheal.harness.cluster.leaders.leader_finder import LeaderFinder
from cutheal.harness.cluster.nodes.host_sockets import outside_hosts
from cutheal.harness.cluster.nodes.node import Node
from cutheal.harness.cluster.roster import Roster
from cutheal.harness.machine.logs.logs import Mark
from cutheal.harness.programs.part import Part
from cutheal.harness.programs.protocol import ProgramError

__tracebackhide__ = True  # errors point at the test's own line; --full-trace shows these frames too

BEING_FORMED: WeakSet[Node] = WeakSet()
"""The nodes that a system's `form` has right now. If it restarts one, that must not call `form` again."""


class Formation:
    """The steps of one system that may have to be repeated. Each returns what is still missing, or ""."""

    def __init__(self, roster: Roster, leaders: LeaderFinder, part: Part) -> None:
        self._leaders = leaders
        self._part = part
        self._no_answer = roster.spec.program.no_answer
        self.nodes = roster.nodes_of(part)

    def advance(self) -> str:
        """Take the system's next step of forming. Once it needs none, try a write."""
        if stopped := [node for node in self.nodes if not node.is_running]:
            return f"{stopped[0].name} is {stopped[0].condition}"
        BEING_FORMED.update(self.nodes)
        try:
            missing = self.attempt(lambda: self._part.system.form(self.nodes))
        finally:
            BEING_FORMED.difference_update(self.nodes)
        if missing:
            return missing
        writer = self.writer(self.nodes, None)
        return writer if isinstance(writer, str) else ""

    def writer(self, among: Sequence[Node], key: str | None) -> Node | str:
        """Return the leader among some nodes if it has accepted a write, and otherwise the reason."""
        running = [node for node in among if node.is_running]
        if self._part.voters:
            survey = self._leaders.survey([node.name for node in among], key=key)
            leader = next((node for node in running if node.name == survey.leader), None)
            if leader is None:
                return f"there is no leader{survey.details}"
        elif (leader := next(iter(running), None)) is None:
            return "no node is running"
        others = [node for node in running if node is not leader]
        refusal = self.attempt(lambda: self._part.system.write(leader, others, key))
        return f"{leader.name} accepts no write: {refusal}" if refusal else leader

    def attempt(self, step: Callable[[], str | None]) -> str:
        """Call a method of the system. A node that does not respond is a reason to call it again."""
        try:
            with outside_hosts():
                return step() or ""
        except self._no_answer as error:
            return str(error) or type(error).__name__


def finish_forming(roster: Roster) -> None:
    """End the start of a cluster's systems, which then count as having run for a while."""
    raise_if_rejected(roster)  # Some servers drop a setting with a warning, and the test would mean nothing.
    for node in roster.nodes:
        if node.state.part and node.state.disk:
            node.state.disk.sync()


def raise_if_rejected(roster: Roster) -> None:
    """Raise ProgramError with the log line in which a server has rejected a setting, if one has."""
    for node in roster.nodes:
        part = node.state.part
        if part is None or not part.system.rejection:
            continue
        if found := re.search(part.system.rejection, node.log.since(Mark(0)), re.MULTILINE):
            raise ProgramError(f"{part} rejects its settings: {' '.join(found[0].split())}") from None

"""A whole system as the target of a drill: makes sure that the application depends on what the event hits."""

from collections.abc import Callable, Collection
from dataclasses import replace

from cutheal.harness.cluster.check_log import Checks
from cutheal.harness.cluster.drills.application import Application
from cutheal.harness.cluster.drills.plan import CALL, DrillPlan
from cutheal.harness.cluster.drills.staging.system_events import Stage
from cutheal.harness.cluster.drills.staging.usage import Usage, sample_usage
from cutheal.harness.cluster.drills.verdict.observations import (
    SUBPROCESS,
    TEST_PROCESS,
    OpenConnection,
    Snapshot,
    Staged,
    Surroundings,
)
from cutheal.harness.cluster.drills.verdict.obstacles import inconclusive
from cutheal.harness.cluster.nodes.node import Node
from cutheal.harness.cluster.parts import ClusterParts
from cutheal.harness.cluster.systems.restoration import restore_system
from cutheal.harness.plan.group import Part
from cutheal.harness.programs.protocol import Unsupported
from cutheal.outcomes.verdicts import Case, Observation

__tracebackhide__ = True  # errors point at the test's own line; --full-trace shows these frames too

STALE_REAL_S = 5.0
"""Keepalives and health checks get this long to end the idle connections to the old leader."""

OCCASIONAL_TRAFFIC = (
    "Most calls sent nothing to the leader, so the drill cannot confirm that the operation uses the leader. "
    "Pass done= to check that the work is done."
)


def check_system(parts: ClusterParts, system: Part, event: str) -> None:
    """Raise Unsupported if a system cannot go through an event."""
    if system.key not in parts.deployment.systems:
        raise Unsupported(
            "the default cluster cannot be drilled; use program=cutheal.systems.Nodecore()", call=CALL
        )
    if len(system.voters or system.members) < 2 and event != "outage":
        raise Unsupported(
            f"{system} has only one server, so no replica could take over; add servers with nodes=", call=CALL
        )
    if not parts.leaders.is_undisturbed(parts.deployment.nodes_of(system)):
        raise Unsupported(f"a node of {system} is down or cut off; call cluster.restore() first", call=CALL)


class SystemTarget:
    """Implements `Target`."""

    _hit: Node
    """The server that the event hits, once `prepare` has found it."""

    def __init__(self, parts: ClusterParts, system: Part, plan: DrillPlan, application: Application) -> None:
        self._parts, self._system, self._plan, self._application = parts, system, plan, application
        self._stage = Stage(parts, system, application)

    def prepare(self, should_stop: Callable[[Snapshot], bool]) -> None:
        """Raise Inconclusive unless the application talks to the server that the event would hit."""
        stage = self._stage
        stage.key = self._parts.leaders.key_or_default(list(self._system.members), self._plan.key)
        voters = self._system.voters
        leader = self._parts.leaders.survey(voters, key=stage.key).leader if voters else None
        usage = stage.usage = self._sample(leader, should_stop)
        if not usage.nodes:
            address = "primary_url" if self._system.key in self._parts.deployment.primaries else "url"
            raise inconclusive(
                f"the operation does not talk to {self._system}; point the application at cluster.{address}"
            )
        self._hit = stage.target()
        if (target := self._hit.name) not in usage.nodes:
            raise inconclusive(
                f"the operation talks to {', '.join(sorted(usage.nodes))}, but not to the leader {target}; "
                "make the operation write, or, if each key or topic has its own leader, pass key="
            )

    def stage(self) -> Staged:
        """Stage the event, and return when the system takes writes again."""
        with self._application.exits_postponed():
            return self._stage.run(self._plan.event, self._hit, self._plan.for_s)

    def confirm(self, staged: Staged, should_stop: Callable[[Snapshot], bool]) -> Staged | None:
        """Raise Inconclusive unless the application has moved to the new leader."""
        application, usage = self._application, self._sample(staged.new, should_stop)
        if should_stop(application.snapshot()):
            return None
        has_moved = any(name in usage.nodes for name in self._writers(staged.new))
        if not has_moved:  # The system may have elected yet another leader since the event.
            staged = replace(staged, new=self._stage.target().name)
        if not has_moved and staged.new not in usage.nodes:
            raise inconclusive(
                f"after {staged.description}, the operation succeeds without reaching {staged.new}; "
                "make the operation write to the server, and raise an exception if the write fails"
            )
        application.happens(
            f"the connections to {staged.old} to end",
            lambda: not self._stale(self._stage.traffic.open_connections(), staged),
            STALE_REAL_S,
        )
        application.happens(
            f"the requests to {staged.old} to time out",
            lambda: not self._hanging(self._stage.traffic.open_connections(), staged),
            self._plan.within_real_s,
        )
        samples = [self._stage.usage, usage] if has_moved else [self._stage.usage]
        if any(sample.is_occasional for sample in samples) and not application.ledger:
            case = Case.UNCHECKED_DATA if any(sample.is_local for sample in samples) else Case.DETAIL
            return replace(staged, doubts=(*staged.doubts, Observation(case, OCCASIONAL_TRAFFIC)))
        return staged

    def surroundings(self, staged: Staged) -> Surroundings:
        """Return the errors of the application, and its connections."""
        around = self._application.surroundings(staged.began)
        with self._application.without_readings():
            connections = self._stage.traffic.open_connections()
        return replace(
            around,
            connections=connections,
            stale=self._stale(connections, staged),
            hanging=self._hanging(connections, staged),
            is_old_running=self._parts.deployment.node(staged.old).is_running,
        )

    def restore(self) -> bool:
        """Make the system whole, and return whether a server had to be started for that."""
        was_whole = all(node.is_running for node in self._parts.deployment.nodes_of(self._system))
        with self._application.exits_postponed():
            restore_system(self._parts, self._system)
        self._stage.traffic.reset_half_open()
        return not was_whole

    def _sample(self, leader: str | None, should_stop: Callable[[Snapshot], bool]) -> Usage:
        traffic = self._stage.traffic
        return sample_usage(self._parts, self._application, traffic, self._writers(leader), should_stop)

    def _writers(self, leader: str | None) -> Collection[str]:
        return self._system.members if self._system.any_node_takes_writes or leader is None else [leader]

    def _stale(self, connections: list[OpenConnection], staged: Staged) -> list[OpenConnection]:
        """Return the connections on which a write would fail. A client may choose a replica on purpose."""
        is_silent = staged.event == "silence"
        if staged.old in self._writers(staged.new) and not is_silent:
            return []
        # A client that finds the leader itself, as those of a check do, stays connected to every server.
        # And a slow tool of cutheal's can look like a subprocess.
        is_checked = bool(self._parts.features[Checks].workloads)
        counts_direct = is_silent and self._system.needs_operator and not is_checked
        return [
            connection
            for connection in connections
            if connection.target == staged.old
            and (connection.is_by_primary_address or (counts_direct and connection.holder != SUBPROCESS))
            and not self._is_used_by_done(connection)
        ]

    def _hanging(self, connections: list[OpenConnection], staged: Staged) -> list[OpenConnection]:
        """The clients of a system that elects its leader rightly keep probing a silent server."""
        if staged.event != "silence" or not self._system.needs_operator:
            return []
        return [connection for connection in self._stale(connections, staged) if connection.is_unanswered]

    def _is_used_by_done(self, connection: OpenConnection) -> bool:
        ledger = self._application.ledger
        readings = ledger.readings if ledger and connection.holder == TEST_PROCESS else []
        return any(reading.includes(connection.last_sent) for reading in readings)

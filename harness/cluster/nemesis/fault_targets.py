"""Decides, while a nemesis plays its schedule, on which nodes each fault lands and whether it must wait.

A fault that names a role waits until a node has that role. It is never skipped: if the role stays vacant
although no other fault is active, the nemesis fails.

Roles belong to the one group among the schedule's nodes that elects a leader. Several are an error.
"""

from collections.abc import Collection, Iterable, Mapping
from dataclasses import replace

from cutheal.harness.cluster.leaders.leader_finder import AmbiguousLeader, LeaderSurvey
from cutheal.harness.cluster.leaders.roles import RoleNotResolved, assign_roles
from cutheal.harness.cluster.parts import ClusterParts
from cutheal.harness.faults.model import Fault
from cutheal.harness.faults.roles import OTHERS, FaultStart, roles_of
from cutheal.harness.faults.schedule import Schedule, uses_roles
from cutheal.harness.network.proxies.verification.matrix import FaultNotApplied

__tracebackhide__ = True  # errors point at the test's own line; --full-trace shows these frames too

ROLE_WITHIN_S = 60.0
"""How long a role may stay vacant while no fault is active, in scaled seconds."""

ROLE_WITHIN_MIN_REAL_S = 10.0
"""The same limit in wall-clock seconds, for small time scales on a busy machine."""


class FaultTargets:
    """Resolves the roles of one schedule's faults.

    Args:
        cluster: The cluster under test.
        schedule: The schedule that is being played.
        spared: The nodes whose processes and disks take no faults.
        targets: The only nodes on which a role may land, unless there are none.
    """

    def __init__(
        self,
        cluster: ClusterParts,
        schedule: Schedule,
        spared: Collection[str],
        targets: Collection[str] = (),
    ) -> None:
        self._cluster = cluster
        self._schedule = schedule
        self._spared = spared
        self._targets = targets
        self._finder = cluster.leaders
        self._aimed_at = [name for name in schedule.nodes if name not in spared]
        self._has_roles = uses_roles(schedule)
        self._vacant_since_s: dict[int, float] = {}
        self._last_start: tuple[float, LeaderSurvey] | None = None
        """The planned time of the fault that started last, and the roles that it saw."""
        self._waiting: dict[int, LeaderSurvey] = {}
        """The faults that could not start when they were due, each with the roles that it last saw."""

    def resolve(self, index: int, active: Collection[Fault], now_s: float) -> FaultStart | None:
        """Return on which nodes a fault lands if it starts now, or None if it has to wait.

        Args:
            index: The position of the fault in the schedule.
            active: The faults that are active, with names in place of their roles.
            now_s: The current time in the schedule.

        Raises:
            RoleNotResolved: A role has been vacant for too long.
        """
        entry = self._schedule.faults[index]
        if self._is_behind_another(index):
            return None
        survey = self._survey_for(index)
        avoided = {*self._spared, *(name for other in active for name in other.singled_out)}
        try:
            assignment = assign_roles(entry.fault, self._schedule.nodes, survey, avoided)
            self._require_targets(assignment)
            resolved = entry.with_targets(assignment).fault
        except (RoleNotResolved, ValueError) as error:
            self._waiting[index] = survey
            self._check_deadline(index, str(error), now_s, is_fault_free=not active)
            return None
        # The generator keeps the faults of named nodes apart, but it cannot know where a role lands.
        if self._has_roles and any(resolved.conflicts_with(other, self._schedule.nodes) for other in active):
            self._waiting[index] = survey
            return None
        self._waiting.pop(index, None)
        self._last_start = (entry.at_s, survey)
        return FaultStart(
            index=index, at_s=round(now_s, 1), roles=assignment, leader=survey.leader, group=survey.group
        )

    def check_leaders(self, starts: Iterable[FaultStart]) -> None:
        """Raise if a role was resolved in the wrong group, because another had not logged its roles yet."""
        for start in starts:
            if set(start.roles) - {OTHERS} and start.leader not in self._group():
                raise RoleNotResolved.because(
                    f"`{self._schedule.faults[start.index]}` took {start.leader} for the leader before other "
                    "nodes had logged their roles; choose the group with nodes=, or give its program leader="
                )

    def _require_targets(self, assignment: Mapping[str, tuple[str, ...]]) -> None:
        for role, names in assignment.items():
            if self._targets and role != OTHERS and names[0] not in self._targets:
                raise RoleNotResolved.because(f"the {role} is {names[0]}, which nodes= does not include")

    def _is_behind_another(self, index: int) -> bool:
        """Return whether a fault would overtake one that starts with it, if an election ended just now."""
        faults = self._schedule.faults
        leaderless = [other for other, survey in self._waiting.items() if survey.leader is None]
        is_behind = any(other < index and faults[other].at_s == faults[index].at_s for other in leaderless)
        return is_behind and bool(roles_of(faults[index].fault, self._schedule.nodes))

    def _survey_for(self, index: int) -> LeaderSurvey:
        """Find the leader. Faults that start together see the same one, even if one of them kills it."""
        entry = self._schedule.faults[index]
        roles = roles_of(entry.fault, self._schedule.nodes)
        if index not in self._waiting and self._last_start and self._last_start[0] == entry.at_s:
            survey = self._last_start[1]
            running = {node.name for node in self._cluster.nodes if node.is_running}
            if survey.leader is not None or not roles:
                return replace(survey, followers=tuple(name for name in survey.followers if name in running))
        if not self._finder.is_supported:
            return LeaderSurvey()
        try:
            return self._finder.survey(self._finder.only_group(self._aimed_at), from_test_thread=False)
        except AmbiguousLeader as error:
            if set(roles) - {OTHERS}:
                raise _ambiguity(error) from None
            return LeaderSurvey()

    def _group(self) -> Collection[str]:
        try:
            return self._finder.only_group(self._aimed_at)
        except AmbiguousLeader as error:
            raise _ambiguity(error) from None

    def _check_deadline(self, index: int, problem: str, now_s: float, *, is_fault_free: bool) -> None:
        if not is_fault_free:  # An active fault may rightly prevent an election.
            self._vacant_since_s.pop(index, None)
            return
        within_s = max(ROLE_WITHIN_S, ROLE_WITHIN_MIN_REAL_S / self._cluster.time_scale)
        if now_s - self._vacant_since_s.setdefault(index, now_s) >= within_s:
            fault = self._schedule.faults[index]
            raise RoleNotResolved.because(f"could not inject `{fault}` within {within_s:g} s: {problem}")


def _ambiguity(error: AmbiguousLeader) -> FaultNotApplied:
    return RoleNotResolved.because(f"{error.problem}; choose one with cluster.nemesis(nodes=...)")

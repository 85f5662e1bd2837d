"""Tracks who leads during an interactive session, for commands that name a role and for `save`."""

from collections.abc import Collection
from contextlib import suppress

from cutheal.harness.cluster import Cluster
from cutheal.harness.cluster.leaders.leader_finder import LeaderSurvey
from cutheal.harness.cluster.leaders.roles import CommandRoles
from cutheal.harness.faults.operation import ClusterCommand
from cutheal.harness.faults.roles import FOLLOWER, LEADER, Assignment, roles_of
from cutheal.harness.programs.protocol import Unsupported


class SessionRoles:
    """Finds the leader of a cluster, from any thread."""

    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        self._finder = cluster.parts.leaders
        self._command_roles = CommandRoles(cluster.parts)

    @property
    def is_declared(self) -> bool:
        """Whether a program has `leader=`, in which case its logs may not mention roles at all."""
        return self._finder.is_declared

    def resolve[Command: ClusterCommand](self, command: Command) -> tuple[Command, Assignment]:
        """Return a command with node names in place of its roles, and the nodes that each role stood for."""
        if {LEADER, FOLLOWER} & set(roles_of(command, self._cluster.names)):
            self._require_elections()
        return self._command_roles.resolve(command)

    def surveys(self) -> list[LeaderSurvey]:
        """Return the current roles of each group that `leader` can mean.

        Raises:
            Unsupported: cutheal cannot tell who leads this program.
        """
        self._require_elections()
        self._finder.require_known("leader")
        return [self._finder.survey(group, from_test_thread=False) for group in self._finder.candidates()]

    def surveys_if_possible(self) -> list[LeaderSurvey]:
        """Like `surveys`, but return none if the roles cannot be determined."""
        # A broken `leader=` must not fail a command that names no role. The `leader` command shows its error.
        with suppress(Exception):
            return self.surveys()
        return []

    def survey_for(self, targets: Collection[str]) -> LeaderSurvey:
        """Return the roles in the only group, or else in the first one with any of these nodes."""
        surveys = self.surveys_if_possible() if targets else []
        if len(surveys) > 1:
            surveys = [survey for survey in surveys if set(survey.group) & set(targets)]
        return surveys[0] if surveys else LeaderSurvey()

    def _require_elections(self) -> None:
        if not self._finder.is_supported:
            raise Unsupported("nodecore has a leader only if it runs Raft; run `cutheal up --cp`")

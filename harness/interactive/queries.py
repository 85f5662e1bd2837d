"""The commands that only look at the cluster. They are neither published as events nor saved in a test."""

from cutheal.harness.cluster import Cluster
from cutheal.harness.faults.operation import ClusterCommand, NodeCommand
from cutheal.harness.interactive.live_events import JsonObject
from cutheal.harness.interactive.session_roles import SessionRoles
from cutheal.output.excerpt import printable

LOG_LINES_DEFAULT = 20
LOG_LINES_MAX = 1_000


class ShowLeader(ClusterCommand, frozen=True, kw_only=True, tag="leader"):
    """Show which node is the leader."""


class ShowLogs(NodeCommand, frozen=True, kw_only=True, tag="logs"):
    """Show the last lines of a node's log."""

    lines: int = LOG_LINES_DEFAULT

    def __post_init__(self) -> None:
        if not 1 <= self.lines <= LOG_LINES_MAX:
            raise ValueError(f"lines: expected an integer from 1 to {LOG_LINES_MAX}, got {self.lines}")


def describe_leader(roles: SessionRoles) -> JsonObject:
    """Return the response to `leader`. If there is none, the message says what each node reported."""
    surveys = roles.surveys()
    lines = []
    for survey in surveys:
        of_group = f" of {', '.join(survey.group)}" if len(surveys) > 1 else ""
        if survey.leader is None:
            lines.append(f"there is no leader{of_group}{survey.details}")
        else:
            lines.append(f"{survey.leader} is the leader{of_group}")
    if len(surveys) == 1:
        return {"said": lines[0], "node": surveys[0].leader}
    groups = [{"nodes": list(survey.group), "node": survey.leader} for survey in surveys]
    return {"said": "\n".join(lines), "node": None, "groups": groups}


def read_log(cluster: Cluster, command: ShowLogs) -> JsonObject:
    """Return the response to `logs`. Control characters are escaped only in the message for the user."""
    lines = cluster[command.node].log.last_lines(command.lines)
    message = "\n".join(map(printable, lines)) or f"{command.node} has logged nothing"
    return {"said": message, "node": command.node, "lines": list(lines)}

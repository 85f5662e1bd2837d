"""What `save` needs to know about an interactive session: how the cluster was set up, and what was run."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import NamedTuple

from cutheal.harness.cluster.leaders.leader_finder import LeaderSurvey
from cutheal.harness.faults.operation import ClusterCommand
from cutheal.harness.interactive.node_requests import NodeResponse


@dataclass(frozen=True, slots=True, kw_only=True)
class ClusterSetup:
    """How a generated test gets the same cluster as the session had.

    Args:
        mark_arguments: The keyword arguments of `pytest.mark.cluster`, each as Python source code.
        program: "package.module:NAME" or "path/to/file.py:NAME", or None if there is no program to import.
        nodes: The names of the nodes that the cluster started with.
        agents: The services of each agent, by the agent's name.
        netns: Whether the nodes run in network namespaces.
        has_disks: Whether the nodes have simulated disks.
        time_scale: Wall-clock seconds per scaled second.
        command_line: The command that started the cluster.

    """

    mark_arguments: Mapping[str, str]
    program: str | None = None
    nodes: Sequence[str] = ()
    agents: Mapping[str, Sequence[str]]
    netns: bool
    has_disks: bool = False
    time_scale: float
    command_line: str


class ExecutedCommand(NamedTuple):
    """A command that succeeded, with the fault that it injected or the response that it got, if any.

    The command names nodes, and never roles. `roles` says who led just before it, if that was known.
    """

    command: ClusterCommand
    start_real_ms: float
    end_real_ms: float
    fault_number: int | None = None
    response: NodeResponse | None = None
    roles: LeaderSurvey = LeaderSurvey()

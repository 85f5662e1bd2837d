"""A snapshot of a cluster for failure reports: its nodes, their disagreements, and the active cuts."""

from collections.abc import Callable, Mapping
from contextlib import closing
from dataclasses import dataclass, replace
from itertools import groupby
from pathlib import Path

from cutheal.harness.cluster.nodes.addresses import wrong_address_hint
from cutheal.harness.cluster.nodes.host_sockets import outside_hosts
from cutheal.harness.cluster.nodes.node import Node
from cutheal.harness.cluster.nodes.state import UP
from cutheal.harness.cluster.roster import ClientProcess, Roster
from cutheal.harness.cluster.waiting.convergence import NodeViews, disagreements, log_differences
from cutheal.harness.machine.processes.process import ProcessState
from cutheal.harness.machine.waits.interruption import CallBlocked
from cutheal.harness.machine.waits.watchdog import TimedCalls
from cutheal.harness.network.forwarding.message_log import CapturedMessage
from cutheal.harness.network.modes import require_switch
from cutheal.harness.plan.group import Part
from cutheal.harness.programs.data_view import with_fields
from cutheal.harness.programs.protocol import Capability, View
from cutheal.output.excerpt import excerpt, excerpt_of_lines, wrap_long_lines
from cutheal.output.stacks import describe_blocked

VIEW_WITHIN_REAL_S = 15.0
"""A function of the user's that blocks must not keep a failure from being reported."""

LAST_LINES = 12
MAX_DIFFERENCES = 3
MAX_LINE_LENGTH = 240
GONE = "gone"
"""The state of a process whose crash cutheal has not noticed yet, or whose launcher has died."""


@dataclass(frozen=True, slots=True, kw_only=True)
class EndpointReport:
    """The state of one node or client. `view` summarizes its data, or says why that is unavailable.

    Example:
        crashed = [node.name for node in cluster.describe().nodes if node.ended_by_itself]
    """

    name: str
    address: str
    pid: int
    condition: str
    view: tuple[str, ...]
    log_path: Path
    last_lines: tuple[str, ...]
    restarts: int = 0
    """How often a restart policy restarted it after it exited."""
    misplaced: str = ""
    """Advice if it listens on an address other than the expected one."""
    metrics: str = ""
    """The node's `/metrics` page. Empty if it has none, or if it was not requested."""
    versions: tuple[str, ...] = ()
    """The exact versions that it has run, in order, as far as its programs state them."""

    @property
    def ended_by_itself(self) -> bool:
        """Whether the process exited unexpectedly, so that its log probably explains the failure."""
        return self.condition in (ProcessState.CRASHED, GONE) or bool(self.restarts)

    @property
    def state(self) -> str:
        """The condition of the process, with the number of restarts if there were any."""
        return self.condition + (f", restarted {self.restarts}x" if self.restarts else "")


@dataclass(frozen=True, slots=True, kw_only=True)
class ClusterReport:
    """A snapshot of a cluster.

    Example:
        print(cluster.describe().text())

    Args:
        nodes: The current nodes.
        agents: The clients that run in processes of their own.
        cuts: One line for each link that a fault affects.
        removed: The nodes that have been removed.
        differences: One line for everything that keeps the nodes from having converged.
    """

    nodes: tuple[EndpointReport, ...]
    agents: tuple[EndpointReport, ...]
    cuts: tuple[str, ...]
    removed: tuple[EndpointReport, ...] = ()
    differences: tuple[str, ...] = ()
    messages: tuple[CapturedMessage, ...] = ()
    """The messages between nodes, as captured by their proxies or by the virtual switch."""
    capture: Callable[[Path], object] | None = None
    """Writes the most recent packets to a file. It is None outside namespace mode."""
    groups: tuple[str, ...] = ()
    """Lines that say which nodes belong together if there are several groups, and which were only guessed."""

    @property
    def endpoints(self) -> tuple[EndpointReport, ...]:
        """All nodes, including removed ones, and all clients."""
        return (*self.nodes, *self.removed, *self.agents)

    def text(self) -> str:
        """Return the state of every node and the cuts, without the logs."""
        lines = []
        for endpoint in self.endpoints:
            lines.append(f"{endpoint.name} {endpoint.address} pid {endpoint.pid} {endpoint.state}")
            lines += [f"    {line}" for line in (*endpoint.view, endpoint.misplaced) if line]
        lines += [*self._version_lines(), *self.groups, "links cut: " + ("; ".join(self.cuts) or "none")]
        return wrap_long_lines("\n".join(lines))

    def summary(self) -> str:
        """Return the node states, the cuts and the first differences, in a bounded number of lines."""
        names_by_state: dict[str, list[str]] = {}
        for endpoint in self.endpoints:
            names_by_state.setdefault(endpoint.state, []).append(endpoint.name)
        lines = ["; ".join(f"{', '.join(names)} {state}" for state, names in names_by_state.items())]
        lines += [*self._version_lines(), *self.groups]
        if self.cuts:
            lines.append("links cut: " + excerpt("; ".join(self.cuts), MAX_LINE_LENGTH))
        lines += [excerpt(line, MAX_LINE_LENGTH) for line in self.differences[:MAX_DIFFERENCES]]
        advice = [node.misplaced for node in self.nodes if node.misplaced]
        lines += advice[:MAX_DIFFERENCES]
        if len(self.differences) > MAX_DIFFERENCES:
            lines.append(f"... and {len(self.differences) - MAX_DIFFERENCES} more differences")
        return wrap_long_lines("\n".join(lines))

    def _version_lines(self) -> list[str]:
        versions = describe_versions({node.name: node.versions for node in self.nodes})
        return [f"versions: {excerpt(versions, MAX_LINE_LENGTH)}"] if versions else []


def versions_run(node: Node) -> tuple[str, ...]:
    """Return the versions that a node has run, in order. An upgrade of the settings alone adds none."""
    return tuple(version for version, _ in groupby(spec.version for spec in node.state.specs) if version)


def describe_versions(versions: Mapping[str, tuple[str, ...]]) -> str:
    """Return what each node has run, as in "Redis 7.4.7 (redis1); Redis 7.4.7, then Redis 8.8.0 (redis2)"."""
    names: dict[tuple[str, ...], list[str]] = {}
    for name, run in versions.items():
        names.setdefault(run, []).append(name)
    return "; ".join(f"{', then '.join(run)} ({', '.join(nodes)})" for run, nodes in names.items() if run)


def take_snapshot(roster: Roster, *, in_full: bool = False, lists_keys: bool = True) -> ClusterReport:
    """Take a snapshot, with metrics and messages if `in_full`. An unreachable node is not an error."""
    for node in roster.nodes if in_full else ():  # A server may have died while nothing waited for it.
        node.lifecycle.crashes.settle()
    running = [node for node in roster.nodes if node.is_running and node.process.is_alive]
    with closing(TimedCalls(VIEW_WITHIN_REAL_S)) as calls:
        views = {node.name: _view_or_problem(node, calls) for node in running}
    converges = Capability.CONVERGENCE in roster.plan.capabilities
    differences = disagreements(views, {node.name: node.address for node in running}) if converges else []
    differences += log_differences(views)
    for name, view in views.items():
        if not lists_keys and isinstance(view, View):
            views[name] = with_fields(view, lines=view.status_lines or view.lines)
    return ClusterReport(
        nodes=tuple(_node_report(node, views, roster, with_metrics=in_full) for node in roster.nodes),
        agents=tuple(_endpoint_report(client, client.instance, ()) for client in roster.clients),
        cuts=tuple(roster.links.describe_cut_links()),
        removed=tuple(_endpoint_report(node, node.address, ()) for node in roster.removed),
        differences=tuple(_with_node_names(line, roster) for line in differences),
        messages=roster.links.messages() if in_full else (),
        capture=None if roster.proxies else require_switch(roster.links, "a capture").capture,
        groups=_describe_groups(roster),
    )


def _describe_groups(roster: Roster) -> tuple[str, ...]:
    groups = roster.plan.groups
    names = [
        f"{group}: {', '.join(group.members)}" if isinstance(group, Part) else str(group) for group in groups
    ]
    return tuple(filter(None, [f"groups: {'; '.join(names)}" if groups[1:] else None, roster.replica_guess]))


def _node_report(node: Node, views: NodeViews, roster: Roster, *, with_metrics: bool) -> EndpointReport:
    view = views.get(node.name)
    if view is None:
        return _endpoint_report(node, node.address, ("not running",))
    lines = view.lines if isinstance(view, View) else (view,)
    if (election := node.state.spec.variant.election) and isinstance(view, View):
        lines = (str(election.read_role(node)), *lines)
    shown = tuple(_with_node_names(line, roster) for line in excerpt_of_lines(lines))
    report = _endpoint_report(node, node.address, shown)
    has_metrics = with_metrics and isinstance(view, View)
    is_ready = isinstance(view, View) and view.ready
    declares_port = bool(node.state.spec.ports.get(""))
    # A ready node is evidently reached in some other way than through a port that cutheal has only assumed.
    misplaced = "" if is_ready and not declares_port else wrong_address_hint(node.state)
    return replace(report, misplaced=misplaced, metrics=_metrics(node) if has_metrics else "")


def _view_or_problem(node: Node, calls: TimedCalls) -> View | str:
    """Return a node's view. It may come from the user's code, whose errors must not prevent the report."""
    try:
        return calls.call(node.view_or_reason)
    except CallBlocked as blocked:
        return f"cannot read its state: the call was {describe_blocked(blocked.stack)}"
    except Exception as error:  # noqa: BLE001 - it is shown instead of the view
        return f"cannot read its state: {type(error).__name__}: {error}"


def _metrics(node: Node) -> str:
    read = node.state.spec.metrics
    try:
        with outside_hosts():
            return read(node) if read else ""
    except node.program.no_answer as error:
        return f"# {error}\n"


def _with_node_names(line: str, roster: Roster) -> str:
    """Replace addresses with the names of their nodes, because s3=DOWN is easier to read than a port."""
    for node in sorted(roster.nodes, key=lambda node: len(node.address), reverse=True):
        line = line.replace(node.address, node.name)
    return line


def _endpoint_report(
    endpoint: Node | ClientProcess, address: object, view: tuple[str, ...]
) -> EndpointReport:
    is_gone = endpoint.condition in UP and not endpoint.process.is_alive
    return EndpointReport(
        name=endpoint.name,
        address=str(address),
        pid=endpoint.pid,
        condition=GONE if is_gone else endpoint.condition,
        view=view,
        log_path=endpoint.log.path,
        last_lines=tuple(endpoint.log.last_lines(LAST_LINES)),
        restarts=endpoint.process.restarts,
        versions=versions_run(endpoint) if isinstance(endpoint, Node) else (),
    )

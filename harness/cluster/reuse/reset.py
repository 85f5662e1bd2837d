"""Resets a cluster to the state that it had when it became ready, so that the next test can use it."""

from collections.abc import Callable, Mapping

from cutheal.harness.cluster.deployment import Deployment
from cutheal.harness.cluster.nodes.node import Node
from cutheal.harness.cluster.usage import CheckedKeys
from cutheal.harness.faults.node_links import Channel
from cutheal.harness.machine.processes import LauncherDied
from cutheal.harness.machine.waits.waiting import WaitTimeout, wait_for
from cutheal.harness.network.proxies.toxiproxy_api import LinkServerDied, LinkServerRefused
from cutheal.harness.network.proxies.verification.matrix import FaultNotApplied
from cutheal.harness.network.proxies.verification.targets import TargetNotAnswering
from cutheal.harness.programs.protocol import Capability, View, have_equal_data

RESET_ERRORS = (
    LinkServerRefused,
    FaultNotApplied,
    LauncherDied,
    LinkServerDied,
    TargetNotAnswering,
    WaitTimeout,
)
"""The errors which mean that a cluster is in an unknown state. It is then closed instead of reused."""

RESET_WITHIN_REAL_S = 0.3
"""Beyond this, starting a new cluster is faster."""


class ClusterReset:
    """Remembers the state of a cluster when it became ready, and restores that state."""

    def __init__(self, deployment: Deployment, views: Mapping[str, View], keys: CheckedKeys) -> None:
        self._deployment = deployment
        self._keys = keys
        self._plan = deployment.plan
        self._errors: tuple[type[Exception], ...] = (*RESET_ERRORS, *self._plan.no_answer)
        self._initial_views = views
        self._members = tuple(sorted(node.address for node in deployment.nodes))
        self._log_marks = {node.name: node.log.last_complete_line_offset() for node in deployment.nodes}

    def prepare_for_reuse(self, _policy: object) -> str | None:
        """Undo what a test did. Return the reason if that is impossible, and None otherwise."""
        if obstacles := self._obstacles():
            return obstacles
        try:
            self._deployment.kill_clients()
            self._wait_until_none("all nodes to be empty", self._try_reset)
        except self._errors as error:
            return str(error) or type(error).__name__
        if not self._plan.why_no_leader:  # Its leader is read from the logs.
            nodes = self._deployment.nodes
            for node in nodes:
                self._deployment.role_logs.prepare_truncation(node, nodes, self._log_marks[node.name])
        self._deployment.reset_for_reuse(self._log_marks)
        self._keys.used.clear()
        return self._obstacles()

    def health_problem(self) -> str | None:
        """Check the cluster again before the next test gets it. Return what has changed, or None.

        A killed client's last request may still have been unread during the reset. A server reads its
        connections in turn, so by this second check it has read that request, and reports any work on it.
        """
        if obstacles := self._obstacles():
            return obstacles
        try:
            self._wait_until_none("all nodes to be in their initial state", self._differences)
            self._deployment.links.verify(answered=self_verified_links(self._deployment))
        except self._errors as error:
            return str(error) or type(error).__name__
        return None

    def _obstacles(self) -> str | None:
        """Return the reasons against reuse that are known without querying the nodes, or None."""
        if self._deployment.is_closed:  # Its directory is gone.
            return "it is closed"
        nodes = self._deployment.nodes
        why_no_reset = next(filter(None, (spec.variant.why_no_reset for spec in self._plan.specs)), "")
        checks = {
            f"{self._plan.name} cannot be reset": Capability.RESET not in self._plan.capabilities,
            why_no_reset: bool(why_no_reset),
            "a node was killed, paused or restarted, or exited": any(map(_is_disturbed, nodes)),
            "what a cut delayed may still arrive": self._deployment.links.may_still_arrive,
            "a test wrote into a node's files": not why_no_reset and any(map(_has_changed_files, nodes)),
        }
        reasons = self._deployment.reuse_obstacles()
        reasons += [reason for reason, applies in checks.items() if applies]
        return ", ".join(reasons) or None

    def _wait_until_none(self, name: str, find_problem: Callable[[], str | None]) -> None:
        wait_for(name, find_problem, lambda problem: problem is None, RESET_WITHIN_REAL_S, describe=str)

    def _try_reset(self) -> str | None:
        for node in self._deployment.nodes:
            if problem := node.program.begin_again(node):
                return f"{node.name}: {problem}"
        return self._differences()

    def _differences(self) -> str | None:
        by_node = {node.name: self._differences_of(node) for node in self._deployment.nodes}
        return "; ".join(f"{name}: {', '.join(found)}" for name, found in by_node.items() if found) or None

    def _differences_of(self, node: Node) -> list[str]:
        view, initial = node.view(), self._initial_views[node.name]
        checks = {
            "not ready": not view.ready,
            "does not see all nodes": view.sees not in (None, self._members),
            "has changes to send": view.pending > 0,
            "has requests in progress": view.at_work > 0,
            "has other data than when it became ready": not have_equal_data(view, initial),
        }
        return [difference for difference, applies in checks.items() if applies]


def self_verified_links(deployment: Deployment) -> set[str]:
    """Return the names of the links that need no probe, given that every node has just reported all others.

    Some programs consider a peer healthy only after a request to it has succeeded, which verifies that link.
    """
    links = deployment.proxies.links if deployment.proxies else ()
    peer_links = (link for link in links if link.channel is Channel.PEER)
    return {link.name for link in peer_links if deployment.plan.spec_of(link.source).calls_all_it_sees}


def _is_disturbed(node: Node) -> bool:
    return node.disturbed or not node.process.is_alive


def _has_changed_files(node: Node) -> bool:
    has_data = any(node.data_dir.iterdir())
    return has_data or node.members_file.read_text(encoding="utf-8") != node.plan.members_text

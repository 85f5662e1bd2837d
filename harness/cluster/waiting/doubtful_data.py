"""Notices that `wait_converged` has compared nothing, because `data=` reads the wrong place."""

from collections.abc import Collection, Mapping
from contextlib import suppress

from cutheal.execution.clock import monotonic
from cutheal.harness.cluster.nodes.node import Node
from cutheal.harness.cluster.waiting.convergence import NodeViews
from cutheal.harness.http.client import HttpClient
from cutheal.harness.programs.protocol import Capability, View
from cutheal.outcomes.verdicts import Case, Observation
from cutheal.output.excerpt import join_words

_READING_METHODS = ("GET ", "HEAD ", "OPTIONS ")


class DoubtfulData:
    """Follows what the waits of one test have seen of the nodes with `data=` or `digest=`."""

    def __init__(self) -> None:
        self._created_at = monotonic()
        self._compared: dict[str, Node] = {}
        self._had_data: set[str] = set()
        self._redirected_to: dict[str, str] = {}
        """The path to which the latest read of each node was redirected, or an empty string."""
        self._compared_redirects: dict[str, str] = {}
        self._unmatched: dict[str, str] = {}
        self._has_compared_pair = False
        self._uncompared: list[str] = []
        """What the latest wait had to leave out. A later wait makes up for an earlier one."""

    def note_views(self, views: NodeViews) -> None:
        """Note which nodes have any data, and whose data was read through a redirect."""
        for name, view in views.items():
            if not isinstance(view, View) or (view.values is None and view.digest is None):
                continue
            if view.data if view.values is None else view.values:
                self._had_data.add(name)
            self._redirected_to[name] = view.redirected_to

    def look_for_data(self, nodes: Collection[Node]) -> None:
        """Read `data=` of a node that the test has written to, unless some node has shown data already.

        A test of a delete may compare its nodes only when they are empty again. This shows beforehand that
        `data=` reads the right place.
        """
        if self._had_data or not all(node.is_running for node in nodes):
            return
        for node in nodes:
            is_http = isinstance(node.state.client.current, HttpClient)
            if _has_data_function(node) and is_http and _has_written(node, self._created_at):
                with suppress(Exception):  # The test has not asked for this read. Its own wait raises that.
                    self.note_views({node.name: node.view_or_reason()})
                return

    def note_comparison(self, nodes: Collection[Node], unmatched: Mapping[str, str]) -> None:
        """Note that a wait of the test has found these nodes equal. The `unmatched` ones had no peer."""
        self._unmatched |= unmatched
        reporting = [node for node in nodes if Capability.CONVERGENCE in node.program.capabilities]
        self._has_compared_pair |= len(reporting) > len(unmatched)
        for node in nodes:
            if _has_data_function(node):
                self._compared[node.name] = node
            if path := self._redirected_to.get(node.name):
                self._compared_redirects[node.name] = path

    def note_uncompared(self, lines: list[str]) -> None:
        """Note what a wait had to leave out."""
        self._uncompared = lines

    def take(self, since: float) -> list[Observation]:
        """Return the observations about the waits of a test that began at a CLOCK_MONOTONIC time."""
        unmatched_case = Case.DETAIL if self._has_compared_pair else Case.UNCHECKED_DATA
        observations = [Observation(unmatched_case, text) for text in self._unmatched.values()]
        gaps = [*self._uncompared, *self._doubts(since)]
        self._unmatched, self._has_compared_pair, self._uncompared = {}, False, []
        return observations + [Observation(Case.UNCHECKED_DATA, text) for text in gaps]

    def _doubts(self, since: float) -> list[str]:
        compared, self._compared = self._compared, {}
        redirects, self._compared_redirects = self._compared_redirects, {}
        doubts = []
        if redirects:  # A login page looks like a route that has moved, and its text may change too.
            paths = list(dict.fromkeys(redirects.values()))
            doubts.append(
                f"wait_converged() may have compared no data: the reads of {join_words(list(redirects))} "
                f"were redirected to {join_words(paths)}. If that is a login page, log in "
                "within connect=. Otherwise, read that path directly"
            )
        is_empty = self._had_data.isdisjoint(compared)
        if is_empty and any(_has_written(node, since) for node in compared.values()):
            doubts.append(
                f"wait_converged() has only compared empty data: data= returned nothing on "
                f"{join_words(list(compared))} in every wait, although the test has written. Check data=, "
                "and wait once while there is data"
            )
        return doubts


def _has_data_function(node: Node) -> bool:
    return bool(node.state.spec.data) and not node.state.spec.digest


def _has_written(node: Node, since: float) -> bool:
    """cutheal cannot see what a client of another library has sent, so any use of one counts."""
    client = node.state.client
    uses = client.own_requests.since(round(since * 1e9))
    if not isinstance(client.current, HttpClient):
        return bool(uses)
    return any(
        use.request and not use.request.startswith(_READING_METHODS) and not use.has_failed for use in uses
    )

"""Notices that `wait_converged` has compared nothing, because `data=` reads the wrong place."""

from collections.abc import Iterable

from cutheal.excerpt import join_words
from cutheal.harness.cluster.nodes.node import Node
from cutheal.harness.cluster.waiting.convergence import NodeViews
from cutheal.harness.http.client import HttpClient
from cutheal.harness.programs.external import ExternalProgram
from cutheal.harness.programs.protocol import View

_READING_METHODS = ("GET ", "HEAD ", "OPTIONS ")


class DoubtfulData:
    """Follows what the waits of one test have seen of the nodes with `data=` or `digest=`."""

    def __init__(self) -> None:
        self._compared: dict[str, Node] = {}
        self._with_digest: set[str] = set()
        self._had_data: set[str] = set()
        self._first_redirected: dict[str, View] = {}
        self._had_change: set[str] = set()
        """The nodes whose data has changed since it was first read through a redirect."""

    def note_views(self, views: NodeViews) -> None:
        """Note which nodes have any data, and whether data behind a redirect changes."""
        for name, view in views.items():
            if not isinstance(view, View) or view.digest is None:
                continue
            if view.data:
                self._had_data.add(name)
            if view.redirected_to:
                self._first_redirected.setdefault(name, view)
            if self._first_redirected.get(name, view).digest != view.digest:
                self._had_change.add(name)

    def note_comparison(self, nodes: Iterable[Node]) -> None:
        """Note that a wait of the test has found these nodes equal."""
        for node in nodes:
            program = node.program
            if isinstance(program, ExternalProgram) and (program.data or program.digest):
                self._compared[node.name] = node
                if program.digest:
                    self._with_digest.add(node.name)

    def describe(self, since: float) -> list[str]:
        """Return a remark if a test, which began at a CLOCK_MONOTONIC time, has written but seen no data."""
        compared, self._compared = self._compared, {}
        written = {name for name, node in compared.items() if _has_written(node, since)}
        by_data = [name for name in compared if name not in self._with_digest]
        if written.intersection(by_data) and self._had_data.isdisjoint(by_data):
            return [
                f"wait_converged() has only compared empty data: data= returned nothing on "
                f"{join_words(by_data)} in every wait, although the test has written. Check data=, and "
                "wait once while there is data"
            ]
        redirected = [name for name in compared if name in self._first_redirected]
        if written.intersection(redirected) and self._had_change.isdisjoint(redirected):
            path = self._first_redirected[redirected[0]].redirected_to
            return [
                f"wait_converged() may have compared no data: the reads of {join_words(redirected)} were "
                f"redirected to {path}, which was the same in every wait. If that is a login page, log in "
                "within connect=. Otherwise, read that path directly"
            ]
        return []


def _has_written(node: Node, since: float) -> bool:
    """cutheal cannot see what a client of another library has sent, so any use of one counts."""
    client = node.state.client
    uses = client.own_requests.since(round(since * 1e9))
    if not isinstance(client.current, HttpClient):
        return bool(uses)
    return any(
        use.request and not use.request.startswith(_READING_METHODS) and not use.has_failed for use in uses
    )

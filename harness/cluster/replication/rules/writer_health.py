"""Decides which nodes are worth sending stories to during a fault.

A node may rightly refuse writes during a fault, and each refusal may cost a timeout. So a node that keeps
failing becomes *unavailable*. Another node then plays its stories, until it accepts a probe.
"""

from collections import Counter

from cutheal.harness.checkers.history import Kind
from cutheal.harness.cluster.replication.rules.sharding import Tactics

TIMEOUT_AFTER = 1 / 3
"""A request that fails after more than this fraction of `for_s` counts as a timeout."""


class WriterHealth:
    """What the responses of the nodes have shown since a fault last began or ended."""

    def __init__(self) -> None:
        self.accepting: set[str] = set()
        """The nodes that have acknowledged a change, and have failed nothing since."""
        self.unavailable: set[str] = set()
        self._errors_in_a_row = Counter[str]()

    def on_acknowledged(self, node: str) -> None:
        """Record that a node has acknowledged a change. That makes up for all of its errors."""
        self.accepting.add(node)
        self.unavailable.discard(node)
        self._errors_in_a_row[node] = 0

    def on_response(self, node: str, operation: str, kind: Kind, duration: float, tactics: Tactics) -> None:
        """Record the outcome of a "write", a "delete" or a "read", which has taken a fraction of `for_s`."""
        if kind is Kind.OK:
            if operation != "read":
                self.on_acknowledged(node)
        elif duration > TIMEOUT_AFTER and not tactics.tolerates_timeouts:
            self.accepting.discard(node)
            self.unavailable.add(node)
        elif (operation, kind) != ("delete", Kind.FAIL):  # A store may refuse to delete an absent key.
            self.accepting.discard(node)
            self._errors_in_a_row[node] += 1
            if self._errors_in_a_row[node] >= tactics.errors_max:
                self.unavailable.add(node)


def is_worth_probing(*, has_time_left: bool, has_any_succeeded: bool, has_probe_failed: bool) -> bool:
    """Return whether to probe the nodes when all of them are unavailable.

    They may be electing a leader, so they get as long as a fault lasts. If some change has succeeded, a few
    bad keys may have caused the errors. A probe is then worth it even later, unless the last one has failed.
    """
    return has_time_left or (has_any_succeeded and not has_probe_failed)

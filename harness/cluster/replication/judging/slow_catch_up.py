"""Tells a node that catches up slowly from one that never will.

A wait fails only after `within_s` without *progress*, which is any of these:

- A node shows a value for a watched key that it has not shown before.
- The nodes' own contents differ in fewer entries than ever in this wait.
- The files of the node that is behind have grown, as they do while it receives a snapshot.

Each of them can happen only so often, so every wait ends.
"""

import math
from collections.abc import Sequence

from cutheal.execution.clock import monotonic
from cutheal.harness.cluster.nodes.node import Node
from cutheal.harness.cluster.replication.judging.agreement import fail_unless_correct
from cutheal.harness.cluster.replication.judging.check import Check
from cutheal.harness.cluster.replication.judging.suspects import stuck
from cutheal.harness.cluster.replication.store.data_files import describe_files

__tracebackhide__ = True  # errors point at the test's own line; --full-trace shows these frames too

LOOK_INTERVAL = 1 / 6
"""The time between two looks. It is long, because a look reads large values, and lists all files."""

GROWTH_BYTES = 1 << 20
"""The files have to grow by this much, because a node that is stuck may still log into its directory."""

SIZE_FACTOR_MAX = 2
"""Growth beyond so many times the size of the source is no progress, but a transfer that keeps repeating."""


def await_catch_up(check: Check, behind: Node, *, source: Node, watched: Sequence[str], since: float) -> None:
    """Wait until all nodes show the same for some keys, and fail the check if their progress stops.

    Args:
        check: No client may be changing the store.
        behind: The node that has missed changes.
        source: The node that has taken them.
        watched: A few of their keys. A read can repair a key, so the others are left to the next agreement.
        since: The CLOCK_MONOTONIC time from which the node has been able to catch up.
    """
    check.begin_wait()
    timing, watch = check.timing, _Watch(check, behind, source, watched)

    def has_caught_up_or_stalled() -> bool:
        watch.look()
        return watch.has_caught_up or monotonic() - watch.progressed_at > timing.within_real_s

    interval_real_s = LOOK_INTERVAL * timing.for_real_s
    timing.poll(
        f"{behind.name} to catch up", has_caught_up_or_stalled, math.inf, every_real_s=interval_real_s
    )
    if not watch.has_caught_up:
        stall = timing.format_duration(monotonic() - watch.progressed_at)
        suspects = stuck(watch.lagging or [behind.name], f"made no progress for {stall}")
        fail_unless_correct(check, check.contents.problems(), suspects)
    if monotonic() - since > timing.within_real_s:
        check.verdict.note_fact(
            "a node made progress, but needed more than within_s to catch up",
            f"{behind.name} took {timing.format_duration(monotonic() - since)}",
        )


class _Watch:
    """Looks at the nodes again and again, and remembers when they last made progress."""

    def __init__(self, check: Check, behind: Node, source: Node, keys: Sequence[str]) -> None:
        self.progressed_at = monotonic()
        self.lagging: list[str] = []
        """The nodes that did not show the same as the source at the last look, or did not respond."""
        self._check = check
        self._behind = behind
        self._source = source
        self._keys = keys
        self._seen: set[tuple[str, str, object]] = set()
        self._fewest_differences = math.inf
        self._largest_bytes = 0

    @property
    def has_caught_up(self) -> bool:
        return not (self.lagging or self._check.contents.problems())

    def look(self) -> None:
        # Each of these has to run, because each also updates its own record.
        if any([self._look_at_contents(), self._look_at_keys(), self._look_at_files()]):
            self.progressed_at = monotonic()

    def _look_at_contents(self) -> bool:
        contents = self._check.refresh_contents()
        differences = contents.differences()
        # A node that is not ready is not compared, so its differences are missing from the count.
        if contents.last_look.state_problems or len(differences) >= self._fewest_differences:
            return False
        self._fewest_differences = len(differences)
        return True

    def _look_at_keys(self) -> bool:
        shown, source = self._check.client.replicas.read(self._keys), self._source.name
        self.lagging = [
            name
            for name in self._check.store.names
            if any(
                name not in values or values[name] != values.get(source, values[name])
                for values in shown.values()
            )
        ]
        earlier_count = len(self._seen)
        self._seen.update((node, key, value) for key in shown for node, value in shown[key].items())
        return len(self._seen) > earlier_count

    def _look_at_files(self) -> bool:
        size_bytes = _size_bytes(self._behind)
        if size_bytes < self._largest_bytes + GROWTH_BYTES:
            return False
        self._largest_bytes = size_bytes
        return size_bytes <= SIZE_FACTOR_MAX * _size_bytes(self._source)


def _size_bytes(node: Node) -> int:
    return sum(size_bytes for size_bytes, _ in describe_files(node.data_dir).values())

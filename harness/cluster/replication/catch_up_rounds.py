"""The rounds of the scenario `crash_in_catch_up`: `c` is killed while it fetches what it has missed.

The dangerous moments are short, and a real server takes seconds to restart. So the kills are few, and most
are aimed: at a write to the node's files, or at a change that it has just begun to show.
"""

import os
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path

from cutheal.harness.checkers.history import Call, Kind
from cutheal.harness.cluster.nodes.node import Node
from cutheal.harness.cluster.replication.agreement import has_data_files
from cutheal.harness.cluster.replication.stage import Round, Stage

__tracebackhide__ = True  # errors point at the test's own line; --full-trace shows these frames too

FEW_KEYS = 10
MANY_KEYS = 120
"""A store may send the few as entries of its log, and the many in pages or as a snapshot."""

LATENCY_MS = 100
WATCHED_KEYS = 4
POLL_REAL_S = 0.002
FILE_POLL_REAL_S = 0.0005


def few_changes(stage: Stage, a: Node, b: Node, c: Node) -> None:
    """The node is killed as soon as it shows anything new, which it may not have stored yet."""
    with _catching_up(stage, a, b, c, FEW_KEYS) as victim:
        victim.kill_at_progress()
        if victim.is_behind():
            victim.kill_at_progress()


def few_changes_half_stored(stage: Stage, a: Node, b: Node, c: Node) -> None:
    """The node is killed between two writes to its files, such as those of a position and of its data."""
    if _stores_in_files(stage, c):
        with _catching_up(stage, a, b, c, FEW_KEYS) as victim:
            victim.kill_at_writes()


def many_changes(stage: Stage, a: Node, b: Node, c: Node) -> None:
    """The node is killed before a reply can have come, while it stores one, and at a sign of progress."""
    with _catching_up(stage, a, b, c, MANY_KEYS) as victim:
        victim.kill_after(latencies=1.5)
        if _stores_in_files(stage, c):
            victim.kill_at_writes()
        else:
            victim.kill_after(latencies=3)
        if victim.is_behind():
            victim.kill_at_progress()


class _Victim:
    """A node that is catching up on a batch. Each kill is followed by a start."""

    def __init__(self, stage: Stage, node: Node, batch: Sequence[str]) -> None:
        self._stage = stage
        self._store = stage.store
        self._node = node
        self._latency_real_s = LATENCY_MS / 1000 / stage.speed
        self._outdated = [*batch[: -1 : max(1, len(batch) // (WATCHED_KEYS - 1))], *batch[-1:]]

    def is_behind(self) -> bool:
        """Return whether the node still lacks a change, so that a further kill can meet its catch-up."""
        self._outdated = list(filter(self._is_outdated, self._outdated))
        return bool(self._outdated)

    def kill_after(self, *, latencies: float) -> None:
        """Kill the node after a multiple of the links' latency."""
        self._store.run_for(latencies * self._latency_real_s)
        self._stage.restart(self._node)

    def kill_at_progress(self) -> None:
        """Kill the node as soon as it shows a further change, if it does."""

        def has_progressed() -> bool:
            return not all(map(self._is_outdated, self._outdated))

        name = f"{self._node.name} to catch up"
        if self._store.happens(name, has_progressed, self._store.for_real_s, poll_real_s=POLL_REAL_S):
            self._stage.restart(self._node)

    def kill_at_writes(self) -> None:
        """Kill the node at its first write and, if it then has to go on, at the second of that attempt.

        No read is sent meanwhile, because a node that is storing something may hold it up until that is done.
        """
        has_written = self._await_write(self._stage.fraction(1 / 2))
        self._stage.restart(self._node)  # Also without a write: it may have confirmed what is only in memory.
        if has_written and self.is_behind() and self._await_write(self._stage.fraction(1 / 3)):
            self._await_write(self._latency_real_s)
            self._stage.restart(self._node)

    def _await_write(self, within_real_s: float) -> bool:
        directory = self._node.data_dir
        before = _describe_files(directory)
        return self._store.happens(
            f"{self._node.name} to write to its files",
            lambda: _describe_files(directory) != before,
            within_real_s,
            poll_real_s=FILE_POLL_REAL_S,
        )

    def _is_outdated(self, key: str) -> bool:
        kind, shown = self._store.replicas.perform(self._node.name, Call(f="read", key=key))
        return kind is not Kind.OK or shown == self._store.keys.agreed_values.get(key)


@contextmanager
def _catching_up(stage: Stage, a: Node, b: Node, c: Node, key_count: int) -> Iterator[_Victim]:
    """Let `c` miss changes. The block begins as it can fetch them, over slow links."""
    batch = stage.prepare_bulk(key_count)
    situation = f"{c.name} had been killed while it was catching up on {key_count} keys"
    with stage.briefly(situation), stage.separate(c) as cut:
        stage.play(batch, a, b)
        if not stage.is_durable:  # Otherwise a kill would excuse the loss of these changes.
            stage.read(batch, a)
        stage.run_for(1 / 6)
        with stage.separate(c, cut=f"slow({LATENCY_MS})"):
            cut.heal()
            yield _Victim(stage, c, batch)


def _stores_in_files(stage: Stage, node: Node) -> bool:
    return stage.is_durable and has_data_files(node)


def _describe_files(directory: Path) -> dict[str, tuple[int, int]]:
    """Return the size and the time of the last change of each file."""
    files = {}
    for parent, _, names in os.walk(directory):
        for path in (Path(parent, name) for name in names):
            with suppress(OSError):  # The node has just removed it.
                status = path.stat()
                files[str(path)] = status.st_size, status.st_mtime_ns
    return files


ROUNDS: tuple[Round, ...] = (few_changes, few_changes_half_stored, many_changes)

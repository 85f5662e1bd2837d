"""Kill a node while it fetches the changes that it has missed.

The dangerous moments are short, and a real server takes seconds to restart. So the kills are few, and most
are aimed: at a write to the node's files, or at a change that it has just begun to show.

Each round begins in the same way: it cuts `c` off, changes some keys through the other nodes, and slows the
links of `c` down. It then heals the cut, once before each kill.

This finds a change that is confirmed before it is stored, and a partial snapshot that counts as complete.
"""

from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager, nullcontext
from itertools import dropwhile

from cutheal.harness.checkers.history import Kind
from cutheal.harness.cluster.nodes.node import Node
from cutheal.harness.cluster.replication.judging.moments import Event
from cutheal.harness.cluster.replication.rules.stories import DELETE
from cutheal.harness.cluster.replication.staging.stage import (
    FAILED_REPLICATION_WAIT,
    QUICK_POLL_REAL_S,
    Round,
    Stage,
)
from cutheal.harness.cluster.replication.store.data_files import Files, describe_files, has_data_files
from cutheal.harness.cluster.replication.timing import PATIENCE_GROWTH
from cutheal.harness.programs.protocol import Capability
from cutheal.outcomes.verdicts import Case

__tracebackhide__ = True  # errors point at the test's own line; --full-trace shows these frames too

FEW_KEYS = 10
MANY_KEYS = 120
"""A store may send the few as entries of its log, and the many in pages or as a snapshot."""

LATENCY_MS = 100
"""A round that is played again has less, because the store's own timeouts may have kept its node behind."""

WATCHED_KEYS = 4
"""About so many keys, spread over the batch, are read to see how far the node has come."""

READ_POLL_REAL_S = 0.002
FILE_POLL_REAL_S = 0.0005
"""A kill has to follow its signal within milliseconds, or the node will have finished that step."""

FILE_WRITE_WAIT = 1 / 2
"""A node that has been reconnected gets this long to write to its files."""


def few_changes(stage: Stage, a: Node, b: Node, c: Node) -> None:
    """Kill the node as soon as it shows a change that it had missed, and once more if it is still behind.

    This finds a node that confirms a change to its peers before it has stored that.
    """
    with _catching_up(stage, a, b, c, FEW_KEYS) as victim:
        if not victim.kill_at_progress():
            victim.observe_miss()
        elif victim.is_behind():
            victim.kill_at_progress()


def few_changes_half_stored(stage: Stage, a: Node, b: Node, c: Node) -> None:
    """Kill the node at its first write to its files, and then at its second.

    This finds a node that stores its position in a peer's log before the data up to that position.
    """
    if _stores_in_files(stage, c):
        with _catching_up(stage, a, b, c, FEW_KEYS) as victim:
            victim.kill_at_writes()


def many_changes(stage: Stage, a: Node, b: Node, c: Node) -> None:
    """Kill the node at three stages of a catch-up that needs pages or a snapshot.

    1. Kill it after it has sent its first request, and before a reply can have come.
    2. Kill it at its writes to its files or, if it has none, when the first reply has just come.
    3. If it is still behind, kill it as soon as it shows a further change.

    This finds a node that discards its data before the snapshot has arrived, or takes a part for the whole.
    """
    with _catching_up(stage, a, b, c, MANY_KEYS) as victim:
        victim.kill_after(latencies=1.5)
        if _stores_in_files(stage, c):
            victim.kill_at_writes()
        else:
            victim.kill_after(latencies=3)
        if victim.is_behind():
            victim.kill_at_progress()


class _Victim:
    """Cuts a node off, so that it misses a batch, and then kills it as it catches up.

    Each kill is followed by a start. After `kill_after`, and between the two kills of `kill_at_writes`, the
    node starts cut off, because it could otherwise catch up before the next kill is aimed. After the other
    kills it starts connected, and a round kills it again only if `is_behind`.
    """

    def __init__(self, stage: Stage, node: Node, batch: Sequence[str], cuts: ExitStack) -> None:
        self._stage = stage
        self._timing = stage.timing
        self._node = node
        self._cuts = cuts
        self._cut = cuts.enter_context(stage.separate(node))
        self._latency_real_s = _latency_ms(stage) / 1000 / stage.timing.speed
        self.can_miss_changes = True
        """False if the store has taken no write without the node, for as long as `within_s`."""
        step = max(1, len(batch) // (WATCHED_KEYS - 1))
        self._outdated = [*batch[:-1:step], *batch[-1:]]
        """The watched keys in the order of their changes, without the leading ones that have arrived.

        Most stores send changes in that order. If this one does not, a kill may merely come early.
        """

    def is_behind(self) -> bool:
        """Return whether the node may still lack a change, so that a further kill can meet its catch-up."""
        self._outdated = list(dropwhile(self._has_caught_up_on, self._outdated))
        return bool(self._outdated)

    def kill_after(self, *, latencies: float) -> None:
        """Kill the node after a multiple of the links' latency."""
        self._reconnect()
        self._timing.run_for(latencies * self._latency_real_s)
        self._restart_cut_off()

    def kill_at_progress(self) -> bool:
        """Kill the node as soon as it shows a further change. Return whether it has shown one in time."""
        self._reconnect()
        has_progressed = self._timing.poll(
            f"{self._node.name} to catch up",
            lambda: any(map(self._has_caught_up_on, self._outdated)),
            self._timing.within_real_s if self._timing.retry.attempt else self._timing.for_real_s,
            every_real_s=READ_POLL_REAL_S,
        )
        if has_progressed:
            self._stage.restart(self._node)
        return has_progressed

    def observe_miss(self) -> None:
        """Say that `kill_at_progress` has found no moment."""
        name, verdict = self._node.name, self._stage.verdict
        if self.can_miss_changes:
            text = f"{name} did not begin to catch up in time to be killed at that moment; raise within_s="
            verdict.observe(Case.MISSED_ROUND, text)
        else:
            verdict.note_fact(f"the store takes no write without {name}, so that missed nothing")

    def kill_at_writes(self) -> None:
        """Kill the node at its first write and, if it is then still behind, at its second.

        No read is sent meanwhile, because a node that is storing something may hold it up until that is done.
        """
        if not self._reconnect_until_write():
            self._stage.restart(self._node)  # It may have confirmed what is only in memory.
            return
        self._restart_cut_off()
        if self.is_behind() and self._reconnect_until_write():
            self._await_write(describe_files(self._node.data_dir), self._latency_real_s)
            self._stage.restart(self._node)

    def _reconnect(self) -> None:
        """Heal the cut, if it is still active."""
        if self._cut.ended is None:
            # A heal is verified over the slow links, which takes so long that the node could catch up.
            can_pause = Capability.PAUSE in self._node.program.capabilities
            with self._stage.paused(self._node) if can_pause else nullcontext():
                self._cut.heal()

    def _restart_cut_off(self) -> None:
        """Kill the node, and start it behind a new cut."""
        with self._stage.down(self._node):
            self._cut = self._cuts.enter_context(self._stage.separate(self._node))
        self._stage.await_ready(self._node, every_real_s=QUICK_POLL_REAL_S)

    def _reconnect_until_write(self) -> bool:
        """Heal the cut, and return True as soon as the node writes to its files, or False if it does not."""
        before = describe_files(self._node.data_dir)
        self._reconnect()
        return self._await_write(before, self._stage.real_s(FILE_WRITE_WAIT))

    def _await_write(self, before: Files, within_real_s: float) -> bool:
        return self._timing.poll(
            f"{self._node.name} to write to its files",
            lambda: describe_files(self._node.data_dir) != before,
            within_real_s,
            every_real_s=FILE_POLL_REAL_S,
        )

    def _has_caught_up_on(self, key: str) -> bool:
        """Return whether the node shows another value for a key than before its cut."""
        kind, shown = self._stage.client.replicas.read_key(self._node.name, key)
        if kind is not Kind.OK or shown == self._stage.check.agreed.values.get(key):
            return False
        # A node may empty itself at first.
        return shown is not None or DELETE in self._stage.keys.stories[key].here


@contextmanager
def _catching_up(stage: Stage, a: Node, b: Node, c: Node, key_count: int) -> Iterator[_Victim]:
    """Let `c` miss changes, which it has to fetch over slow links during the block."""
    batch = stage.prepare_bulk(key_count)
    with stage.short_round(Event.KILLED_IN_CATCH_UP.of(c, key_count)), ExitStack() as cuts:
        victim = _Victim(stage, c, batch, cuts)
        if stage.timing.retry.attempt:  # The others may have to notice the cut first.
            victim.can_miss_changes = stage.await_write([a, b], overlap=False) is not None
        stage.play(batch, a, b)
        if not stage.is_durable:  # Otherwise a kill would excuse the loss of these changes.
            stage.read(batch, a)
        stage.wait(FAILED_REPLICATION_WAIT)
        with stage.separate(c, cut=f"slow({_latency_ms(stage)})"):
            yield victim


def _latency_ms(stage: Stage) -> int:
    return int(LATENCY_MS / PATIENCE_GROWTH**stage.timing.retry.attempt)


def _stores_in_files(stage: Stage, node: Node) -> bool:
    return stage.is_durable and has_data_files(node)


ROUNDS: tuple[Round, ...] = (few_changes, few_changes_half_stored, many_changes)

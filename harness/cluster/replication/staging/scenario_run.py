"""`ScenarioRun`: the steps with which a test writes a scenario of its own."""

from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from functools import partial
from itertools import chain

from cutheal.harness.cluster.nodes.node import Node
from cutheal.harness.cluster.replication.clients import load
from cutheal.harness.cluster.replication.clients.client_threads import ClientThreads
from cutheal.harness.cluster.replication.clients.concurrent_writes import streaming
from cutheal.harness.cluster.replication.clients.large_values import KB_BYTES, new_label
from cutheal.harness.cluster.replication.rules.keys import Change
from cutheal.harness.cluster.replication.rules.stories import STORIES
from cutheal.harness.cluster.replication.staging.stage import Stage
from cutheal.harness.faults.parameters import require_integer
from cutheal.harness.programs.protocol import Unsupported

__tracebackhide__ = True  # errors point at the test's own line; --full-trace shows these frames too

PLAYS_IN_STOCK = 2
"""The keys for so many plays get their first values beforehand, so that a node that is away has old ones."""

WRITING_STORIES_PER_FAULT = 30
"""The clients of `writing` play so many stories in `for_s`. A step may take minutes, so these are few."""

UPDATE_WAIT = 1 / 10
"""The block of `updating` begins after this fraction of `for_s` at the latest."""

CHANGES_PER_UPDATE = 4

VALUE_KB_MAX = 64 * 1024
TOTAL_MB_MAX = 4096


class ScenarioRun:
    """What `cluster.check_replication` passes to a function that stands in place of a scenario's name.

    The function injects faults and changes members through the cluster, and calls these steps in between.
    A node that it leaves down stays down, and the others are judged. This class is experimental.

    Example:
        def maintenance(run):
            cluster["s3"].kill()
            run.play()
            cluster.remove_node("s3")
            cluster.add_node()
            with run.writing():
                cluster.fail_over()
            run.wait_agreed()

        cluster.check_replication(maintenance, KEYS)
    """

    def __init__(self, stage: Stage) -> None:
        self._stage = stage
        self._members = stage.members
        self._stock = [stage.prepare() for _ in range(PLAYS_IN_STOCK)]
        self._stream: ExitStack | None = None
        self._updates = ExitStack()
        """Has the clients of `updating`."""
        self._streamed: list[str] = []
        """The existing keys that the clients of `writing` have last been given."""
        self._members.without_clients = self._without_clients

    def play(self, *through: Node | str) -> None:
        """Play every story twice between two running nodes, once in each direction.

        Example:
            with cluster.isolate("s3"):
                run.play()

        Args:
            through: Up to two nodes that the changes are sent to, if they accept them. By default, these are
                a node that is cut off or else the newest one, and the first other one.
        """
        stage = self._stage
        named = list(map(stage.store.parts.deployment.node, through))
        if len(named) > 2:
            raise ValueError(f"run.play(): expected at most two nodes, got {len(named)}")
        with self._without_clients():
            self._members.take_back()
            first, second = self._stock.pop() if self._stock else self._new_batches()
        here, there, *_ = 2 * list(dict.fromkeys([*named, *self._usual_nodes()]))
        stage.begin_phase()
        stage.play(first, here, there)
        stage.play(second, there, here)
        stage.finish_stories()

    @contextmanager
    def writing(self) -> Iterator[None]:
        """Keep a client on each node changing keys during a block. The clients follow the members.

        Example:
            with run.writing():
                cluster.fail_over()
        """
        if self._stream is not None:
            yield
            return
        self._members.take_back()
        try:
            with ExitStack() as self._stream:
                self._start_stream(self._stock.pop()[0] if self._stock else [])
                yield
        finally:
            self._stream = None

    @contextmanager
    def updating(self, *through: Node | str, value_kb: int | None = None) -> Iterator[None]:
        """Send each of some nodes three writes and a delete of existing keys, in the background.

        The block begins when the changes are done, or after a tenth of `for_s`. Its end waits for those that
        are under way, and drops the others. No new key and no retry can then repair the damage by luck.

        Example:
            with cluster["s1"].disk.slow(500), run.updating("s1", value_kb=20):
                cluster["s1"].lose_power(seed=1)

        Args:
            through: The nodes. By default, these are all that are running. Only those in `nodes=` are sent
                changes, and the first of them stands in for any other.
            value_kb: The size of each node's first value, which is short by default.
        """
        stage = self._stage
        if value_kb is not None:
            _require_size("value_kb", value_kb, VALUE_KB_MAX)
        self._members.take_back()
        named = list(map(stage.store.parts.deployment.node, through)) or self._usual_nodes()
        writers = stage.store.writers
        names = list(dict.fromkeys(node.name if node.name in writers else writers[0] for node in named))
        keys = self._take_idle_keys(CHANGES_PER_UPDATE * len(names))
        with self._updates:
            threads = self._updates.enter_context(ClientThreads(stage.client))
            for number, name in enumerate(names):
                first = new_label(stage.keys, value_kb * KB_BYTES) if value_kb else stage.keys.new_value()
                values = (first, stage.keys.new_value(), None, stage.keys.new_value())
                threads.send(map(partial(Change, name), keys[number :: len(names)], values, strict=False))
            threads.await_end(stage.real_s(UPDATE_WAIT), is_long_as_a_rule=True)
            yield

    def fill(self, total_mb: int, *, value_kb: int = 32) -> None:
        """Make the stored data grow, through any running node that accepts writes.

        Example:
            run.fill(20)
            cluster.add_node()

        Args:
            total_mb: The size of all new values. It is a gap if the store accepts much less.
            value_kb: The size of each.
        """
        stage = self._stage
        _require_size("value_kb", value_kb, VALUE_KB_MAX)
        _require_size("total_mb", total_mb, TOTAL_MB_MAX)
        with self._without_clients():
            self._members.take_back()
            running = self._usual_nodes()[::-1]
            writer = stage.await_write(running, overlap=False) or running[0]
            keys = load.new_large_keys(stage.client, value_kb, total_mb * KB_BYTES)
            sent = load.send_large_values(stage.client, writer, keys, value_kb, sum(map(len, keys)))
        problem = "run.fill() has stored too little"
        load.note_if_too_small(stage.verdict, sent, problem, f"values of {value_kb} KB")

    def delete(self) -> None:
        """Delete two of every three keys that the nodes have agreed on, through any node that accepts that.

        Example:
            with cluster.isolate("s3"):
                run.delete()
        """
        stage = self._stage
        unplayed = {key for batches in self._stock for batch in batches for key in batch}
        keys = [
            key for key in stage.check.agreed.with_values(stage.keys.without_bulk()) if key not in unplayed
        ]
        stage.begin_phase()
        stage.delete([key for number, key in enumerate(keys) if number % 3], self._usual_nodes()[-1])

    def wait_agreed(self) -> None:
        """Wait until the running nodes show the same legal value for every key.

        Example:
            cluster.add_node()
            run.wait_agreed()

        Raises:
            AssertionError: The nodes differ after `within_s`, a deleted value is back, or a write is lost.
            Unsupported: A cut is active, so that correct nodes might not agree.
        """
        if cut := self._members.active_cut:
            raise Unsupported(f"{cut} is active; heal it first", call="run.wait_agreed()")
        with self._without_clients():
            self._members.await_agreement()

    def _new_batches(self) -> tuple[list[str], list[str]]:
        """Return further keys for a play. In a cut, none has a first value, which takes an agreement."""
        stage = self._stage
        if not self._members.active_cut:
            self._members.await_agreement()
            return stage.prepare()
        stories = [story for story in stage.keys.select(STORIES) if story.is_new]
        return list(map(stage.keys.new, stories)), list(map(stage.keys.new, stories))

    def _take_idle_keys(self, count: int) -> list[str]:
        """Return existing keys that no other step is changing, so that their changes have no conflict.

        Those with the fewest changes come first, because a later change would hide a lost one.
        """
        stage, agreed = self._stage, self._stage.check.agreed
        counts = stage.client.history.change_counts
        idle = [
            key
            for key in agreed.with_values(stage.keys.without_bulk())
            if counts[key] == agreed.change_counts.get(key, counts[key]) and key not in self._streamed
        ]
        taken = sorted(idle, key=counts.__getitem__)[:count]
        for batch in chain.from_iterable(self._stock):
            batch[:] = [key for key in batch if key not in taken]
        return taken

    def _usual_nodes(self) -> list[Node]:
        """Return the running nodes: first one that is cut off, or else the newest."""
        stage = self._stage
        edges = [edge for cut in stage.store.parts.leaders.active_cuts() for edge in cut.edges]
        running = [node for node in stage.nodes if node.is_running]
        if not running:
            raise Unsupported("no node of the store is running; restart one", call="run.play()")
        special = max(reversed(running), key=lambda node: sum(node.name in edge for edge in edges))
        return [special, *(node for node in running if node is not special)]

    def _start_stream(self, prepared: list[str]) -> None:
        assert self._stream is not None, "a block of `writing` is in progress"
        stage, self._streamed = self._stage, prepared
        self._stream.enter_context(
            streaming(stage.store, stage.client, stage.verdict, prepared, WRITING_STORIES_PER_FAULT)
        )

    @contextmanager
    def _without_clients(self) -> Iterator[None]:
        """End the changes of `updating`, and interrupt those of `writing`."""
        self._updates.close()
        if self._stream is not None:
            self._stream.close()
        yield
        if self._stream is not None:
            self._start_stream([])


def _require_size(name: str, size: int, most: int) -> None:
    require_integer(name, size, 1)
    if size > most:
        raise ValueError(f"{name}: expected at most {most:,}, got {size:,}")

"""`ScenarioRun`: the steps with which a test writes a scenario of its own."""

from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, nullcontext

from cutheal.harness.cluster.nodes.node import Node
from cutheal.harness.cluster.replication.clients.concurrent_writes import streaming
from cutheal.harness.cluster.replication.rules.stories import STORIES
from cutheal.harness.cluster.replication.staging.stage import Stage
from cutheal.harness.programs.protocol import Unsupported

__tracebackhide__ = True  # errors point at the test's own line; --full-trace shows these frames too

PLAYS_IN_STOCK = 2
"""The keys for so many plays get their first values beforehand, so that a node that is away has old ones."""

WRITING_STORIES_PER_FAULT = 30
"""The clients of `writing` play so many stories in `for_s`. A step may take minutes, so these are few."""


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
        with self._members.without_clients():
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
        self._members.without_clients = self._interrupting_stream
        try:
            with ExitStack() as self._stream:
                self._start_stream(self._stock.pop()[0] if self._stock else [])
                yield
        finally:
            self._stream, self._members.without_clients = None, nullcontext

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
        with self._members.without_clients():
            self._members.await_agreement()

    def _new_batches(self) -> tuple[list[str], list[str]]:
        """Return further keys for a play. In a cut, none has a first value, which takes an agreement."""
        stage = self._stage
        if not self._members.active_cut:
            self._members.await_agreement()
            return stage.prepare()
        stories = [story for story in stage.keys.select(STORIES) if story.is_new]
        return list(map(stage.keys.new, stories)), list(map(stage.keys.new, stories))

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
        stage = self._stage
        self._stream.enter_context(
            streaming(stage.store, stage.client, stage.verdict, prepared, WRITING_STORIES_PER_FAULT)
        )

    @contextmanager
    def _interrupting_stream(self) -> Iterator[None]:
        assert self._stream is not None, "a block of `writing` is in progress"
        self._stream.close()
        yield
        self._start_stream([])

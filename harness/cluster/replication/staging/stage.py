"""The steps from which the rounds of all scenarios are made."""

from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, contextmanager
from functools import partial
from itertools import cycle, islice

from cutheal.execution.clock import monotonic
from cutheal.harness.checkers import Outcome
from cutheal.harness.checkers.history import Kind
from cutheal.harness.cluster.checks.replica_reads import longest_fault_real_s
from cutheal.harness.cluster.crash_points.selection import PointSelection
from cutheal.harness.cluster.cut_scope import CutScope
from cutheal.harness.cluster.nodes.node import Node
from cutheal.harness.cluster.replication.clients.client_threads import ClientThreads
from cutheal.harness.cluster.replication.clients.player import Player
from cutheal.harness.cluster.replication.clients.sample_writes import Sample, refused_samples
from cutheal.harness.cluster.replication.clients.write_probe import WriteProbe
from cutheal.harness.cluster.replication.judging.agreement import await_changes, await_recovery
from cutheal.harness.cluster.replication.judging.changes import await_writers, make_changes
from cutheal.harness.cluster.replication.judging.check import Check
from cutheal.harness.cluster.replication.judging.evidence import look_across_partition
from cutheal.harness.cluster.replication.judging.moments import Moment
from cutheal.harness.cluster.replication.judging.wipes import WipeAudit
from cutheal.harness.cluster.replication.rules.keys import Change
from cutheal.harness.cluster.replication.rules.stories import BULK_FILLER, BULK_STORIES, STORIES, Story
from cutheal.harness.cluster.replication.staging.store_members import StoreMembers
from cutheal.harness.cluster.replication.store.leadership import Leadership
from cutheal.harness.cluster.replication.timing import POLL_REAL_S
from cutheal.harness.faults.active import ActiveCut
from cutheal.harness.faults.topology import Grudge
from cutheal.harness.programs.protocol import View
from cutheal.outcomes.verdicts import Case

__tracebackhide__ = True  # errors point at the test's own line; --full-trace shows these frames too

BACKLOG_KEYS = 300

ARRIVAL_WAIT = 1 / 2
"""During a fault, the second parts of stories wait this long for their first parts to arrive."""

REPLICATION_ATTEMPT = 1 / 3
"""A fault goes on for this long after a change, so that the node's attempt to pass it on meets the fault."""

FAILED_REPLICATION_WAIT = 1 / 6
"""The same for a round that repeats its fault many times, and so has to keep each one short."""

QUICK_POLL_REAL_S = 0.02
"""The interval for polls after which the next step has to follow at once, as after a successor's write."""

_ALL_TRAFFIC = CutScope(None, None, None, None)

Round = Callable[["Stage", Node, Node, Node], None]
"""A function that stages faults around three nodes, and ends without any fault."""


class Stage:
    """Injects faults into a store, and plays stories on it. A *batch* is a list of keys with stories."""

    def __init__(
        self, check: Check, members: StoreMembers, points: PointSelection, backlog_keys: int
    ) -> None:
        self.check = check
        self.members = members
        self.store, self.timing, self.client = check.store, check.timing, check.client
        self.verdict, self.course, self.keys = check.verdict, check.course, check.client.keys
        self.points = points
        self.is_durable = self.store.promises.durable
        self.leadership = Leadership(self.store, self.client.replicas)
        self.wipe_audit = WipeAudit(self.store, self.client, self.verdict)
        self.backlog_keys = backlog_keys
        self.creator = self.store.writers[0]
        """The node through which keys get their first value. The check sets it before each round."""
        self.deposed: Node | None = None
        """The leader that the current round replaces, if any. The check sets that too."""
        self.follower: Node | None = None
        """The ordinary node that the first of two long rounds singles out."""
        self.cuts: list[ActiveCut] = []
        """All cuts so far, including those that have been healed."""
        self.large_sizes_kb: Sequence[int] = ()
        """The sizes of large values that the store accepts. The first round of `far_behind` finds them."""
        self._accepting: Sequence[str] = list(self.store.writers)
        """The nodes that accepted a write in the last `await_writers`, which precedes every round."""
        self._round_start = 0
        """The number of operations before the current short round."""
        self._probe_threads: ClientThreads | None = None
        """The threads for overlapping probes. They exist only inside `short_round`."""
        self._player = Player(self.store, self.client, self.verdict)
        self._stories = self.keys.select(STORIES)

    @property
    def nodes(self) -> Sequence[Node]:
        """The nodes of the store."""
        return self.store.nodes

    # ---- keys ----

    def prepare(self) -> tuple[list[str], list[str]]:
        """Return two batches with every story, on whose first values the nodes have agreed."""
        first, second = (list(map(self.keys.new, self._stories)) for _ in range(2))
        self.create(first + second)
        return first, second

    def prepare_bulk(self, key_count: int) -> list[str]:
        """Like `prepare`, for one batch of many short stories."""
        stories = self.keys.select(BULK_STORIES) or [BULK_FILLER]
        return self.create(list(map(self.keys.new, islice(cycle(stories), key_count))))

    def prepare_stream(self) -> list[str]:
        """Like `prepare`, for one batch that lasts through several faults, however few stories there are."""
        return self.create(list(map(self.keys.new, islice(cycle(self._stories), 2 * len(STORIES)))))

    def prepare_keys(self, stories: Iterable[Story]) -> list[str]:
        """Like `prepare`, for one batch with the selected ones of some stories. It sends no probe."""
        batch = [
            self.keys.new(story, prefers=self._belongs_to_deposed) for story in self.keys.select(stories)
        ]
        return self.create(batch, self._accepting)

    def changes_of(self, key: str, here: Node, there: Node) -> list[Change]:
        """Return the changes of a key's story, for concurrent clients to send."""
        story = self.keys.stories[key]
        parts = ((self.accepting(here), story.here), (self.accepting(there), story.there))
        return [
            Change(node.name, key, value)
            for node, actions in parts
            for value in self.keys.new_values(key, actions)
        ]

    def _belongs_to_deposed(self, key: str) -> bool:
        """Return False if a key is in another shard than that of the deposed leader, whose faults miss it."""
        if self.deposed is None or not self.leadership.has_shards:
            return True
        return self.leadership.leader([self.deposed], key) is self.deposed

    def create(self, batch: list[str], accepting: Sequence[str] = ()) -> list[str]:
        """Write the first values of a batch, wait until all nodes show them, and return the batch."""
        existing = [key for key in batch if not self.keys.stories[key].is_new]
        changes = [Change(self.creator, key, self.keys.first_values[key]) for key in existing]
        make_changes(self.check, changes, accepting or self.await_writers())
        await_changes(self.check)
        return batch

    # ---- requests ----

    def play(self, batch: Sequence[str], here: Node, there: Node) -> None:
        """Play stories through two nodes, or through others if these take no writes."""
        self._player.play(batch, here.name, there.name)

    def play_without_fault(self, batch: Sequence[str], here: Node, there: Node) -> None:
        """Play stories to their end. No fault is active, so each change has to arrive sooner or later."""
        self.play(batch, here, there)
        if not self.finish_stories(self.timing.patience_real_s):
            self.verdict.observe(
                Case.MISSED_ROUND, "some stories were cut short by slow replication; raise within_s="
            )

    @property
    def waiting_count(self) -> int:
        """The number of stories whose second parts wait for a change to arrive."""
        return len(self._player.unfinished.waiting)

    def finish_stories(self, within_real_s: float | None = None) -> bool:
        """Play the second parts that wait for a change to arrive. Return whether all were played in time."""
        within_real_s = within_real_s or self.real_s(ARRIVAL_WAIT)
        return self.timing.poll("changes to arrive", self._player.play_waiting_stories, within_real_s)

    def read(self, batch: Sequence[str], *nodes: Node) -> None:
        """Read keys as a client does. That proves what a node has, and may cause a repair."""
        self.client.replicas.read(batch, [node.name for node in nodes])

    def delete(self, keys: Iterable[str], node: Node) -> None:
        """Delete keys through a node, or through another if that takes no writes."""
        for key in keys:
            self._player.sender.send(node.name, key, [None])

    def begin_phase(self) -> None:
        """Give all nodes a new chance and a new connection, because the test may have restarted any."""
        self.client.disconnect(self.store.names)
        self._player.begin_phase()

    def await_writers(self) -> list[str]:
        """Wait until the nodes accept writes as they did in the preflight, and return those that do."""
        self._player.begin_phase()
        self._accepting = await_writers(self.check)
        return list(self._accepting)

    def refused_samples(self, samples: Mapping[str, Sample]) -> dict[str, str]:
        """Return a reason for each kind of data that the store does not accept without a fault."""
        refused = refused_samples(self.client, self.await_writers(), samples)
        self.check.begin_wait()  # Otherwise the entries of the samples would seem to keep changing.
        self.check.contents.ignore_differences(self.check.look())
        return refused

    def accepting(self, preferred: Node) -> Node:
        """Return a node that has accepted a write in `await_writers`, and if possible this one."""
        name = preferred.name if preferred.name in self._accepting else self._accepting[0]
        return self.store.parts.deployment.node(name)

    def await_write(self, nodes: Sequence[Node], *, overlap: bool = True) -> Node | None:
        """Inside `short_round`, return the first of some nodes to accept a write, or None after `within_s`.

        Attempts that overlap find that node sooner, but several of them may succeed.
        """
        probe = WriteProbe(self.client, threads=self._probe_threads if overlap else None)
        names = [node.name for node in nodes if node.name in self.store.writers]
        name = names and probe.await_any(names, self.timing.within_real_s, every_real_s=QUICK_POLL_REAL_S)
        return self.store.parts.deployment.node(name) if name else None

    def await_value(
        self, node: Node, keys: Sequence[str], within_real_s: float, every_real_s: float = POLL_REAL_S
    ) -> bool:
        """Wait until a node that is catching up shows any of some new keys. Return False on a timeout."""

        def shows_any() -> bool:
            reads = (self.client.replicas.read_key(node.name, key) for key in keys)
            return any(kind is Kind.OK and value is not None for kind, value in reads)

        return self.timing.poll(
            f"{node.name} to catch up", shows_any, within_real_s, every_real_s=every_real_s
        )

    # ---- time ----

    @contextmanager
    def during(self, fault: AbstractContextManager[object], moment: Moment) -> Iterator[None]:
        """Run a block that plays stories inside a fault, and then do the rest of a long round.

        1. Finish the stories that are waiting for a change to arrive.
        2. Keep the fault until it has lasted `for_s` since the first acknowledged change.
        3. Give the unavailable nodes another chance.
        4. Look whether a value has crossed a partition, count the changes, and end the fault.
        """
        player = self._player
        with fault, self._counting_changes() as earlier_count:
            began = monotonic()
            cuts = [cut for cut in self.cuts if cut.ended is None]
            player.begin_phase()
            yield
            self.finish_stories()
            end = (player.sender.first_acknowledged_at or began) + self.timing.for_real_s
            self.timing.run_for(end - monotonic())
            # A node may accept writes only once it has noticed the fault, which is how a split brain begins.
            # It is too late by now to agree on first values, or to wait for a change to arrive.
            late_stories = [story for story in self._stories if story.is_new and not story.waits]
            if player.retry_unavailable_nodes(late_stories):
                self.wait(REPLICATION_ATTEMPT)
            responsive = [node for node in self.nodes if node.name not in player.sender.health.unavailable]
            look_across_partition(self.check, cuts, earlier_count, responsive)
            self.course.moment = moment
        self.note_end_of_fault(moment, began)
        player.begin_phase()

    @contextmanager
    def short_round(self, moment: Moment) -> Iterator[None]:
        """Run a block that starts and ends its own faults. No probe is pending after it."""
        self._player.begin_phase()
        self.course.moment = moment
        with self._counting_changes() as self._round_start, ClientThreads(self.client) as self._probe_threads:
            yield
        self._probe_threads = None

    def note_end_of_fault(self, moment: Moment, began: float) -> None:
        """Give a moment the recorded duration of the fault that was active at `began` and has just ended.

        If there is no such fault, as in a round of several short ones, it gets the time since then.
        """
        history = self.client.history.snapshot()
        began_ns, to_real = began * 1e9, history.pace.real
        ended = [
            fault
            for fault in history.faults
            if fault.until_ns and to_real(fault.since_ns) <= began_ns <= to_real(fault.until_ns)
        ]
        real_s = longest_fault_real_s(ended, history.pace) or monotonic() - began
        self.course.moment = moment._replace(duration=self.timing.format_duration(real_s))

    def look_across(self, reader: Node) -> None:
        """See whether a node shows what was written beyond the cut with which a short round has begun."""
        look_across_partition(self.check, self.cuts, self._round_start, [reader])

    @contextmanager
    def _counting_changes(self) -> Iterator[int]:
        """Add a block's changes to the result, even if it fails. Yield the count of earlier operations."""
        earlier_count = self.client.history.operation_count
        try:
            yield earlier_count
        finally:
            operations = self.client.history.operations_since(earlier_count)
            outcomes = [operation.outcome for operation in operations if operation.f != "read"]
            self.verdict.result.sent += len(outcomes)
            self.verdict.result.acknowledged += outcomes.count(Outcome.OK)

    def wait(self, fraction: float) -> None:
        """Let the nodes run for a fraction of `for_s`."""
        self.timing.run_for(self.real_s(fraction))

    def real_s(self, fraction: float) -> float:
        """Convert a fraction of `for_s` to wall-clock seconds."""
        return fraction * self.timing.for_real_s

    def settle(self) -> None:
        """Wait until all nodes are back, and agree on legal values."""
        await_recovery(self.check, holds=False)

    # ---- faults ----

    def others(self, *nodes: Node) -> list[Node]:
        """Return all other nodes of the cluster, including any that are not part of the store."""
        return [node for node in self.store.parts.nodes if node not in nodes]

    def separate(self, *nodes: Node, cut: str = "blackhole") -> ActiveCut:
        """Partition some nodes from all others."""
        return self.partition(nodes, self.others(*nodes), cut=cut)

    def partition(self, *sides: Collection[Node], cut: str = "blackhole") -> ActiveCut:
        """Cut the links between some sides. A node that is on no side keeps all of its links."""
        return self._record(self.store.parts.faults.partition(sides, cut, _ALL_TRAFFIC))

    def cut(self, source: Node, targets: Iterable[Node], cut: str) -> ActiveCut:
        """Cut only the direction from one node to some others."""
        faults, (target, *further) = self.store.parts.faults, targets
        if not further:
            return self._record(faults.cut(source, target, cut, _ALL_TRAFFIC))
        edges = Grudge(tuple((source.name, other.name) for other in (target, *further)))
        return self._record(faults.grudge(edges, cut, f"cut from {source.name}", _ALL_TRAFFIC))

    def _record(self, cut: ActiveCut) -> ActiveCut:
        cut.is_exempt = True  # The verdict accounts for a cut without traffic, in place of the test.
        self.cuts.append(cut)
        return cut

    @contextmanager
    def down(self, *nodes: Node, wipe: bool = False) -> Iterator[None]:
        """Kill nodes when a block is entered, and start them after it. A cut instead begins when it is made.

        The start does not wait until the nodes are ready, because they may need each other for that.
        """
        leadership = self.leadership
        # An operator does not let the replicas copy a primary that has lost its data. The wipe tells the
        # system so, which then promotes a replica.
        wipe = wipe or (leadership.has_operator and not self.is_durable)
        empties_primary = wipe and leadership.has_operator and leadership.leader(self.nodes) in nodes
        for node in nodes:
            if wipe:
                self.wipe_audit.before_wipe(node)
            node.kill()
        yield
        if empties_primary:
            self.note_promotion("in place of an empty primary")
        self.start(*nodes, wipe=wipe)

    def start(self, *nodes: Node, wipe: bool = False) -> None:
        """Start nodes that are down. The next wait for a recovery waits until they are ready."""
        self.course.wiped += nodes if wipe else ()
        self.client.disconnect(node.name for node in nodes)
        for node in nodes:
            node.injector.start_again(wipe=wipe)
        self.course.restarted += nodes

    def note_promotion(self, occasion: str) -> None:
        """Say that a new leader was not the work of the system itself, if it was not."""
        if self.leadership.has_operator:
            self.verdict.note_fact(f"cutheal has promoted a replica {occasion}, as an operator would")

    def restart(self, *nodes: Node, wipe: bool = False) -> None:
        """Kill and start nodes, and wait a while for them to become ready."""
        with self.down(*nodes, wipe=wipe):
            pass
        self.await_ready(*nodes)

    def await_ready(self, *nodes: Node, every_real_s: float = POLL_REAL_S) -> None:
        """Give nodes `for_s` to become ready. A cut may prevent that, so only `settle` insists on it."""
        are_ready = partial(self.are_ready, *nodes)
        self.timing.poll(
            "the nodes to be ready", are_ready, self.timing.for_real_s, every_real_s=every_real_s
        )

    def are_ready(self, *nodes: Node) -> bool:
        """Return whether some nodes say that they are ready."""
        calls = {node.name: node.lifecycle.outline_or_reason for node in nodes}
        views = self.client.replicas.on_each(calls, "ready=").values()
        return all(isinstance(view, View) and view.ready for view in views)

    @contextmanager
    def paused(self, node: Node) -> Iterator[None]:
        """Pause a node during a block."""
        node.pause()
        try:
            yield
        finally:
            node.resume()

"""The steps from which the scenarios are made."""

from collections.abc import Collection, Iterator, Sequence
from contextlib import AbstractContextManager, contextmanager
from itertools import cycle, islice
from typing import TYPE_CHECKING

from cutheal.clock import monotonic
from cutheal.excerpt import LINE_CHARS_MAX, excerpt, join_words
from cutheal.harness.cluster.nodes.node import Node
from cutheal.harness.cluster.replication.agreement import Agreement
from cutheal.harness.cluster.replication.contents import Contents
from cutheal.harness.cluster.replication.failure import Moment, failure_with_lines
from cutheal.harness.cluster.replication.player import Player
from cutheal.harness.cluster.replication.setting import Setting
from cutheal.harness.cluster.replication.stories import BULK_STORIES, PROBE, STORIES, STREAM_STORIES, Case
from cutheal.harness.cluster.replication.stream import streaming
from cutheal.harness.cluster.replication.unusual_data import unusual_cases
from cutheal.harness.cluster.systems.failover import step_timeout_s
from cutheal.harness.programs.protocol import View

if TYPE_CHECKING:
    from cutheal.harness.cluster.cluster import Cluster

__tracebackhide__ = True  # errors point at the test's own line; --full-trace shows these frames too

BACKLOG_KEYS = 300

Change = tuple[str, str, str | None]
"""A node, a key and a value. The value None stands for a delete."""

WITHOUT_FAULT = Moment("without any fault")


class Stage:
    """A store on which stories are played. `moment` says what has happened to it last."""

    def __init__(self, cluster: "Cluster", setting: Setting, backlog_keys: int = BACKLOG_KEYS) -> None:
        self.cluster = cluster
        self.setting = setting
        self.backlog_keys = backlog_keys
        self.player = Player(setting)
        self.contents = Contents(setting.nodes, setting.replicas)
        self.moment = WITHOUT_FAULT
        self.creator = setting.writers[0]
        """The node through which keys get their first value."""
        self.do_all_take_writes = True
        """False if some nodes refuse writes without a fault, as the followers of a leader may."""
        self.fault_periods: list[tuple[float, float]] = []
        """The CLOCK_MONOTONIC times between which stories were played under a fault."""
        avoids_conflicts = setting.promises.conflicts == "avoid"
        self._stories = [story for story in STORIES if not (avoids_conflicts and story.is_conflict)]
        self._retired: set[str] = set()
        self._started: list[Node] = []

    # ---- keys ----

    @property
    def cases(self) -> list[Case]:
        """The keys that each wait reads."""
        return [case for case in self.setting.cases.by_key.values() if case.key not in self._retired]

    def retire_bulk(self) -> None:
        """Leave the many keys of a backlog or a stream alone until the final reads."""
        self._retired |= {case.key for case in self.cases if case.story in (*BULK_STORIES, *STREAM_STORIES)}

    def prepare(self) -> tuple[list[Case], list[Case]]:
        """Return two batches with every story, on whose first values the nodes have agreed."""
        first, second = (list(map(self.setting.cases.new, self._stories)) for _ in range(2))
        self._create(first + second)
        return first, second

    def prepare_bulk(self, key_count: int) -> list[Case]:
        """Like `prepare`, for one batch of many short stories."""
        return self._create(list(map(self.setting.cases.new, islice(cycle(BULK_STORIES), key_count))))

    def prepare_unusual(self) -> tuple[list[Case], list[Case]]:
        """Like `prepare`, with those unusual keys and values that the store handles without a fault."""
        first, second = unusual_cases(self.setting, self.await_writers()[0])
        self.contents.ignore_present_differences()
        self._create(first + second)
        return first, second

    def _create(self, cases: list[Case]) -> list[Case]:
        existing = [case for case in cases if not case.story.is_new]
        self.change([(self.creator, case.key, case.first_value) for case in existing]).reach()
        return cases

    # ---- requests ----

    def play(self, cases: Sequence[Case], here: Node, there: Node) -> None:
        """Play stories through two nodes, or through others if these take no writes."""
        self.player.play(cases, here.name, there.name)

    def streaming(self, cases: Sequence[Case]) -> AbstractContextManager[None]:
        """Play stories in the background of a block, and go on with further ones."""
        return streaming(self.setting, cases)

    def read(self, cases: Sequence[Case], *nodes: Node) -> None:
        """Read keys as a client does. That proves what a node has, and may cause a repair."""
        self.setting.replicas.read([case.key for case in cases], [node.name for node in nodes])

    def change(self, changes: Sequence[Change]) -> Agreement:
        """Make changes while no fault is active, and return the wait for them to reach every node."""
        earlier = set(self.setting.cases.by_key)
        self.await_writers()
        probes = [key for key in self.setting.cases.by_key if key not in earlier]
        for node, key, value in changes:
            self.player.send(node, key, [value])
        if error := self.player.last_error:
            self.setting.note(
                f"a write failed although no fault was active: {excerpt(error, LINE_CHARS_MAX)}"
            )
        return self.agreement(dict.fromkeys([*probes, *(key for _, key, _ in changes)]))

    def await_writers(self) -> list[str]:
        """Wait until the nodes take writes as they did at first, and return those that do."""
        setting = self.setting
        self.player.begin_phase()
        refusing = {name: setting.cases.new(PROBE) for name in setting.writers}

        def are_enough() -> bool:
            for name in [name for name, case in refusing.items() if self.player.probe(name, case)]:
                del refusing[name]
            return not refusing or (not self.do_all_take_writes and len(refusing) < len(setting.writers))

        if not setting.happens("the nodes to take writes", are_enough, setting.within_real_s):
            errors = [setting.replicas.errors[name] for name in refusing]
            raise failure_with_lines(f"Writes fail on {join_words(list(refusing))}", self.moment, errors)
        return [name for name in setting.writers if name not in refusing]

    # ---- faults ----

    @contextmanager
    def during(self, fault: AbstractContextManager[object], situation: str) -> Iterator[None]:
        """Keep a fault for its full duration, counted from the first acknowledged write of the block.

        `situation` completes the phrase "after ... for 3 s".
        """
        with fault:
            began = monotonic()
            self.player.begin_phase()
            yield
            self.finish_stories()
            since = self.player.first_acknowledged_at or began
            self.setting.run_for(since + self.setting.for_real_s - monotonic())
            self._play_late_stories()
            self.fault_periods.append((began, monotonic()))
            self.moment = Moment(f"after {situation} for {self.setting.format_duration(monotonic() - began)}")
        self.player.begin_phase()

    def _play_late_stories(self) -> None:
        """A node may take writes only once it has noticed a fault, which is how a split brain begins."""
        # It is too late to agree on first values, or to wait for a change to arrive.
        stories = [story for story in self._stories if story.is_new and not story.waits]
        if self.player.retry_failed_nodes(stories):
            self.run_for(1 / 3)  # Otherwise the fault could end before the node tries to pass them on.

    def finish_stories(self) -> bool:
        """Give the stories that wait for a change half of a fault's duration. Return whether all ended."""
        return self.setting.happens(
            "changes to arrive", self.player.play_sequels, self.setting.for_real_s / 2
        )

    def run_for(self, fraction: float) -> None:
        """Let the nodes run for a fraction of a fault's duration."""
        self.setting.run_for(fraction * self.setting.for_real_s)

    def separate(self, *nodes: Node, cut: str = "blackhole") -> AbstractContextManager[object]:
        """Partition some nodes from all others, including any that are not part of the store."""
        return self.cluster.partition(
            nodes, [node for node in self.cluster.nodes if node not in nodes], cut=cut
        )

    @contextmanager
    def down(self, *nodes: Node, wipe: bool = False) -> Iterator[None]:
        """Kill nodes, and start them after a block. They may need each other to become ready."""
        for node in nodes:
            node.kill()
        yield
        for node in nodes:
            self.setting.replicas.clients[node.name].close()
            node.injector.start_again(wipe=wipe)
        self._started += nodes

    def restart(self, *nodes: Node, wipe: bool = False) -> None:
        """Kill and start nodes, and give them some time to become ready, which a cut may prevent."""
        with self.down(*nodes, wipe=wipe):
            pass

        def are_ready() -> bool:
            views = (node.lifecycle.outline_or_reason() for node in nodes)
            return all(isinstance(view, View) and view.ready for view in views)

        self.setting.happens("the nodes to become ready", are_ready, self.setting.for_real_s)

    @contextmanager
    def paused(self, node: Node) -> Iterator[None]:
        """Pause a node during a block."""
        node.pause()
        try:
            yield
        finally:
            node.resume()

    def note_emptied(self, node: Node, detail: str = "") -> None:
        """Make the loss of a node's data the moment that a failure names."""
        excuse = None
        if len(self.setting.writers) > 1 and node.name == self.setting.writers[0]:
            excuse = f"If {node.name} is a primary that cannot refill itself, pass nodes=[{node.name!r}]."
        self.moment = Moment(f"after {node.name} had returned empty{detail}", excuse)

    # ---- waits ----

    def agreement(self, keys: Collection[str]) -> Agreement:
        """Return a wait for some keys, whose failure names the present moment."""
        return Agreement(self.setting, self.contents, keys, self.moment)

    def settle(self, *, holds: bool = True, only: Node | None = None) -> None:
        """Wait until all nodes are back and agree on legal values. With `holds`, they have to stay so.

        If nothing but the node `only` has changed, equal contents spare the reads of the others.
        """
        parts = self.setting.parts
        started, self._started = self._started, []
        for node in started:
            parts.waits.wait_back(node, step_timeout_s(parts))
        for part in parts.deployment.systems.values():
            parts.waits.wait_formed(part, step_timeout_s(parts))
        agreement = self.agreement([case.key for case in self.cases])
        if all(node in started for node in self.setting.nodes):
            agreement.require_data_on(self.setting.nodes)
        agreement.reach([only.name] if only and self.contents.covers_all_nodes else None)
        if holds:
            agreement.hold()

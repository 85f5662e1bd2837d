"""Sends the requests of stories to those nodes that take writes at present.

A node may well refuse writes during a fault, and each refusal may cost a timeout. So a node that fails is
given up, and another stands in for it. But a sharded store refuses only some keys, and is given more chances.
"""

from collections import Counter, defaultdict
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from functools import partial

from cutheal.clock import monotonic
from cutheal.excerpt import pluralize
from cutheal.harness.checkers.history import Call, Kind
from cutheal.harness.cluster.checks.replicas import Replicas
from cutheal.harness.cluster.nodes.host_sockets import outside_hosts
from cutheal.harness.cluster.replication.store import CheckedStore
from cutheal.harness.cluster.replication.stories import PROBE, Story

__tracebackhide__ = True  # errors point at the test's own line; --full-trace shows these frames too

ERRORS_IN_A_ROW = 3
"""A node that has failed so many requests is given up until the end of the fault."""

TIMEOUT_PER_FAULT = 1 / 3
"""So is a node that has taken this fraction of a fault's duration to fail one request."""

ERRORS_IN_A_ROW_IF_SHARDED = 10
"""A node that takes a third of the keys has so many bad ones in a row less than once in fifty times."""

THREADS_IF_SHARDED = 4

PROBE_KEYS = 4
"""A node that was given up is tried with so many keys in turn, because it may refuse only some."""


def change_of(key: str, value: str | None) -> Call:
    """Return the write of a value, or the delete for None."""
    return Call(f="delete" if value is None else "write", key=key, value=value)


class Player:
    """Plays stories from one thread, through that thread's clients."""

    def __init__(self, store: CheckedStore, replicas: Replicas) -> None:
        self._store = store
        self._keys = store.keys
        self.replicas = replicas
        self.is_sharded = False
        """Whether a node has failed one key before and after it took a write of another."""
        self.begin_phase()

    def begin_phase(self) -> None:
        """Give every node a new chance, because a fault has begun or ended."""
        self._began = monotonic()
        self._error_counts: Counter[str] = Counter()
        self._partners: dict[str, str] = {}
        self._failed_keys: defaultdict[str, list[str]] = defaultdict(list)
        """For each node, the keys whose stories it has failed to begin."""
        self._unplayed_keys: defaultdict[str, list[str]] = defaultdict(list)
        """For each node, the keys whose stories were meant for it while no node took writes."""
        self._waiting: dict[str, tuple[str, str | None]] = {}
        """For each key whose story waits, its second node and the value that this has to show."""
        self._probe_keys: defaultdict[str, list[str]] = defaultdict(list)
        self._has_probed_all = False
        self.first_acknowledged_at: float | None = None
        """The CLOCK_MONOTONIC time of the first success in this phase."""

    def is_given_up(self, node: str) -> bool:
        """Return whether a node has failed too often in this phase."""
        return self._error_counts[node] >= self._error_limit

    # ---- stories ----

    def play(self, keys: Sequence[str], here: str, there: str) -> None:
        """Play the stories of some keys, with their first parts on `here`, and their second on `there`."""
        store = self._store
        self._partners |= {here: there, there: here}
        deadline = monotonic() + store.within_real_s
        for played, key in enumerate(keys):
            if self.is_sharded and self.replicas.can_call_in_parallel:
                self._play_in_parallel(keys[played:], here, there)
                return
            if monotonic() > deadline:
                self._keys.skipped |= dict.fromkeys(keys[played:], "The story was skipped for lack of time.")
                left = pluralize(len(keys) - played, "key")
                store.verdict.note(f"writes were too slow to play the stories of {left}; raise within_s=")
                return
            store.progress.report_step()
            if self._taker(here) or self._await_taker(here):
                self._look_for_shards(there)
            self._play_story(key, here, there)

    def play_waiting_stories(self) -> bool:
        """Finish each story whose second node shows its first part. Return whether none is left.

        A node that lacks one change is not asked for further ones. That story is tried last the next time.
        """
        lagging = set()
        for key, (there, awaited) in list(self._waiting.items()):
            node = self._taker(there)
            if node is None or node in lagging:
                continue
            del self._waiting[key]
            kind, shown = self._perform(node, Call(f="read", key=key))
            if (kind, shown) == (Kind.OK, awaited):
                self._play_second_part(key, node)
            elif kind is Kind.OK or not self.is_sharded:
                self._waiting[key] = there, awaited
                lagging.add(node)
        return not self._waiting

    def retry_failed_nodes(self, stories: Sequence[Story]) -> bool:
        """Try each node again that was given up, and return whether any takes writes by now.

        Such a node repeats the stories that it has failed, and plays `stories` on new keys. The stories that
        no node could take are then played too.
        """
        takers = [node for node in self._partners if self.is_given_up(node) and self._probe(node)]
        for node in takers:
            self._look_for_shards(self._partners[node])
            failed = [] if self.is_sharded else self._failed_keys.pop(node, [])
            self.play([*failed, *map(self._keys.new, stories)], node, self._partners[node])
        for node in list(self._unplayed_keys) if takers else ():
            self.play(self._unplayed_keys.pop(node), node, self._partners[node])
        return bool(takers)

    def _play_story(self, key: str, here: str, there: str) -> None:
        story = self._keys.stories[key]
        values = self._keys.new_values(key, story.here)
        node, has_succeeded = self.send(here, key, values, reads_back=story.is_conflict or story.reads_back)
        if node is None:
            self._unplayed_keys[here].append(key)
            self._keys.skipped[key] = "The story was skipped, because no node took writes."
        elif not has_succeeded:
            self._failed_keys[node].append(key)
            self._keys.skipped[key] = "The story ended with its failed request."
        elif story.waits:
            self._waiting[key] = there, values[-1]
            self._keys.skipped[key] = (
                f"The story's second part was skipped, because {there} did not show its first."
            )
        else:
            self._play_second_part(key, there)

    def _play_second_part(self, key: str, there: str) -> None:
        story = self._keys.stories[key]
        self._keys.skipped.pop(key, None)
        if story.there:
            node, _ = self.send(
                there, key, self._keys.new_values(key, story.there), reads_back=story.is_conflict
            )
            if node is None:
                self._keys.skipped[key] = "The story's second part was skipped, because no node took writes."

    def _look_for_shards(self, there: str) -> None:
        """Repeat a failed story on each node that has taken a write since. A second failure is the key's."""
        for node, keys in list(self._failed_keys.items()):
            if keys and not self.is_sharded and self._is_in_good_standing(node):
                self._play_story(keys.pop(0), node, self._partners.get(node, there))
                if self._error_counts[node]:
                    self.is_sharded = True
                    self._error_counts.clear()

    def _play_in_parallel(self, keys: Sequence[str], here: str, there: str) -> None:
        """Let the timeouts of the keys that cannot be written overlap."""

        def play_share(share: Sequence[str], player: Player) -> None:
            player.is_sharded = True
            player.play(share, here, there)
            self._waiting |= player._waiting
            self.first_acknowledged_at = self.first_acknowledged_at or player.first_acknowledged_at

        shares = (keys[start::THREADS_IF_SHARDED] for start in range(THREADS_IF_SHARDED))
        in_parallel(self._store, [partial(play_share, share) for share in shares])

    # ---- requests ----

    def send(
        self, preferred: str, key: str, values: Sequence[str | None], *, reads_back: bool = False
    ) -> tuple[str | None, bool]:
        """Change a key through one node. Return that node, if any takes writes, and whether all went well.

        Reading the key back proves that the node has had its value, even if that value loses a conflict.
        """
        node = self._taker(preferred) or self._await_taker(preferred)
        if node is None:
            return None, False
        for position, value in enumerate(values):
            kind = self._change(node, key, value)
            if kind is Kind.FAIL and self.is_sharded and position == 0:
                node, kind = self._find_owner(node, key, value)
            if kind is not Kind.OK:
                return node, False
        if reads_back:
            self._perform(node, Call(f="read", key=key))
        return node, True

    def takes(self, node: str, key: str, value: str | None) -> bool:
        """Send one change to exactly this node, and return whether it was acknowledged."""
        return self._change(node, key, value) is Kind.OK

    def _find_owner(self, refuser: str, key: str, value: str | None) -> tuple[str, Kind]:
        """Offer a refused change to the other nodes, until one may have taken it."""
        for node in self._running_writers(refuser)[1:]:
            if not self.is_given_up(node) and (kind := self._change(node, key, value)) is not Kind.FAIL:
                return node, kind
        return refuser, Kind.FAIL

    def _change(self, node: str, key: str, value: str | None) -> Kind:
        kind, _ = self._perform(node, change_of(key, value))
        if kind is Kind.OK:
            self._error_counts[node] = 0
            self.first_acknowledged_at = self.first_acknowledged_at or monotonic()
        return kind

    def _perform(self, node: str, call: Call) -> tuple[Kind, object]:
        began = monotonic()
        kind, result = self.replicas.perform(node, call)
        if kind is Kind.OK:
            return kind, result
        if not self.is_sharded and monotonic() - began > TIMEOUT_PER_FAULT * self._store.for_real_s:
            self._error_counts[node] = self._error_limit
        elif (call.f, kind) != ("delete", Kind.FAIL):  # A store may refuse to delete an absent key.
            self._error_counts[node] += 1
        return kind, result

    def _probe(self, node: str) -> bool:
        """Return whether a node acknowledges a write. It is sent stories only if it does."""
        keys = self._probe_keys[node]
        keys.append(self._keys.new(PROBE) if len(keys) < PROBE_KEYS else keys.pop(0))
        kind, _ = self.replicas.perform(node, change_of(keys[-1], self._keys.first_values[keys[-1]]))
        self._error_counts[node] = 0 if kind is Kind.OK else self._error_limit
        return kind is Kind.OK

    # ---- nodes ----

    @property
    def _error_limit(self) -> int:
        return ERRORS_IN_A_ROW_IF_SHARDED if self.is_sharded else ERRORS_IN_A_ROW

    def _is_in_good_standing(self, node: str) -> bool:
        return node in self._error_counts and not self._error_counts[node] and self._taker(node) == node

    def _running_writers(self, preferred: str) -> list[str]:
        writers = sorted(self._store.writers, key=lambda name: name != preferred)
        return [name for name in writers if self._store.parts.deployment.node(name).is_running]

    def _taker(self, preferred: str) -> str | None:
        return next((name for name in self._running_writers(preferred) if not self.is_given_up(name)), None)

    def _await_taker(self, preferred: str) -> str | None:
        """Wait for as long as a fault lasts, because the nodes may be electing a leader.

        If some writes have succeeded, the failures may be those of single keys. Each node then gets another
        try, however late it is.
        """
        left_real_s = self._began + self._store.for_real_s - monotonic()
        if left_real_s <= 0 and (self._has_probed_all or self.first_acknowledged_at is None):
            return None

        def takes_any() -> bool:
            return any(map(self._probe, self._running_writers(preferred)))

        self._has_probed_all = not self._store.happens(
            "a node to take writes", takes_any, max(0.0, left_real_s)
        )
        return self._taker(preferred)


def in_parallel(store: CheckedStore, tasks: Sequence[Callable[[Player], None]]) -> None:
    """Run each task in a thread, with a player and clients of its own, and wait for all of them."""
    with ThreadPoolExecutor(len(tasks), thread_name_prefix="cutheal-player") as pool:
        futures = [pool.submit(with_own_player, store, number, task) for number, task in enumerate(tasks, 1)]
    for future in futures:
        future.result()


def with_own_player(store: CheckedStore, number: int, task: Callable[[Player], None]) -> None:
    """Run a task in this thread. `number` tells its operations from those of other threads."""
    with outside_hosts(), closing(store.replicas.for_thread(number)) as replicas:
        task(Player(store, replicas))

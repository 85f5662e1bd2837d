"""Sends the requests of stories to those nodes that accept writes at present.

A story has a first part for the node `here`, and may have a second part for the node `there`. After the
attempt to send the first part, a key is done, or is in one of three states:

| State    | The first part                     | The story goes on            |
| -------- | ---------------------------------- | ---------------------------- |
| waiting  | has succeeded, and the story waits | when `there` shows that part |
| failed   | was sent, and has failed           | when its node accepts again  |
| unplayed | found no node that accepts writes  | when any node accepts again  |

Until a story has ended, `Keys.skipped` has a sentence for the failure that says how far it got.

During a fault, a node may be unable to take writes. The player assumes at first that an error is due to the
node. If that node is unavailable (see `writer_health.py`), another one plays its part. If all nodes are, they
may be electing a leader, so the player probes them for as long as a fault lasts.

In a store with shards, an error may instead be due to the key, whose shard is out of reach. The player infers
that from the responses, and sets `_errors_depend_on_key`. Five rules then change:

| Method                    | Usually                             | If errors depend on the key              |
| ------------------------- | ----------------------------------- | ---------------------------------------- |
| `play`                    | Plays one story after another       | Uses threads, so that timeouts overlap   |
| `play_waiting_stories`    | Repeats a failed read               | Ends that story                          |
| `retry_unavailable_nodes` | Plays the failed stories again      | Drops them, as they would fail again     |
| `send`                    | Ends a story at a refusal           | Offers its first change to other nodes   |
| `_perform`                | Gives a node up after a few errors  | Tolerates timeouts, and many more errors |
"""

from collections import defaultdict
from collections.abc import Sequence
from dataclasses import dataclass, field
from functools import partial
from typing import NamedTuple

from cutheal.clock import monotonic
from cutheal.excerpt import pluralize
from cutheal.harness.checkers.history import Call, Kind
from cutheal.harness.cluster.checks.replicas import Replicas, change_of
from cutheal.harness.cluster.replication.clients.client_threads import ClientThreads
from cutheal.harness.cluster.replication.clients.write_probe import WriteProbe
from cutheal.harness.cluster.replication.rules.stories import Story
from cutheal.harness.cluster.replication.rules.writer_health import TIMEOUT_AFTER, WriterHealth, WriterState
from cutheal.harness.cluster.replication.store.checked_store import CheckedStore
from cutheal.verdicts import Case

__tracebackhide__ = True  # errors point at the test's own line; --full-trace shows these frames too

THREADS_IF_SHARDED = 4

PROBE_KEYS = 4
"""An unavailable node is probed with so many keys in turn, because it may refuse only some."""


class _Waiting(NamedTuple):
    """A story whose second part is sent once the node `there` shows the value of its first part."""

    there: str
    awaited: str | None


@dataclass(slots=True)
class _Phase:
    """What a player knows about the time since a fault last began or ended.

    Args:
        probe: It tries the nodes that are unavailable.
        began: The CLOCK_MONOTONIC time of the start.
        first_acknowledged_at: The time at which a change of a story first succeeded.
        has_probe_failed: Whether the last wait for a writer has found none.
        health: The state of each node.
        partners: For each node that was named in `play`, the other node of that call.
        waiting: The waiting keys, in the order in which they are tried.
        failed_keys: The failed keys, by the node that was sent them.
        unplayed_keys: The unplayed keys, by the node that they were meant for.
    """

    probe: WriteProbe
    began: float = field(default_factory=monotonic)
    first_acknowledged_at: float | None = None
    has_probe_failed: bool = False
    health: defaultdict[str, WriterHealth] = field(default_factory=lambda: defaultdict(WriterHealth))
    partners: dict[str, str] = field(default_factory=dict)
    waiting: dict[str, _Waiting] = field(default_factory=dict)
    failed_keys: defaultdict[str, list[str]] = field(default_factory=lambda: defaultdict(list))
    unplayed_keys: defaultdict[str, list[str]] = field(default_factory=lambda: defaultdict(list))


class Player:
    """Plays stories from one thread, through that thread's clients."""

    def __init__(
        self, store: CheckedStore, replicas: Replicas, *, errors_depend_on_key: bool = False
    ) -> None:
        self._store = store
        self._keys = store.keys
        self._replicas = replicas
        self._errors_depend_on_key = errors_depend_on_key
        """Once this is True, it stays so, even in later phases. The module's docstring has its effects."""
        self.begin_phase()

    def begin_phase(self) -> None:
        """Give all nodes a new chance, and drop the unfinished stories, as a fault has begun or ended."""
        self.phase = _Phase(WriteProbe(self._store, self._replicas, keys_per_node=PROBE_KEYS))

    def is_unavailable(self, node: str) -> bool:
        """Return whether a node has failed so often or so slowly that it is sent no stories."""
        return self.phase.health[node].state is WriterState.UNAVAILABLE

    # ---- stories ----

    def play(self, keys: Sequence[str], here: str, there: str) -> None:
        """Play the stories of some keys, with their first parts on `here`, and their second on `there`.

        The stories that do not fit into `within_s` are skipped.
        """
        store = self._store
        self.phase.partners |= {here: there, there: here}
        deadline = monotonic() + store.patience_real_s
        for played, key in enumerate(keys):
            if self._errors_depend_on_key and self._replicas.can_call_in_parallel:
                self._play_in_parallel(keys[played:], here, there)
                return
            if monotonic() > deadline:
                self._keys.skipped |= dict.fromkeys(keys[played:], "The story was skipped for lack of time.")
                left = pluralize(len(keys) - played, "key")
                # The keys of a shard that is out of reach rightly use up the time.
                case = Case.DETAIL if self._errors_depend_on_key else Case.MISSED_ROUND
                store.verdict.observe(
                    case, f"writes were too slow to play the stories of {left}; raise within_s="
                )
                return
            store.progress.report_step()
            if self._await_writer(here):  # Its probe may find that a node which has failed accepts again.
                self._find_out_if_errors_depend_on_key(there)
            self._play_story(key, here, there)

    def play_waiting_stories(self) -> bool:
        """Finish each waiting story whose second node shows its first part. Return whether none is left."""
        lagging = set()  # A node that lacks one change probably lacks the later ones too.
        for key, story in list(self.phase.waiting.items()):
            node = self._available_writer(story.there)
            if node is None or node in lagging:
                continue
            del self.phase.waiting[key]
            kind, shown = self._perform(node, Call(f="read", key=key))
            if (kind, shown) == (Kind.OK, story.awaited):
                self._play_second_part(key, node)
            elif kind is not Kind.OK and self._errors_depend_on_key:
                continue  # The key's shard is out of reach, so its story ends here.
            else:
                self.phase.waiting[key] = story  # It is now last, so that it does not hold up the others.
                lagging.add(node)
        return not self.phase.waiting

    def retry_unavailable_nodes(self, stories: Sequence[Story]) -> bool:
        """Probe each unavailable node, and return whether any accepts writes by now.

        Such a node repeats the stories that it has failed, and plays `stories` on new keys. The stories that
        no node could be sent are then played too.
        """
        recovered = [
            node
            for node in self.phase.partners
            if self.is_unavailable(node) and self.phase.probe.attempt(node)
        ]
        for node in recovered:
            self.phase.health[node].on_acknowledged()
        for node in recovered:
            self._find_out_if_errors_depend_on_key(self.phase.partners[node])
            # That has taken at most one of the node's failed keys. The others are played once more here.
            failed = [] if self._errors_depend_on_key else self.phase.failed_keys.pop(node, [])
            self.play([*failed, *map(self._keys.new, stories)], node, self.phase.partners[node])
        for node in list(self.phase.unplayed_keys) if recovered else ():
            self.play(self.phase.unplayed_keys.pop(node), node, self.phase.partners[node])
        return bool(recovered)

    def _play_story(self, key: str, here: str, there: str) -> None:
        """Send the first part of a key's story, and the second unless that has to wait."""
        story = self._keys.stories[key]
        values = self._keys.new_values(key, story.here)
        node, has_succeeded = self.send(here, key, values, reads_back=story.is_conflict or story.reads_back)
        if node is None:
            self.phase.unplayed_keys[here].append(key)
            self._keys.skipped[key] = "The story was skipped, because no node took writes."
        elif not has_succeeded:
            self.phase.failed_keys[node].append(key)
            self._keys.skipped[key] = "The story ended with its failed request."
        elif story.waits:
            self.phase.waiting[key] = _Waiting(there, values[-1])
            self._keys.skipped[key] = (
                f"The story's second part was skipped, because {there} did not show its first."
            )
        else:
            self._play_second_part(key, there)

    def _play_second_part(self, key: str, there: str) -> None:
        story = self._keys.stories[key]
        self._keys.skipped.pop(key, None)
        if story.there:
            values = self._keys.new_values(key, story.there)
            node, _ = self.send(there, key, values, reads_back=story.is_conflict)
            if node is None:
                self._keys.skipped[key] = "The story's second part was skipped, because no node took writes."

    def _find_out_if_errors_depend_on_key(self, there: str) -> None:
        """Set `_errors_depend_on_key` if a node fails one key twice, and accepts another in between.

        Two transient errors can set it for a store without shards. That changes which requests are sent, but
        not how their results are judged, so it cannot cause a finding.
        """
        if self._errors_depend_on_key:
            return
        if any(self._fails_a_key_again(node, there) for node in list(self.phase.failed_keys)):
            self._errors_depend_on_key = True
            self.phase.health.clear()  # The errors so far say nothing about the nodes.

    def _fails_a_key_again(self, node: str, there: str) -> bool:
        """If a node accepts changes again, replay its oldest failed story, and return whether that fails.

        A refused delete is no failure here, because the key may simply be absent.
        """
        failed_keys, health = self.phase.failed_keys[node], self.phase.health[node]
        if not (failed_keys and health.is_accepting and self._is_running(node)):
            return False
        self._play_story(failed_keys.pop(0), node, self.phase.partners.get(node, there))
        return not health.is_accepting  # `_perform` has recorded the outcome of each request there.

    def _play_in_parallel(self, keys: Sequence[str], here: str, there: str) -> None:
        """Divide some keys among threads, so that the timeouts of those in an unreachable shard overlap."""
        phases: list[_Phase] = []

        def play_share(share: Sequence[str], replicas: Replicas) -> None:
            player = Player(self._store, replicas, errors_depend_on_key=True)
            player.play(share, here, there)
            phases.append(player.phase)

        with ClientThreads(self._store) as threads:
            for start in range(THREADS_IF_SHARDED):
                threads.start(partial(play_share, keys[start::THREADS_IF_SHARDED]))
        # Their failed and unplayed keys are dropped, and so are their errors, which are due to those keys.
        for phase in phases:
            self.phase.waiting |= phase.waiting
        times = (phase.first_acknowledged_at for phase in (self.phase, *phases))
        self.phase.first_acknowledged_at = min(filter(None, times), default=None)

    # ---- requests ----

    def send(
        self, preferred: str, key: str, values: Sequence[str | None], *, reads_back: bool = False
    ) -> tuple[str | None, bool]:
        """Give a key some values through one node, up to the first error. None stands for a delete.

        Return the node, or None if no node accepts writes, and whether all changes were acknowledged. Reading
        the key back proves that the node has had its value, even if that value later loses a conflict.
        """
        node = self._await_writer(preferred)
        if node is None:
            return None, False
        for position, value in enumerate(values):
            kind = self._change(node, key, value)
            if kind is Kind.FAIL and self._errors_depend_on_key and position == 0:
                node, kind = self._find_owner(node, key, value)
            if kind is not Kind.OK:
                return node, False
        if reads_back:
            self._perform(node, Call(f="read", key=key))
        return node, True

    def _find_owner(self, refuser: str, key: str, value: str | None) -> tuple[str, Kind]:
        """Offer a refused change to the other nodes. Return the first that may have taken it."""
        for node in self._running_writers(refuser)[1:]:
            if not self.is_unavailable(node) and (kind := self._change(node, key, value)) is not Kind.FAIL:
                return node, kind
        return refuser, Kind.FAIL

    def _change(self, node: str, key: str, value: str | None) -> Kind:
        kind, _ = self._perform(node, change_of(key, value))
        if kind is Kind.OK:
            self.phase.health[node].on_acknowledged()
            self.phase.first_acknowledged_at = self.phase.first_acknowledged_at or monotonic()
        return kind

    def _perform(self, node: str, call: Call) -> tuple[Kind, object]:
        """Perform an operation, and count an error against its node."""
        began = monotonic()
        kind, result = self._replicas.perform(node, call)
        if kind is Kind.OK:
            return kind, result
        if not self._errors_depend_on_key and monotonic() - began > TIMEOUT_AFTER * self._store.for_real_s:
            self.phase.health[node].on_timeout()
        elif (call.f, kind) != ("delete", Kind.FAIL):  # A store may refuse to delete an absent key.
            self.phase.health[node].on_error(errors_depend_on_key=self._errors_depend_on_key)
        return kind, result

    # ---- nodes ----

    def _is_running(self, node: str) -> bool:
        return self._store.parts.deployment.node(node).is_running

    def _running_writers(self, preferred: str) -> list[str]:
        return list(filter(self._is_running, sorted(self._store.writers, key=lambda name: name != preferred)))

    def _available_writer(self, preferred: str) -> str | None:
        """Return the preferred node if it is worth sending a story to, or else any that is."""
        return next(
            (name for name in self._running_writers(preferred) if not self.is_unavailable(name)), None
        )

    def _await_writer(self, preferred: str) -> str | None:
        """Return an available writer. If there is none, probe the nodes until the phase is `for_s` old."""
        if node := self._available_writer(preferred):
            return node
        left_real_s = max(0.0, self.phase.began + self._store.for_real_s - monotonic())
        # If some changes have succeeded, a few bad keys may have caused the errors. One probe is then worth
        # its time even after the deadline, unless such a probe has just failed.
        deserves_late_probe = self.phase.first_acknowledged_at is not None and not self.phase.has_probe_failed
        if not (left_real_s or deserves_late_probe):
            return None
        node = self.phase.probe.await_any(self._running_writers(preferred), left_real_s)
        self.phase.has_probe_failed = node is None
        if node:
            self.phase.health[node].on_acknowledged()
        return node

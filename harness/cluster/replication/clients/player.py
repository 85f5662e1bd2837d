"""Plays stories: the first part of each on the node `here`, and the second, if it has one, on `there`."""

from collections.abc import Sequence
from functools import partial

from cutheal.execution.clock import monotonic
from cutheal.harness.cluster.replication.clients.client_threads import ClientThreads
from cutheal.harness.cluster.replication.clients.sender import Sender
from cutheal.harness.cluster.replication.clients.store_client import StoreClient
from cutheal.harness.cluster.replication.results import ResultBuilder
from cutheal.harness.cluster.replication.rules.sharding import SHARDED, USUAL, Tactics, seems_sharded
from cutheal.harness.cluster.replication.rules.stories import Story
from cutheal.harness.cluster.replication.rules.unfinished_stories import UnfinishedStories
from cutheal.harness.cluster.replication.rules.writer_health import WriterHealth
from cutheal.harness.cluster.replication.store.checked_store import CheckedStore
from cutheal.output.excerpt import pluralize

__tracebackhide__ = True  # errors point at the test's own line; --full-trace shows these frames too


class Player:
    """Plays stories from one thread. A *phase* is the time since a fault last began or ended."""

    def __init__(
        self, store: CheckedStore, client: StoreClient, verdict: ResultBuilder, tactics: Tactics = USUAL
    ) -> None:
        self._store = store
        self._keys = client.keys
        self._client = client
        self._verdict = verdict
        self.sender = Sender(store, client, tactics)
        self.unfinished = UnfinishedStories(self._keys)
        self._partners: dict[str, str] = {}
        """For each node that was named in `play` during this phase, the other node of that call."""

    def begin_phase(self) -> None:
        """Give all nodes a new chance, and drop the unfinished stories. The tactics stay as they are."""
        self.sender = Sender(self._store, self._client, self.sender.tactics)
        self.unfinished = UnfinishedStories(self._keys)
        self._partners = {}

    def play(self, keys: Sequence[str], here: str, there: str) -> None:
        """Play the stories of some keys, and skip those that do not fit into `within_s`."""
        self._partners |= {here: there, there: here}
        deadline = monotonic() + self._client.timing.patience_real_s
        for played, key in enumerate(keys):
            if self.sender.tactics.thread_count > 1 and self._client.replicas.can_call_in_parallel:
                self._play_in_threads(keys[played:], here, there)
                return
            if monotonic() > deadline:
                self._skip_for_lack_of_time(keys[played:])
                return
            self._client.timing.progress.report_step()
            if self.sender.await_writer(here):  # Its probe may find that a failed node accepts again.
                self._look_for_shards(there)
            self._play_story(key, here, there)

    def play_waiting_stories(self) -> bool:
        """Finish each waiting story whose second node shows its first part. Return whether none is left."""
        sender, waiting = self.sender, self.unfinished.waiting
        lagging = set()  # A node that lacks one change probably lacks the later ones too.
        for key, (there, _) in list(waiting.items()):
            node = next(iter(sender.available_writers(there)), None)
            if node is None or node in lagging:
                continue
            if self.unfinished.after_read(key, *sender.read(node, key), sender.tactics):
                self._play_second_part(key, node)
            elif key in waiting:
                lagging.add(node)
        return not waiting

    def retry_unavailable_nodes(self, stories: Sequence[Story]) -> bool:
        """Probe each unavailable node, and return whether any accepts writes by now.

        Such a node repeats the stories that it has failed, and plays `stories` on new keys. The stories that
        no node could be sent are then played too.
        """
        recovered = list(filter(self.sender.has_recovered, self._partners))
        for node in recovered:
            self._look_for_shards(self._partners[node])
            failed = self.unfinished.failed.pop(node, []) if self.sender.tactics.retries_keys else []
            self.play([*failed, *map(self._keys.new, stories)], node, self._partners[node])
        for node in list(self.unfinished.unplayed) if recovered else ():
            self.play(self.unfinished.unplayed.pop(node), node, self._partners[node])
        return bool(recovered)

    def _play_story(self, key: str, here: str, there: str) -> None:
        story = self._keys.stories[key]
        values = self._keys.new_values(key, story.here)
        sent = self.sender.send(here, key, values, reads_back=story.is_conflict or story.reads_back)
        if self.unfinished.after_first_part(key, sent, here, there):
            self._play_second_part(key, there)

    def _play_second_part(self, key: str, there: str) -> None:
        story = self._keys.stories[key]
        if values := self._keys.new_values(key, story.there):
            sent = self.sender.send(there, key, values, reads_back=story.is_conflict)
            self.unfinished.after_second_part(key, sent)

    def _skip_for_lack_of_time(self, keys: Sequence[str]) -> None:
        self._keys.skipped |= dict.fromkeys(keys, "The story was skipped for lack of time.")
        text = f"writes were too slow to play the stories of {pluralize(len(keys), 'key')}; raise within_s="
        self._verdict.observe(self.sender.tactics.lack_of_time, text)

    def _look_for_shards(self, there: str) -> None:
        """Play a failed story again if that can show that the store is sharded, and then change tactics."""
        sender, running = self.sender, self._store.running_writers
        failed_keys = {node: keys for node, keys in self.unfinished.failed.items() if node in running}

        def replay(node: str, key: str) -> None:
            self._play_story(key, node, self._partners.get(node, there))

        if sender.tactics is USUAL and seems_sharded(failed_keys, sender.health.accepting, replay):
            sender.tactics = SHARDED
            sender.health = WriterHealth()  # The errors so far were due to the keys, and not to the nodes.

    def _play_in_threads(self, keys: Sequence[str], here: str, there: str) -> None:
        """Divide some keys among other players, and take over the stories that they leave waiting."""
        tactics = self.sender.tactics
        players: list[Player] = []

        def play_share(share: Sequence[str], client: StoreClient) -> None:
            player = Player(self._store, client, self._verdict, tactics)
            player.play(share, here, there)
            players.append(player)

        with ClientThreads(self._client) as threads:
            for start in range(tactics.thread_count):
                threads.start(partial(play_share, keys[start :: tactics.thread_count]))
        for player in players:
            self.unfinished.waiting |= player.unfinished.waiting
        times = (player.sender.first_acknowledged_at for player in (self, *players))
        self.sender.first_acknowledged_at = min(filter(None, times), default=None)

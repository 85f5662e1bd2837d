"""Writes and reads need a majority, and a read repairs the nodes that it has asked.

A node keeps a hint for each peer that has not confirmed a write. Hints are only in memory, so two nodes also
exchange all entries whenever either has restarted.
"""

import uuid
from contextlib import suppress

from tests.replication.stores.last_writer_wins import Timestamped
from tests.replication.stores.replica import Unavailable, first_batch


class Quorum(Timestamped):
    def __init__(self, node):
        super().__init__(node)
        self.run = uuid.uuid4().hex
        self.peer_runs = {}
        self.hints = {peer: {} for peer in self.links}
        self.suspects = set()

    def ask_majority(self, method, **arguments):
        """Return the responses of enough peers to form a majority with this node."""
        responses = {}
        for peer in sorted(self.links, key=lambda peer: peer in self.suspects):
            try:
                responses[peer] = self.call(peer, method, **arguments)
            except Unavailable:
                self.suspects.add(peer)
            if 2 * (len(responses) + 1) > len(self.links) + 1:
                return responses
        raise Unavailable

    def commit(self, entry):
        """Every node passes on what is new to it, because the coordinator may lose its data."""
        with self.lock:
            super().commit(entry)
            for hints in self.hints.values():
                hints[entry["key"]] = entry

    def change(self, key, value):
        entry = self.new_entry(key, value)
        self.merge(entry)
        self.ask_majority("store", entries=[entry])

    def read(self, key):
        responses = self.ask_majority("entry", key=key)
        for entry in filter(None, responses.values()):
            self.merge(entry)
        newest = self.entries.get(key)
        for peer in [peer for peer, entry in responses.items() if entry != newest]:
            with suppress(Unavailable):
                self.call(peer, "store", entries=[newest])
        return newest and newest["value"]

    def on_entry(self, key):
        return self.entries.get(key)

    def on_store(self, entries):
        for entry in entries:
            self.merge(entry)
        return self.run

    def sync(self, peer):
        hints = self.hints[peer]
        with self.lock:
            sent = first_batch(hints.values())
        run = self.call(peer, "store", entries=sent)
        self.suspects.discard(peer)
        with self.lock:
            for entry in sent:
                if hints[entry["key"]] is entry:
                    del hints[entry["key"]]
            if self.peer_runs.get(peer) != run:
                self.peer_runs[peer] = run
                hints.update(self.entries)


def make_app(node):
    return Quorum(node).start()

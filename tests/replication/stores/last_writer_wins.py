"""The change with the highest timestamp wins. Each node pulls the other nodes' feeds of changes, in pages."""

import time
from collections import defaultdict

from tests.replication.stores.replica import Replica, first_batch

PAGE_SIZE = 50


class Timestamped(Replica):
    """Keeps the newest entry of each key. An entry without a value is a tombstone."""

    def __init__(self, node):
        super().__init__(node)
        self.entries = {}
        self.clock_ns = 0

    def apply(self, entry):
        self.entries[entry["key"]] = entry
        self.clock_ns = max(self.clock_ns, entry["stamp"][0])

    def new_entry(self, key, value):
        with self.lock:
            self.clock_ns = max(self.clock_ns + 1, time.time_ns())
            return {"key": key, "value": value, "stamp": [self.clock_ns, self.name]}

    def merge(self, entry):
        with self.lock:
            known = self.entries.get(entry["key"])
            if known is None or entry["stamp"] > known["stamp"]:
                self.commit(entry)

    def value(self, key):
        return self.entries.get(key, {}).get("value")

    def keys(self):
        return self.entries


class LastWriterWins(Timestamped):
    def __init__(self, node):
        super().__init__(node)
        self.feed = []
        self.cursors = defaultdict(lambda: {"identity": None, "position": 0})

    def apply(self, entry):
        super().apply(entry)
        self.feed.append(entry)

    def change(self, key, value):
        self.merge(self.new_entry(key, value))

    def on_feed(self, identity, position):
        start = position if identity == self.identity else 0
        entries = first_batch(self.feed[start : start + PAGE_SIZE])
        return {"entries": entries, "cursor": {"identity": self.identity, "position": start + len(entries)}}

    def sync(self, peer):
        while True:
            page = self.call(peer, "feed", **self.cursors[peer])
            for entry in page["entries"]:
                self.merge(entry)
            self.cursors[peer] = page["cursor"]
            if not page["entries"]:
                return


def make_app(node):
    return LastWriterWins(node).start()

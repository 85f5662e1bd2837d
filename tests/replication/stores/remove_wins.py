"""A write counts only if it has seen every delete of its key.

The nodes compare digests of buckets of keys, and pull the changes that they lack in those that differ.
"""

import secrets
import zlib
from collections import defaultdict

from tests.replication.stores.replica import Replica, first_batch

BUCKETS = 16


def bucket_of(key):
    return zlib.crc32(key.encode()) % BUCKETS


class RemoveWins(Replica):
    def __init__(self, node):
        super().__init__(node)
        self.changes = defaultdict(dict)
        """For each key, its changes by their IDs."""
        self.digests = [0] * BUCKETS

    def apply(self, change):
        self.changes[change["key"]][change["id"]] = change
        self.digests[bucket_of(change["key"])] ^= int(change["id"], 16)

    def change(self, key, value):
        """Name only the deletes and the unreplaced writes as seen, or a busy key's changes would be huge."""
        with self.lock:
            known = self.changes[key].values()
            replaced = {seen for change in known for seen in change["seen"]}
            seen = [each["id"] for each in known if each["value"] is None or each["id"] not in replaced]
            self.commit({"id": secrets.token_hex(8), "key": key, "value": value, "seen": seen})

    def value(self, key):
        changes = self.changes.get(key, {}).values()
        deletes = {change["id"] for change in changes if change["value"] is None}
        replaced = {seen for change in changes for seen in change["seen"]}
        live = [
            change for change in changes if change["id"] not in replaced and deletes <= set(change["seen"])
        ]
        return max(live, key=lambda change: change["id"])["value"] if live else None

    def keys(self):
        return self.changes

    def on_compare(self, digests):
        with self.lock:
            differing = {number for number in range(BUCKETS) if digests[number] != self.digests[number]}
            keys = [key for key in self.changes if bucket_of(key) in differing]
            return [(key, change_id) for key in keys for change_id in self.changes[key]]

    def on_fetch(self, listed):
        with self.lock:
            known = ((self.changes.get(key, {}), change_id) for key, change_id in listed)
            return first_batch(changes[change_id] for changes, change_id in known if change_id in changes)

    def sync(self, peer):
        listed = self.call(peer, "compare", digests=self.digests)
        while (listed := self.unknown(listed)) and (changes := self.call(peer, "fetch", listed=listed)):
            with self.lock:
                for change in changes:
                    if change["id"] not in self.changes[change["key"]]:
                        self.commit(change)

    def unknown(self, listed):
        with self.lock:
            return [
                (key, change_id) for key, change_id in listed if change_id not in self.changes.get(key, ())
            ]


def make_app(node):
    return RemoveWins(node).start()

"""An observed-remove map: a change removes only the writes that its node has seen.

Each node pushes the operations that a peer's version vector lacks. It refuses to delete an absent key.
"""

from collections import defaultdict

from tests.replication.stores.replica import NoSuchKey, Replica, first_batch

BATCH_SIZE = 100


class AddWins(Replica):
    def __init__(self, node):
        super().__init__(node)
        self.logs = defaultdict(list)
        """The operations of each origin, in order."""
        self.writes = defaultdict(dict)
        self.removed = set()
        self.peer_vectors = defaultdict(dict)

    def apply(self, operation):
        self.logs[operation["origin"]].append(operation)
        self.removed.update(operation["removes"])
        if operation["value"] is not None:
            self.writes[operation["key"]][f"{operation['origin']}/{operation['number']}"] = operation["value"]

    def live_tags(self, key):
        return sorted(tag for tag in self.writes.get(key, ()) if tag not in self.removed)

    def change(self, key, value):
        with self.lock:
            tags = self.live_tags(key)
            if value is None and not tags:
                raise NoSuchKey
            number = len(self.logs[self.identity])
            self.commit(
                {"origin": self.identity, "number": number, "key": key, "value": value, "removes": tags}
            )

    def value(self, key):
        tags = self.live_tags(key)
        return self.writes[key][tags[-1]] if tags else None

    def keys(self):
        return self.writes

    def on_push(self, operations):
        with self.lock:
            for operation in operations:
                if operation["number"] == len(self.logs[operation["origin"]]):
                    self.commit(operation)
            return {origin: len(log) for origin, log in self.logs.items()}

    def sync(self, peer):
        vector = self.peer_vectors[peer]
        with self.lock:
            missing = [
                operation for origin, log in self.logs.items() for operation in log[vector.get(origin, 0) :]
            ]
        self.peer_vectors[peer] = self.call(peer, "push", operations=first_batch(missing[:BATCH_SIZE]))


def make_app(node):
    return AddWins(node).start()

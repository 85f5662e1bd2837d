"""s1 orders all changes. A replica forwards writes, and pulls the end of s1's log, or else a snapshot.

A primary without data first asks every replica, takes the most advanced copy, and begins a new epoch.
"""

from collections import deque

from tests.replication.stores.replica import Replica, Unavailable, first_batch

PRIMARY = "s1"
LOG_LENGTH = 100


class PrimaryAndReplicas(Replica):
    def __init__(self, node):
        super().__init__(node)
        self.data = {}
        self.epoch = self.position = 0
        self.log = deque(maxlen=LOG_LENGTH)

    def apply(self, record):
        if "snapshot" in record:
            self.data, self.epoch, self.position = (
                dict(record["snapshot"]),
                record["epoch"],
                record["position"],
            )
            self.log.clear()
            return
        self.position += 1
        self.log.append(record)
        if record["value"] is None:
            self.data.pop(record["key"], None)
        else:
            self.data[record["key"]] = record["value"]

    def change(self, key, value):
        if self.name == PRIMARY:
            self.on_change(key, value)
        else:
            self.call(PRIMARY, "change", key=key, value=value)

    def value(self, key):
        return self.data.get(key)

    def keys(self):
        return self.data

    def on_change(self, key, value):
        if not self.epoch:
            raise Unavailable
        self.commit({"key": key, "value": value})

    def on_snapshot(self):
        with self.lock:
            return {"snapshot": dict(self.data), "epoch": self.epoch, "position": self.position}

    def on_pull(self, epoch, position):
        with self.lock:
            if not self.epoch:
                raise Unavailable
            behind = self.position - position
            if epoch != self.epoch or behind > len(self.log):
                return [self.on_snapshot()]
            return first_batch(list(self.log)[len(self.log) - behind :])

    def sync(self, peer):
        if peer == PRIMARY:
            for record in self.call(PRIMARY, "pull", epoch=self.epoch, position=self.position):
                self.commit(record)
        elif self.name == PRIMARY and not self.epoch and peer == min(self.links):
            copies = [self.call(replica, "snapshot") for replica in self.links]
            best = max(copies, key=lambda copy: (copy["epoch"], copy["position"]))
            self.commit({**best, "epoch": best["epoch"] + 1})


def make_app(node):
    return PrimaryAndReplicas(node).start()

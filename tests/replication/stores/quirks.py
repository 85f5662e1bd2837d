"""Variants of one store, each of which calls for a particular message or note."""

import os

from tests.replication.stores.last_writer_wins import LastWriterWins
from tests.replication.stores.replica import NoSuchKey, Unavailable


class InMemory(LastWriterWins):
    def start(self):
        for path in self.directory.iterdir():
            path.unlink()
        return super().start()


class FirstNodeOnly(InMemory):
    """Every node acknowledges writes, but only those of s1 are replicated."""

    def sync(self, peer):
        if peer == "s1":
            super().sync(peer)


class KeepsDeletesToItself(LastWriterWins):
    def merge(self, entry):
        if entry["value"] is not None or entry["stamp"][1] == self.name:
            super().merge(entry)


class IgnoresDeletes(LastWriterWins):
    def change(self, key, value):
        if value is not None:
            super().change(key, value)


class ForgetsDeletesInARestart(LastWriterWins):
    def commit(self, entry):
        if entry["value"] is None:
            self.apply(entry)
        else:
            super().commit(entry)


class ReadOnlyAfterARestart(LastWriterWins):
    def start(self):
        self.is_read_only = self.journal.tell() > 0
        return super().start()

    def change(self, key, value):
        if self.is_read_only:
            raise Unavailable
        super().change(key, value)


class OnlyReadsReplicate(LastWriterWins):
    """No client sees that the nodes differ."""

    def sync_forever(self, peer):
        pass

    def read(self, key):
        for peer in self.links:
            self.sync(peer)
        return super().read(key)


class PlainKeysOnly(LastWriterWins):
    def change(self, key, value):
        if ":" in key:
            raise NoSuchKey
        super().change(key, value)


class Silent(LastWriterWins):
    """Only s1 takes writes, and sends each to its peers at once. Otherwise there is no traffic."""

    def sync_forever(self, peer):
        pass

    def change(self, key, value):
        if self.name != "s1":
            raise NoSuchKey
        super().change(key, value)
        for peer in self.links:
            self.call(peer, "merge", entry=self.entries[key])

    def on_merge(self, entry):
        self.merge(entry)


class GoesOnAlone(LastWriterWins):
    """If s3 cannot reach s2, it fails one change. It then takes changes until it hears from a peer."""

    is_alone = False

    def sync(self, peer):
        super().sync(peer)
        self.is_alone = False

    def change(self, key, value):
        if self.is_alone:
            self.change_alone(key, value)
        elif self.name != "s3" or self.reaches("s2"):
            super().change(key, value)
        else:
            self.is_alone = True
            raise Unavailable

    def change_alone(self, key, value):
        super().change(key, value)

    def reaches(self, peer):
        try:
            return self.call(peer, "ping")
        except Unavailable:
            return False

    def on_ping(self):
        return True


class DropsWritesWhenAlone(GoesOnAlone):
    def change_alone(self, key, value):
        if value is None:
            super().change_alone(key, value)


class DropsDeletesWhenAlone(GoesOnAlone):
    def change_alone(self, key, value):
        if value is not None:
            super().change_alone(key, value)


def make_app(node):
    """Start the store whose class the variable QUIRK names."""
    return globals()[os.environ["QUIRK"]](node).start()

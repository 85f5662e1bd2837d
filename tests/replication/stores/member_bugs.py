"""Stores that are correct until their members change."""

import os

from tests.replication.stores.last_writer_wins import LastWriterWins
from tests.replication.stores.replica import Unavailable


class NewNodeCopiesNothing(LastWriterWins):
    def __init__(self, node):
        super().__init__(node)
        self.is_added = node.is_added

    def sync(self, peer):
        if not self.is_added:
            super().sync(peer)


class NewNodeIgnoresDeletes(NewNodeCopiesNothing):
    def sync(self, peer):
        LastWriterWins.sync(self, peer)

    def merge(self, entry):
        if entry["value"] is not None or not self.is_added or entry["stamp"][1] == self.name:
            super().merge(entry)


class IgnoresNewMembers(LastWriterWins):
    def on_link(self, peer, address):
        pass


class SavesMembersOnlyInSnapshots(LastWriterWins):
    """Saves its members at its first start and with every 20th change, and a restart trusts that list."""

    def __init__(self, node):
        super().__init__(node)
        self.saved = self.directory / "members"
        if not self.saved.exists():
            self.saved.write_text(" ".join(self.links))
        self.links = {peer: self.links[peer] for peer in self.saved.read_text().split() if peer in self.links}

    def commit(self, record):
        with self.lock:
            super().commit(record)
            if len(self.feed) % 20 == 0:
                self.saved.write_text(" ".join(self.links))


class TrustsFormerMembers(LastWriterWins):
    """Keeps asking a removed node, and copies the keys that only that node has."""

    def sync_forever(self, peer):
        super().sync_forever(peer)
        while True:
            self.wait_for_next_sync()
            try:
                entries = self.call(peer, "entries")
            except Unavailable:
                continue
            for entry in entries:
                if entry["value"] is not None and self.value(entry["key"]) is None:
                    self.change(entry["key"], entry["value"])

    def on_entries(self):
        with self.lock:
            return list(self.feed)


def make_app(node):
    return globals()[os.environ["BUG"]](node).start()

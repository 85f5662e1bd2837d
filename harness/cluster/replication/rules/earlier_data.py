"""Notices when data that the nodes held before a check disappears from all of them, or changes on all.

The nodes still agree then, and no key of the check is affected, so nothing else would show the loss.
"""

from collections.abc import Iterator

from cutheal.harness.cluster.replication.rules.entry_filter import RESTLESS_VERSIONS
from cutheal.harness.cluster.replication.rules.keys import Keys
from cutheal.harness.cluster.replication.rules.look import Look
from cutheal.harness.programs.values import leaves_of


class EarlierData:
    """Remembers how many items each of some entries has, and the hashes of its first few versions."""

    def __init__(self, keys: Keys, look: Look, entries: set[str]) -> None:
        self._keys = keys
        self._sizes = {entry: len(next(self._items_of(entry, look))) for entry in entries}
        self._versions: dict[str, list[int]] = {entry: [] for entry in entries}
        self.observe(look)

    def observe(self, look: Look) -> None:
        """Take in the contents of nodes that agree."""
        for entry, versions in self._versions.items():
            if len(versions) < RESTLESS_VERSIONS and (items := next(self._items_of(entry, look), None)):
                version = hash(items)
                if version not in versions[-1:]:
                    versions.append(version)

    def damage_in(self, look: Look) -> tuple[list[str], list[str]]:
        """Return the entries that every node now lacks or has with fewer items, and those that are altered.

        An entry that has changed more than once is taken for one that the store itself writes, such as a
        lease. One that has only grown has lost nothing.
        """
        vanished, altered = [], []
        for entry, earlier_size in self._sizes.items() if look.is_complete else ():
            sizes = [len(items) for items in self._items_of(entry, look)]
            if all(size < earlier_size for size in sizes):
                vanished.append(entry)
            elif len(self._versions[entry]) == RESTLESS_VERSIONS - 1 and set(sizes) == {earlier_size}:
                altered.append(entry)
        return vanished, altered

    def _items_of(self, entry: str, look: Look) -> Iterator[tuple[str, ...]]:
        """Yield for each node that has an entry the items that it has in it, apart from the check's own."""
        for node in (node for node in look.nodes.values() if entry in node.entries):
            items = leaves_of(node.values[entry]) if entry in node.values else node.entries[entry]
            yield tuple(sorted(item for item in items if not self._keys.are_named_in(item)))

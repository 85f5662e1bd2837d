"""Notices when data that the nodes held before a check disappears from all of them, or changes on all.

The nodes still agree then, and no key of the check is affected, so nothing else would show the loss.
"""

from collections.abc import Iterator, Mapping

from cutheal.harness.cluster.replication.rules.entry_filter import RESTLESS_VALUES
from cutheal.harness.cluster.replication.rules.keys import Keys
from cutheal.harness.programs.protocol import View
from cutheal.harness.programs.values import leaves_of


class EarlierData:
    """Remembers how many items each of some entries has, and the hashes of its first few versions."""

    def __init__(self, keys: Keys, views: Mapping[str, View], entries: set[str]) -> None:
        self._keys = keys
        self._sizes = {entry: len(next(self._items_of(entry, views))) for entry in entries}
        self._versions: dict[str, list[int]] = {entry: [] for entry in entries}
        self.observe(views)

    def observe(self, views: Mapping[str, View]) -> None:
        """Take in the contents of nodes that agree."""
        for entry, versions in self._versions.items():
            if len(versions) < RESTLESS_VALUES and (items := next(self._items_of(entry, views), None)):
                version = hash(items)
                if version not in versions[-1:]:
                    versions.append(version)

    def damage_in(self, views: Mapping[str, View]) -> tuple[list[str], list[str]]:
        """Return the entries that every node now lacks or has with fewer items, and those that are altered.

        An entry that has changed more than once is one that the store itself writes, such as a lease. One
        that has only grown has lost nothing.
        """
        vanished, altered = [], []
        for entry, earlier_size in self._sizes.items():
            sizes = [len(items) for items in self._items_of(entry, views)]
            if all(size < earlier_size for size in sizes):
                vanished.append(entry)
            elif len(self._versions[entry]) == RESTLESS_VALUES - 1 and set(sizes) == {earlier_size}:
                altered.append(entry)
        return vanished, altered

    def _items_of(self, entry: str, views: Mapping[str, View]) -> Iterator[tuple[str, ...]]:
        """Yield for each node that has an entry the items that it has in it, apart from the check's own."""
        for view in (view for view in views.values() if entry in view.data):
            values = view.values or {}
            items = leaves_of(values[entry]) if entry in values else view.data[entry]
            yield tuple(sorted(item for item in items if not self._keys.are_named_in(item)))

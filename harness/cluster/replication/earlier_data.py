"""Notices when data that the nodes held before a check disappears from all of them.

The nodes still agree then, and no key of the check is affected, so nothing else would show the loss.
"""

from collections.abc import Iterator, Mapping

from cutheal.harness.cluster.replication.keys import Keys
from cutheal.harness.programs.protocol import View
from cutheal.harness.programs.values import leaves_of


class EarlierData:
    """Remembers how many items each of some entries has, and not the items, which a lease keeps changing."""

    def __init__(self, keys: Keys, views: Mapping[str, View], entries: set[str]) -> None:
        self._keys = keys
        self._sizes = {entry: next(self._sizes_of(entry, views)) for entry in entries}

    def vanished_from(self, views: Mapping[str, View]) -> list[str]:
        """Return the entries that every node now lacks, or has with fewer items."""
        return [
            entry
            for entry, earlier_size in self._sizes.items()
            if all(size < earlier_size for size in self._sizes_of(entry, views))
        ]

    def _sizes_of(self, entry: str, views: Mapping[str, View]) -> Iterator[int]:
        """Yield for each node that has an entry how many items it has in it, apart from the check's own."""
        for view in (view for view in views.values() if entry in view.data):
            values = view.values or {}
            items = leaves_of(values[entry]) if entry in values else view.data[entry]
            yield sum(not self._keys.are_named_in(item) for item in items)

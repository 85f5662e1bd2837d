"""Remembers what the nodes last agreed on, and decides when a key need not be read again."""

from collections.abc import Hashable, Iterable

from cutheal.harness.cluster.replication.rules.contents import Contents


class Agreed:
    """The last agreement of the nodes on each key."""

    def __init__(self) -> None:
        self.at = 0.0
        """The CLOCK_MONOTONIC time at which they last agreed on all keys, or 0 if they never have."""
        self.values: dict[str, Hashable] = {}
        self.change_counts: dict[str, int] = {}
        """How many changes each key had had by then."""
        self.displaced: set[tuple[str, int, Hashable]] = set()
        """Each agreed value that a change with an unknown outcome has replaced, with its key and count."""
        self._fingerprints: dict[str, Hashable] = {}

    def note(self, key: str, value: Hashable, change_count: int, contents: Contents) -> None:
        """Record that all nodes have just returned a value for a key."""
        self.values[key], self.change_counts[key] = value, change_count
        self._fingerprints[key] = _fingerprint(contents, key, value)

    def with_values(self, keys: Iterable[str]) -> list[str]:
        """Return those of some keys that the nodes have agreed to be present."""
        return [key for key in keys if self.values.get(key) is not None]

    def is_proved_unchanged(self, key: str, contents: Contents) -> bool:
        """Return whether contents without differences show that a key still has its agreed value.

        A wrong answer could only delay a finding, because a check ends by reading every key on every node.
        """
        fingerprint = _fingerprint(contents, key, self.values[key])
        return fingerprint is not None and fingerprint == self._fingerprints[key]


def _fingerprint(contents: Contents, key: str, value: Hashable) -> Hashable:
    """Return the part of the contents that would change if a key lost its value, or None if there is none."""
    nodes = contents.last_look.nodes
    if not (nodes and contents.reflect_changes) or contents.filter.uncompared:
        return None  # The contents may miss some node's copy of the key.
    if not contents.entries_by_key:
        return tuple(node.version for node in nodes.values())  # The key could be in any entry.
    entries = contents.entries_by_key.get(key, "")
    if value is None:
        return entries
    return entries if entries and str(value) in entries else None  # They may only list the key.

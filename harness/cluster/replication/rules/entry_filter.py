"""Guesses which entries a store writes for itself, so that their differences do not count against it.

`data=` may include a lease that is renewed every second, and that is therefore seldom equal on all nodes at
once. Nothing declares such an entry, so the guess rests on two signs:

- An entry is *unrelated* if it has none of the check's keys and values, while other entries have some.
- It is *restless* if it keeps changing on every node during a wait, in which the check changes nothing. An
  entry that is named after a key of the check never counts as restless.

| An entry that is                           | is left out                                       |
| ------------------------------------------ | ------------------------------------------------- |
| unrelated, and has been equal in this wait | for the rest of the wait                          |
| unrelated and restless                     | for the rest of the check                         |
| restless, but may hold the check's data    | for the rest of the wait, and the check has a gap |
"""

import math
from collections import defaultdict
from dataclasses import dataclass, field

from cutheal.harness.cluster.replication.rules.keys import Keys
from cutheal.harness.cluster.replication.rules.look import Look

RESTLESS_VERSIONS = 3
"""An entry keeps changing if every node has shown so many versions of it."""


class _Versions:
    """The versions that each node has shown of some entries."""

    def __init__(self) -> None:
        self._seen: defaultdict[tuple[str, str], set[int]] = defaultdict(set)

    def add(self, look: Look, entries: set[str]) -> set[str]:
        """Record the present versions of some entries, and return those of them that keep changing."""
        for entry in entries:
            for name, node in look.nodes.items():
                self._seen[entry, name].add(node.version_of(entry))
        return {
            entry
            for entry in entries
            if all(len(self._seen[entry, name]) >= RESTLESS_VERSIONS for name in look.nodes)
        }


@dataclass(slots=True)
class _Wait:
    """What the looks of one wait have shown.

    Args:
        restless_from: No entry is restless before this time.
        never_equal: The entries that have differed at every look, or None before the first.
        watched: The entries that have differed at some look, and that could prove restless.
        versions: Those of the watched entries.
        left_out: The entries whose differences do not count at present.
    """

    restless_from: float
    never_equal: set[str] | None = None
    watched: set[str] = field(default_factory=set)
    versions: _Versions = field(default_factory=_Versions)
    left_out: set[str] = field(default_factory=set)


class EntryFilter:
    """Decides whether an entry that differs means that the nodes disagree."""

    def __init__(self, keys: Keys) -> None:
        self.ignored: set[str] = set()
        """The entries that have differed without a fault. Each is left out until it has been equal."""
        self.uncompared: set[str] = set()
        """The entries that have been left out although they may hold the check's data."""
        self.unrelated: set[str] = set()
        """The unrelated entries that differed at the last look."""
        self._keys = keys
        self._left_out_for_good: set[str] = set()
        self._versions_of_ignored = _Versions()
        self._has_seen_own_data = False
        self._wait = _Wait(restless_from=math.inf)

    def begin_wait(self, restless_from: float) -> None:
        """Start a wait. Nodes that catch up keep changing too, so `restless_from` has to give them time."""
        self._wait = _Wait(restless_from)

    def counts(self, entry: str) -> bool:
        """Return whether a difference counts. It never does for a key that only tried out unusual data."""
        is_left_out = (
            entry in self.ignored or entry in self._left_out_for_good or entry in self._wait.left_out
        )
        return not (is_left_out or self._keys.are_only_trials_in(entry))

    def observe(self, look: Look) -> None:
        """Take in a complete look, and apply the table at the top of this module."""
        wait, differing = self._wait, set(look.differences)
        wait.never_equal = differing if wait.never_equal is None else wait.never_equal & differing
        wait.watched |= {entry for entry in differing if not self._keys.key_of_entry(entry)}
        changing = wait.versions.add(look, wait.watched)
        restless = changing if look.at >= wait.restless_from else set()
        unrelated = self.unrelated = self._unrelated_differences(look)

        wait.left_out = (unrelated - wait.never_equal) | restless
        self._left_out_for_good |= unrelated & restless
        self.uncompared |= (differing - unrelated) & restless
        self._review_ignored(look, unrelated)

    def _unrelated_differences(self, look: Look) -> set[str]:
        """Return the differing entries that have none of the check's keys and values, on any node."""

        def has_own_data(entry: str) -> bool:
            items = (item for node in look.nodes.values() for item in node.entries.get(entry, ()))
            return self._keys.are_named_in(entry) or any(map(self._keys.are_mentioned_in, items))

        # Until the check's data shows somewhere, it could be in any entry, for example as a hash.
        first, *_ = look.nodes.values()
        self._has_seen_own_data = self._has_seen_own_data or any(map(has_own_data, first.entries))
        return {entry for entry in look.differences if self._has_seen_own_data and not has_own_data(entry)}

    def _review_ignored(self, look: Look, unrelated: set[str]) -> None:
        """Drop the ignored entries that have become equal, or that have turned out to be the store's own."""
        if not look.state_problems:  # Otherwise all nodes may merely have yet to load an entry.
            self.ignored &= look.differences.keys()
        # No wait lasts for an ignored entry, so it has the whole check to prove restless.
        restless = self._versions_of_ignored.add(look, self.ignored & unrelated)
        self.ignored -= restless
        self._left_out_for_good |= restless

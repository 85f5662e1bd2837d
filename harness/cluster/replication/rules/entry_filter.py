"""Decides which differences between the nodes' own contents count against the store.

An *entry* is one item of what `data=` returns. With only `digest=`, the digest is the one entry. An entry is
*foreign* unless it is named after a story's key. A foreign entry may belong to the store itself, as a lease
does, which keeps changing and so is seldom equal on all nodes at once. Two things can be seen of one:

- It is *unrelated* if it has none of the check's keys and values, while other entries have some.
- It is *restless* if it keeps changing on every node during a wait, in which the check changes nothing.

An entry that differs counts against the store, except in these cases:

| The entry                                              | is left out                 |
| ------------------------------------------------------ | --------------------------- |
| differed when the check called `ignore`                | until it has been equal     |
| is named after a key that only tried out unusual data  | always                      |
| is unrelated, and has been equal in this wait          | for the rest of the wait    |
| is restless, and not unrelated                         | for the rest of the wait    |
| is restless and unrelated                              | for the rest of the check   |

Take a lease that is renewed every second. If the nodes happen to hold the same lease at some look, its later
differences do not count in that wait. If they never do, the wait goes on until the lease has proved restless,
and from then on no wait counts it. An entry that holds all data, with the lease inside, has to prove restless
anew in each wait, and the check has a gap, because its own keys are then not compared.
"""

from collections import Counter, defaultdict
from collections.abc import Collection, Mapping
from dataclasses import dataclass, field

from cutheal.clock import monotonic
from cutheal.harness.cluster.replication.rules.keys import Keys
from cutheal.harness.programs.protocol import View

RESTLESS_VALUES = 3
"""An entry is restless if every node shows so many values for it during one wait."""


@dataclass(slots=True)
class _Wait:
    """What has been observed during one wait, in which the check itself changes nothing.

    Args:
        began: The CLOCK_MONOTONIC time of its start.
        look_count: How often all nodes have been observed.
        difference_counts: At how many of those looks each entry differed. It is at most `look_count`.
        unrelated: The unrelated entries among those that differed at the last look.
        values_seen: For each foreign entry that has differed, the hashes of each node's values since then.
    """

    began: float = field(default_factory=monotonic)
    look_count: int = 0
    difference_counts: Counter[str] = field(default_factory=Counter)
    unrelated: set[str] = field(default_factory=set)
    values_seen: dict[str, defaultdict[str, set[int]]] = field(default_factory=dict)


class EntryFilter:
    """Classifies the entries that differ, by the table at the top of this module.

    Args:
        keys: The check's own keys.
        restless_after_real_s: No entry is restless until a wait is this old, because nodes that are catching
            up also show one new value after another.
    """

    def __init__(self, keys: Keys, restless_after_real_s: float) -> None:
        self.ignored: set[str] = set()
        """The entries of the last `ignore` that have not been equal since."""
        self.uncompared: set[str] = set()
        """The entries that were ever restless and not unrelated. This is only a record for others, because
        equal contents prove nothing about a key once there is such an entry.
        """
        self._left_out_for_good: set[str] = set()
        """The entries that were ever restless and unrelated."""
        self._ignored_values: defaultdict[tuple[str, str], set[int]] = defaultdict(set)
        """For each ignored and unrelated entry and each node, the hashes of its values so far."""
        self._keys = keys
        self.restless_after_real_s = restless_after_real_s
        self._has_seen_own_data = False
        """Until the check's data shows somewhere, it could be in any entry, for example as a hash."""
        self._wait = _Wait()

    def ignore(self, entries: set[str]) -> None:
        """Leave out exactly these entries, each until it has been equal on all nodes."""
        self.ignored = entries

    def begin_wait(self) -> None:
        """Start a new wait, because the check has changed keys or injected a fault."""
        self._wait = _Wait()

    def counts(self, entry: str) -> bool:
        """Return whether an entry that differs means that the nodes disagree."""
        if entry in self.ignored or entry in self._left_out_for_good or self._keys.are_only_trials_in(entry):
            return False
        was_equal = self._wait.difference_counts[entry] < self._wait.look_count
        if entry in self._wait.unrelated and was_equal:
            return False
        return not self._is_restless(entry)

    def observe(
        self, views: Mapping[str, View], differing: set[str], foreign: Collection[str], *, is_in_sync: bool
    ) -> None:
        """Take in one look at all nodes.

        Args:
            views: The contents of each node.
            differing: The entries that are not equal on all nodes.
            foreign: Those of them that are foreign.
            is_in_sync: Whether all nodes are ready, and have nothing left to send.
        """
        wait = self._wait
        wait.look_count += 1
        wait.difference_counts.update(differing)
        wait.unrelated = self._unrelated_among(views, foreign)
        if is_in_sync:  # Otherwise an entry may be equal only because all nodes have yet to load it.
            self.ignored &= differing
        # No wait lasts for an ignored entry, so it has the whole check to prove restless.
        for entry in self.ignored & wait.unrelated:
            for name, view in views.items():
                self._ignored_values[entry, name].add(hash(tuple(view.data.get(entry, ()))))
            if all(len(self._ignored_values[entry, name]) >= RESTLESS_VALUES for name in views):
                self.ignored.remove(entry)
                self._left_out_for_good.add(entry)

        for entry in foreign:
            wait.values_seen.setdefault(entry, defaultdict(set))
        for entry, values_by_node in wait.values_seen.items():
            for name, view in views.items():
                values_by_node[name].add(hash(tuple(view.data.get(entry, ())) if view.data else view.digest))
        for entry in filter(self._is_restless, foreign):
            if entry in wait.unrelated:
                self._left_out_for_good.add(entry)
            else:
                self.uncompared.add(entry)

    def _unrelated_among(self, views: Mapping[str, View], entries: Collection[str]) -> set[str]:
        """Return those entries that certainly have none of the check's keys and values, on any node."""

        def has_own_data(entry: str) -> bool:
            items = (item for view in views.values() for item in view.data.get(entry, ()))
            return self._keys.are_named_in(entry) or any(map(self._keys.are_mentioned_in, items))

        if not self._has_seen_own_data:
            self._has_seen_own_data = any(map(has_own_data, next(iter(views.values())).data))
        return {entry for entry in entries if self._has_seen_own_data and not has_own_data(entry)}

    def _is_restless(self, entry: str) -> bool:
        wait = self._wait
        if entry not in wait.values_seen or monotonic() < wait.began + self.restless_after_real_s:
            return False
        return all(len(values) >= RESTLESS_VALUES for values in wait.values_seen[entry].values())

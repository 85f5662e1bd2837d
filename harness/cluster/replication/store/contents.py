"""What the nodes hold by their own account, through `data=` or `digest=`.

A check compares these contents before it reads any key, because a client's read can hide a difference, or
repair it. An *entry* is one item of what `data=` returns. Its name may be a key of the check, may contain
one, as `/items/delete-1-7` does, or may have nothing to do with it.

The contents also save reads. When the nodes agree on a key, its *fingerprint* is stored. As long as the
contents give the same fingerprint, the key still has that value, and need not be read again. A wrong
fingerprint could only delay a finding, because a check ends by reading every key on every node.
"""

from collections.abc import Hashable, Sequence

from cutheal.harness.cluster.checks.replicas import Replicas
from cutheal.harness.cluster.nodes.node import Node
from cutheal.harness.cluster.replication.rules.earlier_data import EarlierData
from cutheal.harness.cluster.replication.rules.entry_filter import EntryFilter
from cutheal.harness.cluster.replication.rules.keys import Keys
from cutheal.harness.cluster.waiting.convergence import (
    DataDifference,
    NodeViews,
    data_disagreements,
    log_differences,
    state_disagreements,
)
from cutheal.harness.programs.protocol import Capability, View

__tracebackhide__ = True  # errors point at the test's own line; --full-trace shows these frames too


class Contents:
    """The data of those nodes of a store that report it.

    A refresh is *complete* if all of those nodes were ready. Only a complete one shows what the store holds.

    Args:
        nodes: The nodes of the store.
        replicas: They interrupt a `data=` that hangs.
        keys: The check's own keys.
        restless_after_real_s: As for `EntryFilter`.
    """

    def __init__(
        self, nodes: Sequence[Node], replicas: Replicas, keys: Keys, restless_after_real_s: float
    ) -> None:
        self.filter = EntryFilter(keys, restless_after_real_s)
        self._nodes = [node for node in nodes if Capability.CONVERGENCE in node.program.capabilities]
        self._all_nodes = nodes
        self._replicas = replicas
        self._keys = keys
        self._earlier = EarlierData(keys, {}, set())
        self._fingerprints: dict[str, Hashable] = {}
        """The fingerprint of each key when the nodes last agreed on it."""

        # Every refresh replaces these:
        self.state_problems: list[str] = []
        """One line for each node that does not respond, is not ready, or has changes left to send."""
        self._views: dict[str, View] = {}
        """The contents of each node that is ready."""
        self._digests: dict[str, Hashable] = {}
        """The digest of each of those views."""
        self._differences: dict[str, str] = {}
        """A line for each entry that differs between those views, whether or not it counts."""

        # Only a complete refresh changes these:
        self.entries_by_key: dict[str, str] = {}
        """For each key of the check that some entries are named after, those entries as text."""
        self._first_digest: Hashable = None
        self._have_changed = False
        """Whether the first node has ever had another digest than `_first_digest`."""
        self._last_common_digest: Hashable = None
        """The digest that all nodes had when they last had the same."""
        self._key_of_entry: dict[str, str | None] = {}
        """For each entry that has been seen, the key of the check that it is named after, if any."""

    def with_keys(self, keys: Keys, replicas: Replicas) -> "Contents":
        """Return the contents of the same nodes for a crash point. Only the ignored entries carry over."""
        other = Contents(self._all_nodes, replicas, keys, self.filter.restless_after_real_s)
        other.filter.ignore(set(self.filter.ignored))
        return other

    # ---- comparing the nodes ----

    def refresh(self) -> None:
        """Read the contents of all nodes."""
        views: NodeViews = self._replicas.on_each(
            {node.name: node.view_or_reason for node in self._nodes}, "data="
        )
        self.state_problems = state_disagreements(views, {node.name: node.address for node in self._nodes})
        self._views = {name: view for name, view in views.items() if isinstance(view, View) and view.ready}
        # A view's own digest leaves out what a consensus log replicates.
        self._digests = {name: (view.digest, hash(repr(view.log))) for name, view in self._views.items()}
        # A primary and its replicas may run different programs, and still have to hold the same data.
        lines = data_disagreements(self._views, as_one_group=True) + log_differences(self._views)
        self._differences = {line.key if isinstance(line, DataDifference) else line: line for line in lines}
        if self._is_complete:
            self._take_in_complete_refresh()

    def differences(self) -> list[str]:
        """Return one line for each entry that differs, and that counts against the store."""
        return [line for entry, line in self._differences.items() if self.filter.counts(entry)]

    def ignore_present_differences(self) -> None:
        """Leave out the entries that differ now, for a reason that has nothing to do with a fault."""
        self.refresh()
        self.filter.ignore(set(self._differences))

    def begin_check(self) -> None:
        """Take stock of what the nodes hold, before the check has changed anything."""
        self.ignore_present_differences()
        entries = {entry for view in self._views.values() for entry in view.data}
        self._key_of_entry = dict.fromkeys(entries)  # Whatever their names, they are no keys of the check.
        self._earlier = EarlierData(self._keys, self._views, entries - self.filter.ignored)

    def damaged_entries(self) -> tuple[list[str], list[str]]:
        """Return the entries from before the check that are gone from all nodes, and the altered ones."""
        return self._earlier.damage_in(self._views) if self._is_complete else ([], [])

    def unchanged_nodes(self) -> list[str]:
        """Return the nodes that still hold what all nodes held last, although others have moved on."""
        unchanged = [name for name, digest in self._digests.items() if digest == self._last_common_digest]
        return unchanged if len(unchanged) < len(self._digests) else []

    @property
    def reflect_changes(self) -> bool:
        """Whether all nodes report their contents, and these have been seen to change."""
        return len(self._nodes) == len(self._all_nodes) and self._have_changed

    @property
    def have_stood_still(self) -> bool:
        """Whether nodes report their contents, but these were the same whenever they were read."""
        return self._first_digest is not None and not self._have_changed

    @property
    def _is_complete(self) -> bool:
        return bool(self._views) and len(self._views) == len(self._nodes)

    def _take_in_complete_refresh(self) -> None:
        # Any node will do for the entries. Callers use them only after `differences` has returned none.
        view, digest = self._views[self._nodes[0].name], self._digests[self._nodes[0].name]
        if self._first_digest is None:
            self._first_digest = digest
        self._have_changed |= digest != self._first_digest
        if set(self._digests.values()) == {digest}:
            if digest != self._last_common_digest:
                self._earlier.observe(self._views)
            self._last_common_digest = digest
        self.entries_by_key = {}
        for entry, items in view.data.items():
            if key := self._key_of(entry):
                self.entries_by_key[key] = self.entries_by_key.get(key, "") + f"{entry}: {', '.join(items)}; "
        foreign = [entry for entry in self._differences if not self._key_of(entry)]
        self.filter.observe(self._views, set(self._differences), foreign, is_in_sync=not self.state_problems)

    def _key_of(self, entry: str) -> str | None:
        if entry not in self._key_of_entry:
            self._key_of_entry[entry] = self._keys.named_in(entry)
        return self._key_of_entry[entry]

    # ---- saving reads ----

    def note_agreement(self, key: str, value: Hashable) -> None:
        """Store the fingerprint of a key for which all nodes have just returned a value."""
        self._fingerprints[key] = self._fingerprint(key, value)

    def is_proved_unchanged(self, key: str, value: Hashable) -> bool:
        """Return whether the nodes still hold their agreed value. Call it only if no `differences` exist."""
        fingerprint = self._fingerprint(key, value)
        return fingerprint is not None and fingerprint == self._fingerprints.get(key)

    def _fingerprint(self, key: str, value: Hashable) -> Hashable:
        """Return something that would change if a key lost its value, or None if the key has to be read.

        | The contents                          | The key's value         | Fingerprint                  |
        | ------------------------------------- | ----------------------- | ---------------------------- |
        | may miss some node's copy of a key    | any                     | None                         |
        | have no entry that is named for a key | any                     | The digests of all nodes     |
        | have such entries                     | is absent               | The key's entries, often ""  |
        | have such entries                     | shows in its entries    | The key's entries            |
        | have such entries                     | does not show in those  | None                         |
        """
        if not self.reflect_changes or not self._views or self.filter.uncompared:
            return None
        if not self.entries_by_key:
            return tuple(self._digests.values())
        entries = self.entries_by_key.get(key, "")
        if value is None:
            return entries
        return entries if entries and str(value) in entries else None

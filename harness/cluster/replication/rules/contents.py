"""What a check has learned from its looks at the nodes' own contents.

A check compares these before it reads any key, because a client's read can hide a difference, or repair it.
"""

from cutheal.harness.cluster.replication.rules.earlier_data import EarlierData
from cutheal.harness.cluster.replication.rules.entry_filter import EntryFilter
from cutheal.harness.cluster.replication.rules.keys import Keys
from cutheal.harness.cluster.replication.rules.look import Look


class Contents:
    """Takes in one look after another. Of an incomplete one, it uses only the differences and problems."""

    def __init__(self, keys: Keys) -> None:
        self.last_look = Look()
        self.filter = EntryFilter(keys)
        self.earlier = EarlierData(keys, Look(), set())
        self.entries_by_key: dict[str, str] = {}
        """For each key of the check that some entries are named after, those entries as text."""
        self._keys = keys
        self._first_version: object = None
        self._have_changed = False
        self._last_common_version: object = None

    def begin(self, look: Look) -> None:
        """Take stock of what the nodes hold, before the check has changed anything."""
        entries = {entry for node in look.nodes.values() for entry in node.entries}
        self._keys.disown(entries)
        self.ignore_differences(look)
        self.earlier = EarlierData(self._keys, look, entries - self.filter.ignored)

    def ignore_differences(self, look: Look) -> None:
        """Take in a look whose differences have nothing to do with a fault, and so do not count."""
        self.observe(look)
        self.filter.ignored = set(look.differences)

    def observe(self, look: Look) -> None:
        """Take in the next look."""
        self.last_look = look
        if not look.is_complete:
            return
        self.filter.observe(look)
        # Any node will do, because what it holds matters only when the nodes do not differ.
        first, *others = look.nodes.values()
        if self._first_version is None:
            self._first_version = first.version
        self._have_changed |= first.version != self._first_version
        if first.version != self._last_common_version and all(
            node.version == first.version for node in others
        ):
            self._last_common_version = first.version
            self.earlier.observe(look)
        self.entries_by_key = {}
        for entry, items in first.entries.items():
            if key := self._keys.key_of_entry(entry):
                self.entries_by_key[key] = self.entries_by_key.get(key, "") + f"{entry}: {', '.join(items)}; "

    def differences(self) -> list[str]:
        """Return a line for each entry that differed at the last look, and that counts against the store."""
        return [line for entry, line in self.last_look.differences.items() if self.filter.counts(entry)]

    def problems(self) -> list[str]:
        """Return those lines, and one for each node that was not ready or not in sync."""
        return [*self.differences(), *self.last_look.state_problems]

    def guessed_problems(self) -> list[str]:
        """Return the entries that count only by the filter's guess, if there is no other problem."""
        counted = list(filter(self.filter.counts, self.last_look.differences))
        is_certain = self.last_look.state_problems or not self.filter.unrelated.issuperset(counted)
        return [] if is_certain else counted

    def nodes_left_behind(self) -> list[str]:
        """Return the nodes that still hold what all nodes held last, although others have moved on."""
        nodes = self.last_look.nodes
        unchanged = [name for name, node in nodes.items() if node.version == self._last_common_version]
        return unchanged if len(unchanged) < len(nodes) else []

    @property
    def reflect_changes(self) -> bool:
        """Whether all nodes report their contents, and these have been seen to change."""
        return self.last_look.do_all_report and self._have_changed

    @property
    def have_stood_still(self) -> bool:
        """Whether nodes report their contents, but these were the same at every look."""
        return self._first_version is not None and not self._have_changed

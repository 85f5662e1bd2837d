"""A member's log in memory: what its snapshot holds, and the entries behind or around its end.

Invariant: indexes have no gaps; what the snapshot holds is committed, so it is the same on every member.
"""

from collections.abc import Iterable, Sequence

from cutheal.nodecore.core.raft.messages import LogEntry, Snapshot


class RaftLog:
    """Entries by index, from the first that was not discarded.

    Entries that do not go on from the snapshot are those of before a leader sent it.
    """

    def __init__(self, snapshot: Snapshot, entries: Iterable[LogEntry]) -> None:
        self.snapshot = snapshot
        self._entries = list(entries)
        is_next = self.first_index == snapshot.index + 1
        has_its_end = any((e.index, e.term) == (snapshot.index, snapshot.term) for e in self._entries)
        if not (is_next or has_its_end):
            self._entries.clear()

    @property
    def first_index(self) -> int:
        """The first entry that is still there, or would be."""
        return self._entries[0].index if self._entries else self.snapshot.index + 1

    @property
    def last_index(self) -> int:
        """The last entry, or the last that the snapshot holds."""
        return self._entries[-1].index if self._entries else self.snapshot.index

    @property
    def last_term(self) -> int:
        """The term of that entry."""
        return self._entries[-1].term if self._entries else self.snapshot.term

    def term_at(self, index: int) -> int | None:
        """Return the term of an entry, None where it is not known any more, or not yet."""
        if index == self.snapshot.index:
            return self.snapshot.term
        place = index - self.first_index
        return self._entries[place].term if 0 <= place < len(self._entries) else None

    def holds(self, index: int, term: int) -> bool:
        """Tell whether a leader's entry is on this log, and so all before it (section 3.5)."""
        return index <= self.snapshot.index or self.term_at(index) == term

    def between(self, after: int, last: int) -> Sequence[LogEntry]:
        """Return the entries behind `after`, up to `last`."""
        first = self.first_index
        return self._entries[max(0, after + 1 - first) : max(0, last + 1 - first)]

    def agreeing(self, index: int) -> int:
        """Return the last place before `index` at which the log may be that of another member.

        All entries of one term are passed over at once: they came from one leader.
        """
        if index > self.last_index:
            return self.last_index
        term = self.term_at(index)
        while index > self.snapshot.index and self.term_at(index) == term:
            index -= 1
        return max(index, self.snapshot.index)

    def members_at(self, index: int) -> LogEntry | Snapshot:
        """Return what said last up to this entry who the members are, committed or not (section 4.1)."""
        said = (entry for entry in reversed(self._entries) if entry.members and entry.index <= index)
        return next(said, self.snapshot)

    def replace_after(self, after: int, entries: Sequence[LogEntry]) -> None:
        """Go on with these entries behind `after`."""
        del self._entries[max(0, after + 1 - self.first_index) :]
        self._entries += entries

    def compact(self, snapshot: Snapshot, kept: int) -> None:
        """Have this snapshot, and the last `kept` entries that it holds, for members a little behind."""
        self.snapshot = snapshot
        del self._entries[: max(0, snapshot.index - kept + 1 - self.first_index)]

    def restart(self, snapshot: Snapshot) -> None:
        """Hold what a leader's snapshot says and nothing else."""
        self.snapshot = snapshot
        self._entries.clear()

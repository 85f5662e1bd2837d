"""One look at what the nodes hold by their own account, through `data=` or `digest=`.

An *entry* is one item of what `data=` returns. Its name may be a key of the check, may contain one, as
`/items/delete-1-7` does, or may have nothing to do with it. With only `digest=`, the digest is the one entry.
"""

from collections.abc import Hashable, Mapping, Sequence
from dataclasses import dataclass, field


@dataclass(frozen=True, slots=True)
class NodeContents:
    """What one node holds.

    Args:
        entries: The items of each entry, as text.
        digest: It stands for all entries.
        log_digest: It stands for what a consensus log replicates besides those.
        values: The comparable value of each entry, if the program gives more than the text.
    """

    entries: Mapping[str, Sequence[str]]
    digest: Hashable
    log_digest: Hashable = None
    values: Mapping[Hashable, Hashable] = field(default_factory=dict)

    @property
    def version(self) -> Hashable:
        """A value that changes whenever any data of the node does."""
        return self.digest, self.log_digest

    def version_of(self, entry: str) -> int:
        """Return a number that changes whenever an entry does."""
        return hash(tuple(self.entries.get(entry, ())) if self.entries else self.digest)


@dataclass(frozen=True, slots=True)
class Look:
    """What the nodes that report their contents have shown at one time.

    Args:
        nodes: The contents of those that are ready.
        differences: A line for each entry that differs between these.
        state_problems: A line for each node that does not respond, is not ready, or has changes left to send.
        is_complete: Whether all of them are ready. Only such a look shows what the store holds.
        do_all_report: Whether every node of the store reports its contents.
        at: The CLOCK_MONOTONIC time.
    """

    nodes: Mapping[str, NodeContents] = field(default_factory=dict)
    differences: Mapping[str, str] = field(default_factory=dict)
    state_problems: Sequence[str] = ()
    is_complete: bool = False
    do_all_report: bool = False
    at: float = 0.0

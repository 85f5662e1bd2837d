"""Decides how a story goes on after its first part, and keeps the stories that cannot go on at once."""

from collections import defaultdict
from collections.abc import Sequence
from typing import NamedTuple

from cutheal.harness.checkers.history import Kind
from cutheal.harness.cluster.replication.rules.keys import Keys
from cutheal.harness.cluster.replication.rules.sharding import Tactics


class Sent(NamedTuple):
    """What became of the changes of one part of a story. `node` is None if no node accepted writes."""

    node: str | None
    values: Sequence[str | None]
    is_acknowledged: bool


class UnfinishedStories:
    """The keys of those stories. For each, `Keys.skipped` has a sentence that says how far it got."""

    def __init__(self, keys: Keys) -> None:
        self.unplayed: defaultdict[str, list[str]] = defaultdict(list)
        """Those that no node could be sent, by the node that they were meant for."""
        self.failed: defaultdict[str, list[str]] = defaultdict(list)
        """Those whose first part has failed, by the node that was sent it."""
        self.waiting: dict[str, tuple[str, str | None]] = {}
        """Those whose second part waits, each with its node and the value which that has to show first."""
        self._keys = keys

    def after_first_part(self, key: str, sent: Sent, here: str, there: str) -> bool:
        """Return whether the second part is due on `there`, after the first, which was meant for `here`."""
        skipped = self._keys.skipped
        if sent.node is None:
            self.unplayed[here].append(key)
            skipped[key] = "The story was skipped, because no node took writes."
        elif not sent.is_acknowledged:
            self.failed[sent.node].append(key)
            skipped[key] = "The story ended with its failed request."
        elif self._keys.stories[key].waits:
            self.waiting[key] = there, sent.values[-1]
            skipped[key] = f"The story's second part was skipped, because {there} did not show its first."
        else:
            skipped.pop(key, None)
        return key not in skipped

    def after_read(self, key: str, kind: Kind, shown: object, tactics: Tactics) -> bool:
        """Return whether the second part of a waiting story is due, after a read of its key."""
        there, awaited = self.waiting.pop(key)
        if kind is Kind.OK and shown == awaited:
            del self._keys.skipped[key]
            return True
        if kind is Kind.OK or tactics.retries_keys:
            self.waiting[key] = there, awaited  # It is now last, so that it does not hold up the others.
        return False

    def after_second_part(self, key: str, sent: Sent) -> None:
        """End a story. A second part is never tried again."""
        if sent.node is None:
            self._keys.skipped[key] = "The story's second part was skipped, because no node took writes."

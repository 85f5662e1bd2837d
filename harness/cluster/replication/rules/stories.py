"""The stories that every scenario plays. A story is a few writes and deletes of one key."""

from enum import Enum, auto
from typing import NamedTuple


class Action(Enum):
    """One request of a story."""

    WRITE = auto()
    """Writes a value that no key has had."""
    RESTORE = auto()
    """Writes the key's first value again."""
    DELETE = auto()


WRITE, RESTORE, DELETE = Action


class Story(NamedTuple):
    """What one node is sent, and what another is sent afterward.

    Args:
        name: The beginning of its keys.
        here: The requests to the first node.
        there: The requests to the second node.
        is_new: Whether the key has no value at first.
        waits: Whether the second node is sent its requests only once it shows those of the first.
        reads_back: Whether the first node is read after its requests, which shows if they have taken effect.
    """

    name: str
    here: tuple[Action, ...] = ()
    there: tuple[Action, ...] = ()
    is_new: bool = False
    waits: bool = False
    reads_back: bool = False

    @property
    def is_conflict(self) -> bool:
        """Whether it changes its key on two nodes at once."""
        return bool(self.there) and not self.waits


# The plain stories come first, because a node that refuses writes is sent only a few.
STORIES = (
    Story("delete", (DELETE,), reads_back=True),
    Story("update", (WRITE,)),
    Story("create", (WRITE,), is_new=True),
    Story("untouched"),
    Story("create-then-delete-there", (WRITE,), (DELETE,), is_new=True, waits=True),
    Story("update-then-delete-there", (WRITE,), (DELETE,), waits=True),
    Story("update-then-update-there", (WRITE,), (WRITE,), waits=True),
    Story("delete-then-create-there", (DELETE,), (WRITE,), waits=True),
    Story("create-delete", (WRITE, DELETE), is_new=True),
    Story("update-delete", (WRITE, WRITE, DELETE)),
    Story("delete-create", (DELETE, WRITE)),
    Story("delete-restore", (DELETE, RESTORE)),
    Story("update-restore", (WRITE, RESTORE)),
    Story("delete-create-delete", (DELETE, WRITE, DELETE)),
    Story("both-create", (WRITE,), (WRITE,), is_new=True),
    Story("both-update", (WRITE,), (WRITE,)),
    Story("both-delete", (DELETE,), (DELETE,)),
    Story("both-delete-create", (DELETE, WRITE), (DELETE, WRITE)),
    # If a store counts a key's versions, these two have a tie, and an earlier change with more versions.
    Story("delete-here-update-there", (DELETE,), (WRITE,)),
    Story("update-here-delete-there", (WRITE, WRITE), (DELETE,)),
    Story("create-here-delete-there", (WRITE,), (DELETE,), is_new=True),
    Story("update-here-restore-there", (WRITE,), (RESTORE,)),
    Story("delete-here-restore-there", (WRITE, DELETE), (RESTORE,)),
)

BULK_STORIES = (
    Story("bulk-delete", (DELETE,)),
    Story("bulk-create", (WRITE,), is_new=True),
    Story("bulk-delete", (DELETE,)),
    Story("bulk-create", (WRITE,), is_new=True),
    Story("bulk-update", (WRITE,)),
)
"""A backlog repeats these."""

BULK_FILLER = BULK_STORIES[1]
"""It gives a backlog its size if the test has selected none of those."""

STREAM_STORIES = (
    Story("stream-create", (WRITE,), is_new=True),
    Story("stream-create-delete", (WRITE, DELETE), is_new=True),
    Story("stream-create-update", (WRITE, WRITE), is_new=True),
)
"""A stream of writes repeats these."""

LEADER_CREATE = Story("leader-create", (WRITE,), is_new=True)
LEADER_UPDATE = Story("leader-update", (WRITE,))
LEADER_DELETE = Story("leader-delete", (DELETE,))
FAILOVER_STORIES = (LEADER_CREATE, LEADER_UPDATE, LEADER_DELETE)
"""A leader is sent these as it loses its role."""

TWO_NODE_RACES = (
    Story("race-create-create", (WRITE,), (WRITE,), is_new=True),
    Story("race-update-update", (WRITE,), (WRITE,)),
    Story("race-update-delete", (WRITE,), (DELETE,)),
    Story("race-delete-update", (DELETE,), (WRITE,)),
)
ONE_NODE_RACES = (
    Story("clients-create-create", (WRITE, WRITE), is_new=True),
    Story("clients-update-update", (WRITE, WRITE)),
    Story("clients-update-delete", (WRITE, DELETE)),
    Story("clients-delete-update", (DELETE, WRITE)),
)
"""Two clients send the two changes of each of these, at the same instant or close together."""

SKEW_UPDATE = Story("skew-update", (WRITE,))
SKEW_DELETE = Story("skew-delete", (DELETE,))
SKEW_REWRITES = Story("skew-many-updates", (WRITE,) * 300)
SKEW_STORIES = (SKEW_UPDATE, SKEW_DELETE, SKEW_REWRITES)
"""A node whose clock is ahead has written the first values of these."""

LONG_CUT_STORIES = (
    Story("long-cut-delete", (DELETE,)),
    Story("long-cut-update", (WRITE,)),
    Story("long-cut-create", (WRITE,), is_new=True),
)
"""Each node is sent these in turn, throughout a long cut."""

MANY_CHANGES = Story("many-changes", is_new=True)
"""A load changes each of these keys many times, with a delete now and then."""

LARGE_VALUES = Story("large-values", is_new=True)
"""A load gives each of these keys large values."""

LOAD_STORIES = (MANY_CHANGES, LARGE_VALUES)
"""A scenario sends its load whatever `stories=` selects."""

LARGEST_KEY = Story("largest-key", (RESTORE,), is_new=True)
LARGEST_VALUE = Story("largest-value", (RESTORE,), is_new=True)
LIMIT_STORIES = (LARGEST_KEY, LARGEST_VALUE)
"""Each writes the largest that the store accepts."""

LAST_DELETE = Story("last-delete", is_new=True)
"""Its key is written and deleted just before the nodes restart."""

PROBE = Story("first-write", (WRITE,), is_new=True)
"""It shows whether a node takes writes."""

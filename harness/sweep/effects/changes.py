"""The effect of an operation, as counts that do not depend on the IDs and timestamps of one run."""

from collections import Counter
from enum import StrEnum
from typing import NamedTuple


class Store(StrEnum):
    """Where a change happened."""

    SQL = "SQL"
    REDIS = "Redis"
    MEMCACHED = "memcached"
    HTTP = "HTTP"


class Action(StrEnum):
    """What a change counts. The first three are named as in SQL."""

    INSERT = "INSERT"
    """New rows."""
    DELETE = "DELETE"
    """Removed rows."""
    UPDATE = "UPDATE"
    """Rows in which a column has changed."""
    ADD = "ADD"
    """How far the numbers in a column have moved, or by how many characters its texts have grown."""
    STORE = "STORE"
    """New or changed rows that have one particular value in a column."""
    SEND = "SEND"
    """Requests that a server has accepted, if there is no state to read."""
    COMMIT = "COMMIT"
    """Statements that have changed rows of a table and were committed, if its values cannot be compared."""


class Change(NamedTuple):
    """One aspect of an effect.

    Attributes:
        target: A table, a type of key such as `list`, or the label of a request. It is never a key's name.
        value_digest: For `STORE`, a digest of the value.

    """

    store: Store
    target: str
    action: Action
    column: str = ""
    value_digest: int = 0

    @property
    def label(self) -> str:
        """The label of the request that usually makes this change, such as `UPDATE orders`."""
        if self.action is Action.SEND:
            return self.target
        verb = self.action if self.action in (Action.INSERT, Action.DELETE) else Action.UPDATE
        return f"{verb} {self.target.lower()}"

    @property
    def table(self) -> str | None:
        """The name of its SQL table, as the labels of statements have it."""
        return self.target.lower() if self.store is Store.SQL else None

    @property
    def is_countable(self) -> bool:
        """Whether it counts rows or requests, and is not a detail of such a count."""
        return self.action not in (Action.ADD, Action.STORE)


Effect = Counter[Change]
"""The amounts of `ADD` are in thousandths, so that they are integers too."""

AMOUNT_SCALE = 1000

"""What a replicated store promises, and when its nodes have lost their data. A history records both."""

from dataclasses import dataclass
from typing import NamedTuple

__tracebackhide__ = True  # errors point at the test's own line; --full-trace shows these frames too

CONFLICTS = ("any", "latest", "avoid")


@dataclass(frozen=True, slots=True, kw_only=True)
class Promises:
    """The assumptions of the model "eventual". The field names are stored in histories.

    Args:
        conflicts: Of two writes that did not see each other, "any" may win, or the "latest" does. With
            "avoid", the clients make no such writes.
        durable: Whether a node keeps its data when it is killed.
        replicas: The nodes that have to agree. By default, they are all nodes that the history names.
    """

    conflicts: str = "any"
    durable: bool = True
    replicas: tuple[str, ...] = ()

    def __post_init__(self) -> None:
        if self.conflicts not in CONFLICTS:
            raise ValueError(f'conflicts: expected "any", "latest" or "avoid", got {self.conflicts!r}')
        if type(self.durable) is not bool:
            raise ValueError(f"durable: expected True or False, got {self.durable!r}")


class DataLoss(NamedTuple):
    """A node has lost all that it held at this time, because it was wiped or keeps its data in memory."""

    time_ns: int
    node: str

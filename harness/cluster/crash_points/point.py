"""One crash point, as a test and a report see it."""

from msgspec import Struct


class CrashPoint(Struct, frozen=True):
    """An instant of a recording, from which all nodes have been started. `str(point)` describes it.

    Example:
        for point in points:
            promised = {order for order, at in acknowledged.items() if at < point.time}

    Args:
        time: The instant, as a value of `time.monotonic()`.
        node: The name of the node whose next step it precedes.
        power_loss: Whether the nodes have lost what they had not synced.
        positions: For each node, its steps before and after the instant, and what was going on.
        mapped_file: A file that a node was changing through a shared mapping, if there is one. The nodes may
            then have files that no real crash leaves, so a failure proves nothing.
    """

    time: float
    node: str
    power_loss: bool
    positions: dict[str, str]
    mapped_file: str | None = None

    def __str__(self) -> str:
        if len(self.positions) == 1:
            return describe_for(self, self.node)
        return f"{_event(self)} of all nodes, with {self.node} {self.positions[self.node]}"

    def __repr__(self) -> str:
        return f"<{self}>"


def describe_for(point: CrashPoint, node: str) -> str:
    """Describe a point in a sentence about a node, such as "a crash between writing `a` and syncing `a`"."""
    return f"{_event(point)} {point.positions[node]}"


def _event(point: CrashPoint) -> str:
    return "a power loss" if point.power_loss else "a crash"

"""One crash point, as a test and a report see it."""

from collections.abc import Sequence

from msgspec import Struct

from cutheal.harness.machine.disks.power_states import PowerState

_KEPT = {"nothing": "nothing", "names": "the names and sizes", "torn": "a torn part"}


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
        state: What the disks have of the unsynced work after a power loss: "nothing", "names", "torn", or
            the seed of a random part. It is None without a power loss.
        losses: For each node, how its files differ from those that it saw, such as "`wal` is empty".
    """

    time: float
    node: str
    power_loss: bool
    positions: dict[str, str]
    mapped_file: str | None = None
    state: PowerState | None = None
    losses: dict[str, Sequence[str]] = {}

    def __str__(self) -> str:
        if len(self.positions) == 1:
            return describe_for(self, self.node)
        return f"{_event(self)} of all nodes, with {self.node} {_position(self, self.node)}"

    def __repr__(self) -> str:
        return f"<{self}>"


def describe_for(point: CrashPoint, node: str) -> str:
    """Describe a point in a sentence about a node, such as "a crash between writing `a` and syncing `a`"."""
    return f"{_event(point)} {_position(point, node)}"


def describe_state(point: CrashPoint) -> str:
    """Say what the disks have kept at a point with a power loss."""
    kept = _KEPT[point.state] if isinstance(point.state, str) else "a random part"
    return f'state "{point.state}": of the unsynced work, the disks have kept {kept}'


def _position(point: CrashPoint, node: str) -> str:
    if not (losses := point.losses.get(node)):
        return point.positions[node]
    others = f", and {len(losses) - 1} more" if len(losses) > 1 else ""
    return f"{point.positions[node]} ({losses[0]}{others})"


def _event(point: CrashPoint) -> str:
    return "a power loss" if point.power_loss else "a crash"

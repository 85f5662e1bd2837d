"""The structured description of a fault, which histories and bundles store next to its English description.

Checkers and reports read only these fields, so a description can be reworded without changing a verdict.
Field names and the values of `FaultKind` are stored in files and must not change.
"""

from collections.abc import Callable
from enum import StrEnum

from msgspec import Struct, structs


class FaultKind(StrEnum):
    """The kinds of faults. Each docstring names the fields of `FaultFacts` that the kind fills in."""

    PARTITION = "partition"
    """A network partition: `sides` and `cut`."""
    ISOLATION = "isolation"
    """One endpoint is cut off from all others: `nodes` and `cut`."""
    ONE_WAY = "one-way"
    """One direction is cut: `nodes` is (source, target), and `cut`."""
    GRUDGE = "grudge"
    """Any other set of cut edges: `cut`."""
    LINK = "link"
    """A fault on a link to a server: `link`, `cut`, and options such as `matching=` in `detail`."""
    PROCESS = "process"
    """A node is not running: `nodes`, and `state`, which is a value of `ProcessState` such as "paused"."""
    POWER_LOSS = "power-loss"
    """A node lost power: `nodes`, `loses_data`, and a `detail` that summarizes the loss."""
    DISK = "disk"
    """A disk misbehaves: `nodes`, `state` ("full", "slow" or "fsync"), and the delay in `detail`."""
    CORRUPTION = "corruption"
    """Bits were flipped on a disk: `nodes`, and the places in `detail`."""
    TRUNCATION = "truncation"
    """Files were truncated: `nodes`, `loses_data`, and the places in `detail`."""
    CLOCK = "clock"
    """Clock skew: `nodes`, and the skew in `detail`."""
    UPGRADE = "upgrade"
    """A node was restarted with another program: `nodes`, and the program's name in `detail`."""
    JOIN = "join"
    """A node was added to the cluster: `nodes`. A removal is the state "removed" of its process."""
    OTHER = "other"
    """Anything else. Reports show its description and draw no conclusion from it."""


NO_NEW_VERSION = "no new version"
"""The `state` of an upgrade to a program that has neither another name nor another version."""


class FaultFacts(Struct, frozen=True, omit_defaults=True):
    """What a fault does, and to which nodes.

    Example:
        FaultFacts(FaultKind.PARTITION, sides=(("s1", "s2"), ("s3",)), cut="blackhole")

    Args:
        kind: A `FaultKind`. The type is `str` so that files with kinds of later releases can be read.
        nodes: The endpoints that the fault targets.
        sides: The groups of endpoints that a partition separates.
        cut: How traffic is affected, as `str(Cut)` writes it, such as "blackhole" or "slow(50,0)".
        link: The address of the server behind a link.
        state: The state of the process or the disk, or `NO_NEW_VERSION`.
        detail: Text that reports show but never interpret.
        loses_data: Whether the fault destroyed data, so that its effect outlasts it.
    """

    kind: str
    nodes: tuple[str, ...] = ()
    sides: tuple[tuple[str, ...], ...] = ()
    cut: str | None = None
    link: str | None = None
    state: str | None = None
    detail: str | None = None
    loses_data: bool = False

    @property
    def endpoints(self) -> tuple[str, ...]:
        """The names of all endpoints that the fault names, on whichever side."""
        return (*self.nodes, *(name for side in self.sides for name in side))

    def renamed(self, rename: Callable[[str], str]) -> FaultFacts:
        """Return a copy in which `rename` is applied to the name of every endpoint."""
        sides = tuple(tuple(map(rename, side)) for side in self.sides)
        return structs.replace(self, nodes=tuple(map(rename, self.nodes)), sides=sides)


NO_FACTS = FaultFacts(FaultKind.OTHER)
"""The facts of a fault about which only its description is known."""


def process_facts(node: str, state: str) -> FaultFacts:
    """Return the facts of a node that is not running, such as `process_facts("s1", "paused")`."""
    return FaultFacts(FaultKind.PROCESS, nodes=(node,), state=str(state))

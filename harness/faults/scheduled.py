"""The faults that a schedule can contain, each with a start and a duration in scaled seconds.

Tags and field names are stored in schedule files and bundles, and must not change.
"""

from math import isfinite

import msgspec

from cutheal.harness.faults.cut import Cut
from cutheal.harness.faults.fault import SLOW_MAX_MS, ClockSkew, DiskFaultKind
from cutheal.harness.topology import groups


class _Fault(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True, tag_field="fault"):
    at_s: float
    for_s: float

    def __post_init__(self) -> None:
        for name, value in (("at_s", self.at_s), ("for_s", self.for_s)):
            if not isfinite(value) or value < 0:
                raise ValueError(f"expected {name} of 0 or more scaled seconds, got {value}")

    @property
    def kind(self) -> str:
        """The fault's tag in JSON."""
        return str(self.__struct_config__.tag)

    @property
    def nodes(self) -> set[str]:
        """The nodes that the fault names. It names none if it applies to all nodes, or to a new one."""
        return set()

    @property
    def end_s(self) -> float:
        """The time at which the fault ends. It is rounded, so that 0.1 + 0.2 gives 0.3."""
        return round(self.at_s + self.for_s, 6)


class Partition(_Fault, frozen=True, kw_only=True, tag="partition"):
    """A network partition. A node that is on two sides is a bridge."""

    sides: tuple[tuple[str, ...], ...]
    cut: str = "blackhole"
    port: int | msgspec.UnsetType = msgspec.UNSET
    """The only port that is cut. It is left out of the JSON if all ports are."""

    def __post_init__(self) -> None:
        super().__post_init__()
        _check_cut(self)
        if len(self.sides) < 2 or not all(self.sides):
            raise ValueError(f"expected two sides or more with a node in each, got {list(self.sides)}")
        if not groups(*self.sides).edges:
            raise ValueError(f"expected nodes on different sides, got all of them on one: {list(self.sides)}")

    @property
    def nodes(self) -> set[str]:
        """The nodes on all sides."""
        return {node for side in self.sides for node in side}

    def __str__(self) -> str:
        sides = " | ".join("{" + ", ".join(side) + "}" for side in self.sides)
        return f"partition {sides} ({self.cut}{_port_suffix(self)})"


class OneWay(_Fault, frozen=True, kw_only=True, tag="one-way"):
    """A cut that affects only the messages from `source` to `target`."""

    source: str
    target: str
    cut: str = "blackhole"
    port: int | msgspec.UnsetType = msgspec.UNSET

    def __post_init__(self) -> None:
        super().__post_init__()
        _check_cut(self)
        if self.source == self.target:
            raise ValueError(f"expected two nodes, got {self.source!r} twice")

    @property
    def nodes(self) -> set[str]:
        """The source and the target."""
        return {self.source, self.target}

    def __str__(self) -> str:
        return f"cut {self.source} -> {self.target} ({self.cut}{_port_suffix(self)})"


class _NodeFault(_Fault, frozen=True, kw_only=True):
    node: str

    @property
    def nodes(self) -> set[str]:
        return {self.node}

    def __str__(self) -> str:
        return f"{self.kind} {self.node}"


class Kill(_NodeFault, frozen=True, kw_only=True, tag="kill"):
    """A node is killed, and is restarted when the fault ends."""


class Pause(_NodeFault, frozen=True, kw_only=True, tag="pause"):
    """A node is paused, and is resumed when the fault ends."""


class Upgrade(_NodeFault, frozen=True, kw_only=True, tag="upgrade"):
    """A node is shut down, and is started with the nemesis' `upgrade_to` program when the fault ends."""


class Join(_Fault, frozen=True, kw_only=True, tag="join"):
    """A new node joins the cluster, and leaves it when the fault ends."""

    def __str__(self) -> str:
        return "a new node joins"


class Power(_NodeFault, frozen=True, kw_only=True, tag="power"):
    """A node loses power, and with it its unsynced writes. It is restarted when the fault ends."""

    seed: int | None = None
    """Selects unsynced writes that reach the disk anyway. With None, all of them are lost."""

    def __str__(self) -> str:
        return f"{self.node} loses power{_seed_suffix(self.seed)}"


class AllPower(_Fault, frozen=True, kw_only=True, tag="all-power"):
    """All nodes lose power at the same time, and are restarted when the fault ends."""

    seed: int | None = None

    def __str__(self) -> str:
        return f"all nodes lose power{_seed_suffix(self.seed)}"


class Rot(_NodeFault, frozen=True, kw_only=True, tag="rot"):
    """Bit rot: a node is killed, one bit in its files is flipped, and it is restarted when the fault ends."""

    seed: int = 0
    files: str = "**/*"

    def __str__(self) -> str:
        return f"a bit of {self.node} flips in {self.files}{_seed_suffix(self.seed)}"


class Disk(_NodeFault, frozen=True, kw_only=True, tag="disk"):
    """A node's disk is full, is slow, or fails every sync."""

    trouble: DiskFaultKind = "full"
    ms: float = 100.0
    """The delay that a slow disk adds to each sync."""

    def __post_init__(self) -> None:
        super().__post_init__()
        if self.trouble == "slow" and not 0 < self.ms <= SLOW_MAX_MS:
            raise ValueError(f"expected ms of more than 0 and up to {SLOW_MAX_MS}, got {self.ms}")

    def __str__(self) -> str:
        symptoms = {"full": "is full", "slow": f"is {self.ms:g} ms slower", "fsync": "fails to sync"}
        return f"disk of {self.node} {symptoms[self.trouble]}"


class Clock(_NodeFault, frozen=True, kw_only=True, tag="clock"):
    """A node's wall clock is skewed."""

    wrong: str = "+30s"
    """The skew, as `Node.clock` takes it."""

    def __post_init__(self) -> None:
        super().__post_init__()
        ClockSkew.parse(self.wrong)

    def __str__(self) -> str:
        return f"clock of {self.node} {self.wrong}"


Fault = Partition | OneWay | Kill | Pause | Join | Power | AllPower | Rot | Disk | Clock | Upgrade

ExclusiveFault = Kill | Pause | Power | Rot | Upgrade
"""The faults that need a running process. Two of them cannot overlap on the same node."""


def _check_cut(fault: Partition | OneWay) -> None:
    """Raise ValueError if the kind of cut or the port of a network fault is invalid."""
    cut = Cut.parse(fault.cut)
    if fault.port is not msgspec.UNSET:
        Cut(cut.kind, cut.amounts, fault.port)


def _port_suffix(fault: Partition | OneWay) -> str:
    return "" if fault.port is msgspec.UNSET else f" on port {fault.port}"


def _seed_suffix(seed: int | None) -> str:
    return "" if seed is None else f" (seed {seed})"

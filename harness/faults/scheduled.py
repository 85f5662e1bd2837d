"""The faults that a schedule can contain, each with a start and a duration in scaled seconds.

Tags and field names are stored in schedule files and bundles, and must not change.
"""

import re
from math import isfinite
from typing import Literal

import msgspec

from cutheal.harness.faults.cut import Cut
from cutheal.harness.faults.events import compile_log_pattern, describe_log_event
from cutheal.harness.faults.parameters import SLOW_MAX_MS, ClockSkew, DiskFaultKind, require_integer
from cutheal.harness.faults.selector import (
    Matching,
    Times,
    check_selective_kind,
    describe_selector,
    make_selector,
)
from cutheal.harness.faults.topology import groups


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


class SelectedRequests(
    msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True, omit_defaults=True
):
    """The `matching=`, `after=` and `times=` of a cut."""

    matching: str | None = None
    pattern: str | None = None
    """A regular expression in place of `matching`. Each of its characters stands for one byte (Latin-1)."""
    after: int = 0
    times: Times = 1

    def __post_init__(self) -> None:
        if self.matching is not None and self.pattern is not None:
            raise ValueError("expected either matching or pattern, got both")
        try:
            make_selector(self.as_matching(), self.times, self.after)
        except re.error as error:
            raise ValueError(f"pattern: {self.pattern!r} is not a regular expression: {error}") from None

    def as_matching(self) -> Matching | None:
        """Return the value for `matching=`."""
        return self.matching if self.pattern is None else re.compile(self.pattern.encode("latin-1"))

    def __str__(self) -> str:
        selector = make_selector(self.as_matching(), self.times, self.after)
        assert selector is not None
        return describe_selector(selector, self.as_matching())


class Partition(_Fault, frozen=True, kw_only=True, tag="partition"):
    """A network partition. A node that is on two sides is a bridge."""

    sides: tuple[tuple[str, ...], ...]
    cut: str = "blackhole"
    port: int | msgspec.UnsetType = msgspec.UNSET
    """The only port that is cut. It is left out of the JSON if all ports are."""
    requests: SelectedRequests | msgspec.UnsetType = msgspec.UNSET
    """The only requests that are cut. It is left out of the JSON if all traffic is."""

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
        return f"partition {sides} ({self.cut}{_scope_suffix(self)})"


class OneWay(_Fault, frozen=True, kw_only=True, tag="one-way"):
    """A cut that affects only the messages from `source` to `target`."""

    source: str
    target: str
    cut: str = "blackhole"
    port: int | msgspec.UnsetType = msgspec.UNSET
    requests: SelectedRequests | msgspec.UnsetType = msgspec.UNSET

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
        return f"cut {self.source} -> {self.target} ({self.cut}{_scope_suffix(self)})"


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


LogAction = Literal["kill", "pause", "isolate"]


class OnLog(_Fault, frozen=True, kw_only=True, tag="on-log"):
    """The first node that logs a matching line between `at_s` and the end is killed, paused or isolated."""

    pattern: str
    action: LogAction = "kill"
    after: int = 0
    """How many matching lines are ignored first."""
    lasts_s: float | None = None
    """How long the node stays down or cut off. With None, that lasts until the end."""
    optional: bool = False
    """Whether the line may fail to come. In a bundle, a fault that is still optional did not start."""

    def __post_init__(self) -> None:
        super().__post_init__()
        compile_log_pattern(self.pattern)
        require_integer("after", self.after, least=0)
        if self.lasts_s is not None and not (isfinite(self.lasts_s) and self.lasts_s >= 0):
            raise ValueError(f"expected lasts_s of 0 or more scaled seconds, got {self.lasts_s}")

    def __str__(self) -> str:
        duration = "" if self.lasts_s is None else f" for {self.lasts_s:g} s"
        return f"{self.action} a node{duration} {describe_log_event(self.pattern, 'it', self.after)}"


TimedFault = Partition | OneWay | Kill | Pause | Join | Power | AllPower | Rot | Disk | Clock | Upgrade

Fault = TimedFault | OnLog

ExclusiveFault = Kill | Pause | Power | Rot | Upgrade
"""The faults that need a running process. Two of them cannot overlap on the same node."""


def never_started(fault: Fault) -> bool:
    """Return whether a fault of a schedule that has been played waited for its log line in vain."""
    return isinstance(fault, OnLog) and fault.optional


def _check_cut(fault: Partition | OneWay) -> None:
    """Raise ValueError if the kind of cut or the port of a network fault is invalid."""
    cut = Cut.parse(fault.cut)
    if fault.port is not msgspec.UNSET:
        Cut(cut.kind, cut.amounts, fault.port)
    if fault.requests is not msgspec.UNSET:
        check_selective_kind(cut)


def _scope_suffix(fault: Partition | OneWay) -> str:
    port = "" if fault.port is msgspec.UNSET else f" on port {fault.port}"
    return port if fault.requests is msgspec.UNSET else f"{port} for {fault.requests}"


def _seed_suffix(seed: int | None) -> str:
    return "" if seed is None else f" (seed {seed})"

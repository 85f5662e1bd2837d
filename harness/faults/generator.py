"""Generates random faults for a schedule, like the generator of a Jepsen nemesis.

Users pin seeds in their tests, so change the order of the calls to `Random` only for a better schedule.
"""

from collections.abc import Collection, Sequence
from dataclasses import dataclass, replace
from itertools import chain
from math import inf
from random import Random
from typing import cast

from msgspec import structs

from cutheal.harness.faults.catalog import (
    AddNode,
    CorruptFiles,
    CutOneWay,
    InjectDiskFault,
    KillNode,
    LosePower,
    PartitionNodes,
    SetClock,
    SwitchOver,
    UpgradeNode,
)
from cutheal.harness.faults.model import Fault, NodeFault
from cutheal.harness.faults.parameters import DiskFaultKind
from cutheal.harness.faults.roles import FOLLOWER, LEADER, OTHERS
from cutheal.harness.faults.scheduled import STORED_FORMS, ScheduledFault, scheduled

MIXES = {
    "network": ("partition", "one-way", "bridge", "slow", "flaky"),
    "processes": ("kill", "pause"),
    "storage": ("power", "all-power", "rot", "disk"),
    "restarts": ("all-kill", "kill-often"),
    "members": ("join",),
    "leader": ("kill-leader", "pause-leader", "isolate-leader"),
}
"""Names for groups of kinds."""

FAULTS = (*(kind for kinds in MIXES.values() for kind in kinds), "clock")
"""The kinds of faults that `all` stands for."""

ONLY_BY_NAME = ("switchover",)
"""Further kinds, which `all` leaves out. A search uses them only if they are named."""

AIMED_AT_LEADER = {"partition": "isolate-leader", "kill": "kill-leader", "pause": "pause-leader"}
"""For each kind that has one, the kind that does the same to the leader."""

_DISK_FAULTS: tuple[DiskFaultKind, ...] = ("full", "slow")
"""Failing syncs are left out, because many systems rightly exit when a sync fails."""

_CLOCK_SKEWS = ("+1s", "-1s", "+30s", "-30s", "+1h", "-1h", "x1.1", "x0.9")

_SEED_COUNT = 1000
"""The number of different seeds for a power loss or a corruption."""

_OVERLAP_PROBABILITY = 1 / 3

_NODES_FOR_TWO_FAULTS = 5
"""The smallest cluster that keeps a majority without two of its nodes."""

_ROUNDING_MARGIN_S = 0.2
"""Times are rounded to tenths, which must not make a fault overlap with the next upgrade."""

Sides = tuple[tuple[str, ...], ...]


def kinds_of(faults: Collection[str]) -> tuple[str, ...]:
    """Expand the names of groups, and return each kind once, in alphabetical order.

    Example:
        assert kinds_of(["processes", "slow"]) == ("kill", "pause", "slow")
    """
    names = [faults] if isinstance(faults, str) else faults
    kinds = {kind for name in names for kind in MIXES.get(name, (name,))}
    unknown = sorted(kinds - {*FAULTS, *ONLY_BY_NAME})
    if unknown or not kinds:
        known = ", ".join([*FAULTS, *ONLY_BY_NAME, *MIXES])
        raise ValueError(f"expected kinds of faults among {known}, got {unknown or 'none'}")
    return tuple(sorted(kinds))


def fault_type_of(kind: str) -> type[Fault]:
    """Return the class of the faults that a kind generates, or that a schedule stores under that name."""
    if kind in (*MIXES["network"], "isolate-leader"):
        return PartitionNodes
    return KillNode if kind in MIXES["restarts"] else STORED_FORMS[kind.removesuffix("-leader")].fault_type


@dataclass(eq=False)
class FaultGenerator:
    """Generates the faults of one schedule. The fields are described at `Schedule.generate`.

    `nodes` are the targets. `bystanders` are the other nodes, which are never cut off from each other.
    """

    random: Random
    nodes: list[str]
    dwell_s: float
    quorum: bool | None
    spared: Collection[str] = ()
    bystanders: Sequence[str] = ()
    groups: Sides = ()

    def __post_init__(self) -> None:
        self._busy_until_s: dict[str, float] = dict.fromkeys(self.nodes, 0.0)
        """The time from which each node's process can take another fault."""
        self._busy_until_s |= dict.fromkeys(self.spared, inf)
        self._targets = [node for node in self.nodes if node not in self.spared]

    def faults(self, kinds: Sequence[str], for_s: float) -> tuple[ScheduledFault, ...]:
        """Fill a schedule of this length with faults. About a third of them overlap with the next one."""
        generated: list[ScheduledFault] = []
        at_s = self.random.uniform(0, min(self.dwell_s, for_s) / 4)
        while True:
            duration_s = min(self.random.uniform(self.dwell_s, 3 * self.dwell_s), for_s - at_s)
            kind = self.random.choice(kinds)
            if kind == "kill-often":  # The bugs that it finds take many kills, so it gets all remaining time.
                duration_s = for_s - at_s
            if kind in MIXES["leader"]:
                duration_s = self._failover_duration_s(for_s - at_s)
            generated += self.faults_of_kind(kind, round(at_s, 1), round(duration_s, 1))
            if (
                self.quorum is None
                and self.random.random() < _OVERLAP_PROBABILITY
                and self._may_overlap(kind)
            ):
                at_s += duration_s * self.random.uniform(0.2, 1)
            else:
                at_s += duration_s
                at_s += self.random.uniform(0, self.dwell_s)
            if at_s + self.dwell_s > for_s:
                return tuple(generated)

    def _failover_duration_s(self, remaining_s: float) -> float:
        """Return a duration for a fault at the leader.

        What such a fault tests is the election and the old leader's return while clients are at work. So it
        lasts only a little longer than an election, and ends before the schedule does if there is time.
        """
        duration_s = min(self.random.uniform(self.dwell_s, 2 * self.dwell_s), remaining_s - self.dwell_s / 2)
        return max(duration_s, min(self.dwell_s, remaining_s))

    def _may_overlap(self, kind: str) -> bool:
        if kind in MIXES["leader"]:  # With a second node out, a small cluster would elect no successor.
            return len(self.nodes) >= _NODES_FOR_TWO_FAULTS
        # A node's refusal of its corrupted files can only be observed if nothing else keeps it down.
        return kind != "rot"

    def rolling_upgrade(
        self, nodes: Sequence[str], kinds: Sequence[str], for_s: float
    ) -> tuple[ScheduledFault, ...]:
        """Upgrade each of these nodes once, at even intervals, with other faults in between.

        There is a period before the first upgrade, so that the old version writes some data, and one after
        each upgrade, so that every number of upgraded nodes meets faults.
        """
        period_s = for_s / (len(nodes) + 1)
        downtime_s = round(min(self.dwell_s, period_s) / 4, 1)
        generated = self._faults_between(kinds, 0.0, period_s)
        for number, node in enumerate(self.random.sample(nodes, len(nodes)), start=1):
            upgrade = scheduled(UpgradeNode(node=node), at_s=round(number * period_s, 1), for_s=downtime_s)
            generated += [upgrade, *self._faults_between(kinds, upgrade.end_s, (number + 1) * period_s)]
        return tuple(generated)

    def _faults_between(self, kinds: Sequence[str], start_s: float, end_s: float) -> list[ScheduledFault]:
        length_s = end_s - start_s - _ROUNDING_MARGIN_S
        if not kinds or length_s <= 0:
            return []
        faults = replace(self).faults(kinds, length_s)  # In the copy, every node is free again.
        return [structs.replace(fault, at_s=round(start_s + fault.at_s, 1)) for fault in faults]

    def faults_of_kind(self, kind: str, at_s: float, for_s: float) -> list[ScheduledFault]:
        """Choose the targets for a fault of this kind. The result is empty if there is no suitable target."""
        if kind == "kill-often":
            return self._short_kills(at_s, for_s)
        return [scheduled(fault, at_s=at_s, for_s=for_s) for fault in self._choose(kind, at_s, for_s)]

    def _choose(self, kind: str, at_s: float, for_s: float) -> list[Fault]:
        if kind in MIXES["network"]:
            return self._network_faults(kind)
        if kind in MIXES["leader"]:
            return self._leader_faults(kind)
        if kind == "join":
            return [AddNode()]
        if kind == "switchover":
            return [SwitchOver()]
        if kind == "disk":
            node = self.random.choice(self._targets)
            return [InjectDiskFault(node=node, trouble=self.random.choice(_DISK_FAULTS))]
        return self._process_faults(kind, at_s, for_s)

    def _network_faults(self, kind: str) -> list[Fault]:
        if len(self.nodes) + len(self.bystanders) < 2:
            return []
        if kind == "one-way":
            ends = self.groups or [(node,) for node in self._ends_of_link()]
            sources, targets = self.random.sample(ends, 2)
            return [CutOneWay(source=source, target=target) for source in sources for target in targets]
        if self.groups:
            sides = self._sides_of_groups(has_bridge=kind == "bridge" and len(self.groups) > 2)
        else:
            sides = (
                self._bridged_sides() if kind == "bridge" and len(self.nodes) > 2 else self._disjoint_sides()
            )
        cut = {"slow": "slow(200,50)", "flaky": "reset"}.get(kind, "blackhole")
        return [PartitionNodes(sides=sides, cut=cut)]

    def _ends_of_link(self) -> list[str]:
        """Return nodes of which any two are the ends of a link that involves a target."""
        if not self.bystanders:
            return self.nodes
        target, *others = self._shuffled_nodes()
        return [target, self.random.choice([*others, *self.bystanders])]

    def _leader_faults(self, kind: str) -> list[Fault]:
        if kind == "isolate-leader":
            if self.quorum is False or len(self.nodes) < 2:  # Without a majority, the leader is cut off too.
                return self._network_faults("partition")
            return [PartitionNodes(sides=((LEADER,), (OTHERS,)))]
        followers = [FOLLOWER] * (len(self.nodes) // 2) if self.quorum is False else []
        return [self._process_fault(kind, role) for role in (*followers, LEADER)]

    def _process_faults(self, kind: str, at_s: float, for_s: float) -> list[Fault]:
        free = [node for node in self.nodes if self._busy_until_s[node] <= at_s]
        if kind.startswith("all-"):
            if len(free) < len(self._targets):
                return []
            count = len(free)
        elif self.quorum is False and kind not in ("rot", "clock"):
            count = len(self.nodes) // 2 + 1
        else:
            count = 1
        victims = self.random.sample(free, min(count, len(free)))
        self._busy_until_s.update(dict.fromkeys(victims, at_s + for_s))
        if kind == "all-power" and not self.bystanders:
            return [LosePower(seed=self._power_loss_seed())]
        return [self._process_fault(kind, node) for node in sorted(victims)]

    def _process_fault(self, kind: str, node: str) -> Fault:
        match kind:
            case "power" | "all-power":
                return LosePower(node=node, seed=self._power_loss_seed())
            case "rot":
                return CorruptFiles(node=node, seed=self.random.randrange(_SEED_COUNT))
            case "clock":
                return SetClock(node=node, wrong=self.random.choice(_CLOCK_SKEWS))
            case _:
                return cast("type[NodeFault]", fault_type_of(kind))(node=node)

    def _short_kills(self, at_s: float, for_s: float) -> list[ScheduledFault]:
        """Kill one node after another briefly, so that each comes back after the others have moved on."""
        kills: list[ScheduledFault] = []
        end_s = at_s + for_s
        downtime_s = self.dwell_s / 4
        while at_s + downtime_s <= end_s:
            kills += self.faults_of_kind("kill", round(at_s, 1), round(downtime_s, 1))
            at_s += self.random.uniform(1, 2) * self.dwell_s
        return kills

    def _power_loss_seed(self) -> int | None:
        """Return None half of the time, which makes a power loss discard all unsynced writes."""
        return self.random.choice((None, self.random.randrange(_SEED_COUNT)))

    def _disjoint_sides(self) -> Sides:
        nodes = self._shuffled_nodes()
        if self.quorum is False:
            size = max(1, len(nodes) // 2)
            sides = tuple(_side(*nodes[start : start + size]) for start in range(0, len(nodes), size))
            return (*sides, _side(*self.bystanders)) if self.bystanders else sides
        minority_size = self.random.randint(1, max(1, (len(nodes) - 1) // 2))
        return _side(*nodes[:minority_size]), _side(*nodes[minority_size:], *self.bystanders)

    def _bridged_sides(self) -> Sides:
        bridge, *others = self._shuffled_nodes()
        half = len(others) // 2
        return _side(bridge, *others[:half]), _side(bridge, *others[half:], *self.bystanders)

    def _sides_of_groups(self, *, has_bridge: bool) -> Sides:
        """Divide the groups without splitting any. A node that is in none of them keeps all of its links."""
        groups = self.random.sample(self.groups, len(self.groups))

        def merged(*parts: tuple[str, ...]) -> tuple[str, ...]:
            return _side(*chain.from_iterable(parts))

        if has_bridge:
            bridge, first, *others = groups
            return merged(bridge, first), merged(bridge, *others)
        choices: list[Sides] = [tuple(map(merged, groups))]
        for size in range(1, len(groups) // 2 + 1):
            for start in range(len(groups)):
                rotated = groups[start:] + groups[:start]
                choices.append((merged(*rotated[:size]), merged(*rotated[size:])))
        choices = [sides for sides in choices if self.quorum in (None, self._leaves_majority(sides))]
        if not choices:
            outcome = "leaves a majority" if self.quorum else "leaves no majority"
            raise ValueError(f"quorum={self.quorum}: no partition between these groups {outcome}")
        return self.random.choice(choices)

    def _leaves_majority(self, sides: Sides) -> bool:
        everywhere = set(self.nodes).difference(*sides)
        connected = (everywhere | set(side).intersection(self.nodes) for side in sides)
        return any(len(nodes) > len(self.nodes) / 2 for nodes in connected)

    def _shuffled_nodes(self) -> list[str]:
        return self.random.sample(self.nodes, len(self.nodes))


def _side(*nodes: str) -> tuple[str, ...]:
    return tuple(sorted(nodes))

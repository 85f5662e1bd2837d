"""A schedule is a list of timed faults, which can be generated from a seed, saved, edited and replayed.

A schedule validates itself when it is created, so it can be played on any cluster that has its nodes: every
fault names known nodes or roles and a valid kind of cut, and every fault ends.
"""

import json
from collections.abc import Collection, Iterable, Sequence
from random import Random
from typing import Self

import msgspec

from cutheal.files.text_files import check_json_limits, text_of
from cutheal.harness.faults.generator import FAULTS, MIXES, FaultGenerator, Sides, kinds_of
from cutheal.harness.faults.parameters import require_integer
from cutheal.harness.faults.roles import ROLES, check_roles, roles_of
from cutheal.harness.faults.scheduled import (
    AllPower,
    AnyScheduledFault,
    Clock,
    Disk,
    Join,
    Kill,
    OneWay,
    OnLog,
    Partition,
    Pause,
    Power,
    Rot,
    Upgrade,
)

# The stored forms of faults are exported from here too, because generated tests import them from this module.
__all__ = [
    "FAULTS",
    "MIXES",
    "AllPower",
    "Clock",
    "Disk",
    "Fault",
    "Join",
    "Kill",
    "OnLog",
    "OneWay",
    "Partition",
    "Pause",
    "Power",
    "Rot",
    "Schedule",
    "SchedulePlan",
    "Upgrade",
    "kinds_of",
]

Fault = AnyScheduledFault


VERSION = 1

DWELL_S = 10.0
"""The default minimum duration of a generated fault: two heartbeat periods, so that timers expire."""

DWELL_MIN_S = 0.1

FOR_MAX_S = 86_400
"""The longest schedule is one day, because all of its faults are kept in memory."""

DEFAULT_FAULTS = ("partition", "kill", "pause")


class Schedule(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """A list of faults, each with a start and a duration in scaled seconds.

    Example:
        schedule = Schedule.generate(seed=7, nodes=["s1", "s2", "s3"], for_s=60)
        with cluster.nemesis(schedule=schedule):
            ...

    In place of a node, a fault can name `leader` or `follower`, and a side of a partition can name `others`.
    These roles are resolved when the fault starts.

    Raises:
        ValueError: A fault names an unknown node, or stops a node that another fault has already stopped.
    """

    nodes: tuple[str, ...]
    """The names of the nodes that the faults can target."""
    faults: tuple[AnyScheduledFault, ...]
    """The faults, in the order in which they start."""
    for_s: float
    """The length of the schedule."""
    seed: int | None = None
    """The seed from which the schedule was generated, or None if it was written by hand."""
    version: int = VERSION
    """The version of the file format."""

    def __post_init__(self) -> None:
        if self.version != VERSION:
            raise ValueError(f"expected a schedule of version {VERSION}, got {self.version}")
        unknown = sorted({node for fault in self.faults for node in fault.nodes} - {*self.nodes, *ROLES})
        if unknown:
            raise ValueError(f"expected the nodes {', '.join(self.nodes)}, got {unknown[0]!r}")
        stopped_until_s: dict[str, float] = {}
        for entry in sorted(self.faults, key=lambda entry: entry.at_s):
            fault = entry.fault
            check_roles(fault, self.nodes)
            stopped = fault.affected_nodes(self.nodes) if fault.leaves_node else ()
            # The nemesis keeps a fault with a role from overlapping with another one on the same node.
            for node in filter(self.nodes.__contains__, stopped):
                if entry.at_s < stopped_until_s.get(node, 0.0):
                    raise ValueError(
                        f"expected {node} to be running at {entry.at_s} s, but another fault has stopped it"
                    )
                stopped_until_s[node] = entry.end_s

    @classmethod
    def generate(  # noqa: PLR0913 - all are keywords
        cls,
        *,
        seed: int,
        nodes: Sequence[str],
        for_s: float,
        faults: Collection[str] = DEFAULT_FAULTS,
        dwell_s: float = DWELL_S,
        quorum: bool | None = None,
        spared: Collection[str] = (),
        upgrades: Sequence[str] = (),
        targets: Collection[str] = (),
        groups: Sequence[Collection[str]] = (),
    ) -> Self:
        """Generate a random schedule. The same arguments always give the same schedule.

        Example:
            Schedule.generate(seed=7, nodes=["s1", "s2", "s3"], for_s=60, faults=["network", "kill"])

        Args:
            seed: The random seed.
            nodes: The names of the nodes.
            for_s: The length of the schedule, in scaled seconds.
            faults: The kinds of faults to choose from, such as "kill", or groups of them, such as "network".
            dwell_s: The minimum duration of a fault, in scaled seconds.
            quorum: With True, faults do not overlap, and each leaves a connected majority. With False, they
                are chosen to leave none. With None, either can happen.
            spared: Nodes whose processes and disks get no faults.
            upgrades: Nodes to upgrade one at a time, between the other faults. `faults` may then be empty.
            targets: The only nodes that get faults, or are cut off. `quorum` then refers to these nodes. By
                default, all nodes are targets.
            groups: Sets of nodes, such as data centers. Network faults then lie only between these groups.

        Raises:
            ValueError: A kind or a target is unknown, a kind cannot leave a majority, or a duration is out
                of range.
        """
        require_integer("seed", seed)
        _check_duration("for_s", for_s, minimum_s=0)
        _check_duration("dwell_s", dwell_s, minimum_s=DWELL_MIN_S)
        if quorum not in (None, True, False):
            raise ValueError(f"expected quorum to be True, False or None, got {quorum!r}")
        kinds = () if upgrades and not faults else kinds_of(faults)
        for kind in kinds:
            if quorum and kind.startswith("all-"):
                raise ValueError(f"expected faults that leave a majority (quorum=True), got {kind}")
        if unknown := [name for name in targets if name not in nodes]:
            raise ValueError(f"expected targets among {', '.join(nodes)}, got {unknown[0]!r}")
        aimed_at = [name for name in nodes if not targets or name in targets]
        bystanders = [name for name in nodes if name not in aimed_at]
        generator = FaultGenerator(
            Random(seed), aimed_at, dwell_s, quorum, spared, bystanders, checked_groups(groups, nodes)
        )
        if upgrades:
            generated = generator.rolling_upgrade(upgrades, kinds, for_s)
        else:
            generated = generator.faults(kinds, for_s)
        return cls(nodes=tuple(nodes), faults=generated, for_s=for_s, seed=seed)

    @classmethod
    def from_json(cls, text: str | bytes) -> Self:
        """Parse a schedule that `to_json` wrote, or that was written by hand.

        Example:
            schedule = Schedule.from_json(Path("schedule.json").read_text())

        Raises:
            ValueError: The text is not a valid schedule. The message says what was expected, and where.
        """
        data = text.encode(errors="surrogatepass") if isinstance(text, str) else bytes(text)
        decoded = text_of(data, "the schedule")
        check_json_limits(decoded, "the schedule")
        return from_json(decoded, cls)

    def to_json(self) -> str:
        """Return the schedule as indented JSON, which you can edit by hand.

        Example:
            Path("schedule.json").write_text(schedule.to_json())
        """
        return msgspec.json.format(msgspec.json.encode(self), indent=2).decode() + "\n"


class SchedulePlan(msgspec.Struct, frozen=True, kw_only=True):
    """The arguments of `Schedule.generate` other than the seed, so that a search can try many seeds."""

    nodes: tuple[str, ...]
    for_s: float
    faults: tuple[str, ...] = DEFAULT_FAULTS
    dwell_s: float = DWELL_S
    quorum: bool | None = None
    spared: tuple[str, ...] = ()
    upgrades: tuple[str, ...] = ()
    targets: tuple[str, ...] = ()
    groups: Sides = ()

    def generate(self, seed: int) -> Schedule:
        """Generate the schedule for a seed."""
        return Schedule.generate(seed=seed, **msgspec.structs.asdict(self))


def checked_groups(groups: Iterable[object], nodes: Sequence[str]) -> Sides:
    """Return groups of nodes, or of their names, as tuples of names. Raises ValueError."""
    expected = 'groups: expected two or more lists of nodes, such as [["s1", "s2"], ["s3"]]'
    checked = []
    for group in groups:
        if isinstance(group, str) or not isinstance(group, Collection) or not group:
            raise ValueError(f"{expected}, got {group!r} as one of them")
        checked.append(tuple(sorted(getattr(node, "name", str(node)) for node in group)))
    if len(checked) == 1:
        raise ValueError(f"{expected}, got only {list(checked[0])}")
    names = [name for group in checked for name in group]
    for name in names:
        if name not in nodes:
            raise ValueError(f"groups: expected nodes among {', '.join(nodes)}, got {name!r}")
        if names.count(name) > 1:
            raise ValueError(f"groups: {name} is named twice, but a node can be in only one group")
    return tuple(checked)


def uses_roles(schedule: Schedule) -> bool:
    """Return whether any fault of a schedule names a role."""
    return any(roles_of(entry.fault, schedule.nodes) for entry in schedule.faults)


def check_length(schedule: Schedule) -> None:
    """Apply the limit of generated schedules to one that comes from a file. Raises ValueError."""
    times_s = [("for_s", schedule.for_s)]
    for fault in schedule.faults:
        times_s += [("at_s", fault.at_s), ("for_s", fault.for_s)]
    for name, value_s in times_s:
        if not 0 <= value_s <= FOR_MAX_S:
            raise ValueError(f"expected {name} from 0 to {FOR_MAX_S} scaled seconds, got {value_s:g}")


def from_json[T](text: str | bytes, expected_type: type[T]) -> T:
    """Decode JSON that people edit by hand, as in `from_json(text, Schedule)`.

    Raises:
        ValueError: The text is invalid. The message names the line, or the path of the unexpected value.
    """
    try:
        return msgspec.json.decode(text, type=expected_type)
    except msgspec.DecodeError as error:
        problem = error
    if not isinstance(problem, msgspec.ValidationError):
        json.loads(text)  # msgspec reports a byte offset. This raises the same error with a line number.
    raise problem


def _check_duration(name: str, value: object, *, minimum_s: float) -> None:
    if not isinstance(value, int | float) or not minimum_s <= value <= FOR_MAX_S:
        raise ValueError(f"expected {name} from {minimum_s} to {FOR_MAX_S} scaled seconds, got {value!r}")

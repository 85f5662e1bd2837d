"""Random schedules of faults and operator requests for a simulated Raft group.

Each schedule uses a random subset of the kinds of episodes (swarm testing). Some schedules therefore consist
mostly of, say, membership changes, and reach states that an even mix would rarely reach. Every action is
valid in any state, so a failing schedule can be shrunk by deleting steps.
"""

import random
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from enum import StrEnum
from itertools import combinations, permutations

from tests.nodecore.simulation.schedule import Cut, CutKind, Heal, Kill, Pause, Resume, Start, Step


class Load(StrEnum):
    """The requests that clients send throughout a run."""

    NONE = "none"
    RANDOM = "random"
    """Reads and writes arrive at random members, at random intervals."""
    STEADY = "steady"
    """In addition, every leader receives writes more often than it would send heartbeats."""


@dataclass(frozen=True, slots=True)
class LosePower:
    """These nodes lose power at the same moment, and restart shortly afterward."""

    nodes: tuple[int, ...]


@dataclass(frozen=True, slots=True)
class CrashLeaders:
    """The leader crashes, and so do this many of its successors, right after an election or a commit."""

    successors: int


@dataclass(frozen=True, slots=True)
class FailSyncs:
    """The next syncs of a node fail."""

    node: int
    count: int


@dataclass(frozen=True, slots=True)
class SetDiskFull:
    """A node's disk runs out of space, or has space again."""

    node: int
    is_full: bool


@dataclass(frozen=True, slots=True)
class ChangeMembers:
    """An operator gives all nodes a new list of members."""

    nodes: tuple[int, ...]


@dataclass(frozen=True, slots=True)
class Transfer:
    """An operator asks the leader to transfer its leadership to this node."""

    node: int


@dataclass(frozen=True, slots=True)
class OpenSilentConnections:
    """A stranger connects to a node's Raft port and sends nothing."""

    node: int
    count: int


@dataclass(frozen=True, slots=True)
class CheckLiveness:
    """No new fault occurs until the group has made all the progress that the current faults allow."""


NodeAction = Kill | Start | Pause | Resume | LosePower | CrashLeaders | FailSyncs | SetDiskFull
NetworkAction = Cut | Heal | OpenSilentConnections
RaftAction = NodeAction | NetworkAction | ChangeMembers | Transfer | CheckLiveness


@dataclass(frozen=True, slots=True, kw_only=True)
class RaftSchedule:
    """Everything that determines a run."""

    seed: int
    steps: tuple[Step[RaftAction], ...]
    nodes: int = 3
    joining_nodes: int = 0
    """The last nodes are not initial members. They start with an empty configuration."""
    load: Load = Load.NONE
    snapshot_interval: int = 20
    loss: float = 0.0
    max_duplicate_delay_s: float = 1.0
    max_latency_s: float = 0.02
    max_clock_drift: float = 0.0
    slow_write_rate: float = 0.0
    crash_rate: float = 0.0
    """See `CrashPlanner`."""


Episode = tuple[RaftAction, RaftAction | None]
"""An action, and the action that undoes it if it is a lasting fault."""


def generate_raft_schedule(seed: int) -> RaftSchedule:
    """Generate a schedule in which something happens every few seconds, and most faults end soon."""
    rng = random.Random(f"raft {seed}")
    nodes = rng.choices((1, 2, 3, 4, 5), weights=(2, 5, 38, 30, 25))[0]
    enabled = rng.sample(EPISODES, rng.randint(2, 8))
    steps: list[Step[RaftAction]] = []
    pending_undos: list[RaftAction] = []
    for _ in range(rng.randint(5, 25)):
        action, undo = rng.choice(enabled)(rng, nodes)
        steps.append(Step(_delay_s(rng), action))
        if rng.random() < 0.15:
            steps.append(Step(_delay_s(rng), CheckLiveness()))
        if undo is not None:
            pending_undos.append(undo)
        # A fault that is not undone here overlaps with the next one.
        while pending_undos and rng.random() < 0.75:
            steps.append(Step(_delay_s(rng), pending_undos.pop(0)))
    return RaftSchedule(
        seed=seed,
        steps=tuple(steps),
        nodes=nodes,
        joining_nodes=rng.choice((0, 0, 0, rng.randrange(nodes))),
        load=rng.choices(tuple(Load), weights=(2, 4, 4))[0],
        snapshot_interval=rng.choice((5, 20, 20, 100)),
        loss=rng.choice((0.0, 0.05, 0.2)),
        max_duplicate_delay_s=rng.choice((1.0, 30.0)),
        max_latency_s=rng.choice((0.02, 0.3, 0.9, 2.0)),
        max_clock_drift=rng.choice((0.0, 0.1)),
        slow_write_rate=rng.choice((0.0, 0.01, 0.1)),
        crash_rate=rng.choice((0.0, 0.05, 0.2, 0.6)),
    )


def _delay_s(rng: random.Random) -> float:
    """Return a delay that is usually short, because most bugs need events that are close together."""
    return round(15.0 * rng.random() ** 3, 3)


def _cut(rng: random.Random, edges: Iterable[tuple[int, int]]) -> Episode:
    return Cut(tuple(edges), rng.choice(tuple(CutKind))), Heal()


def _partition(rng: random.Random, nodes: int) -> Episode:
    side = rng.sample(range(nodes), rng.randint(1, max(1, nodes // 2)))
    return _cut(rng, ((a, b) for a, b in permutations(range(nodes), 2) if (a in side) != (b in side)))


def _partial_partition(rng: random.Random, nodes: int) -> Episode:
    """Cut random links, but spare all links of one node."""
    bridge, density = rng.randrange(nodes), rng.choice((0.3, 0.7, 1.0))
    links = [link for link in combinations(range(nodes), 2) if bridge not in link and rng.random() < density]
    return _cut(rng, (edge for link in links for edge in permutations(link, 2)))


def _one_way_cuts(rng: random.Random, nodes: int) -> Episode:
    return _cut(rng, [edge for edge in permutations(range(nodes), 2) if rng.random() < 0.3])


def _kill(rng: random.Random, nodes: int) -> Episode:
    node = rng.randrange(nodes)
    return Kill(node), Start(node)


def _pause(rng: random.Random, nodes: int) -> Episode:
    node = rng.randrange(nodes)
    return Pause(node), Resume(node)


def _fill_disk(rng: random.Random, nodes: int) -> Episode:
    node = rng.randrange(nodes)
    return SetDiskFull(node, is_full=True), SetDiskFull(node, is_full=False)


def _change_members(rng: random.Random, nodes: int) -> Episode:
    size = rng.choice((max(1, nodes - 1), rng.randint(1, nodes)))
    return ChangeMembers(tuple(rng.sample(range(nodes), size))), ChangeMembers(tuple(range(nodes)))


def _lose_power(rng: random.Random, nodes: int) -> Episode:
    return LosePower(tuple(rng.sample(range(nodes), rng.choice((1, nodes))))), None


def _crash_leaders(rng: random.Random, _nodes: int) -> Episode:
    return CrashLeaders(rng.randint(0, 5)), None


def _fail_syncs(rng: random.Random, nodes: int) -> Episode:
    return FailSyncs(rng.randrange(nodes), rng.randint(1, 3)), None


def _transfer(rng: random.Random, nodes: int) -> Episode:
    return Transfer(rng.randrange(nodes)), None


def _open_silent_connections(rng: random.Random, nodes: int) -> Episode:
    count = rng.choices((1, 100, 1100), weights=(8, 2, 1))[0]
    return OpenSilentConnections(rng.randrange(nodes), count), None


EPISODES: list[Callable[[random.Random, int], Episode]] = [
    _partition,
    _partial_partition,
    _one_way_cuts,
    _kill,
    _pause,
    _fill_disk,
    _change_members,
    _change_members,
    _change_members,
    _lose_power,
    _crash_leaders,
    _fail_syncs,
    _transfer,
    _open_silent_connections,
]
"""Membership changes have extra weight, because they have the most distinct cases."""

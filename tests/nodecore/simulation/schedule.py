"""Random schedules of faults and writes for a simulated registry cluster.

A schedule is plain data that its seed determines. Every action is valid in any state (starting a running node
does nothing, for example), so a failing schedule can be shrunk by deleting steps.
"""

import random
from dataclasses import dataclass
from enum import StrEnum
from itertools import permutations, product

from cutheal.nodecore.config import Profile

SERVICES = tuple(f"DEFAULT_GROUP@@Service{name}" for name in ("A0", "B1", "C5"))
"""In a cluster of three, each of these services has a different owner."""
IPS = ("10.1.0.1", "10.1.0.2", "10.1.0.3")
"""The instances that writes register. They need no heartbeats for hours."""
CLIENTS = ("10.2.0.1", "10.2.0.2", "10.2.0.3")
"""The clients that send heartbeats."""

FAULTS = (*["isolate"] * 3, "pair", "pair", "one way", "all", *["kill", "pause", "leave"] * 2)
"""The kinds of faults, repeated according to their weights."""


class WriteKind(StrEnum):
    """The operation of a write."""

    REGISTER = "register"
    DEREGISTER = "deregister"
    DELETE = "delete"


class CutKind(StrEnum):
    """What a cut does to messages."""

    BLACKHOLE = "blackhole"
    """Messages are lost, and the caller times out."""
    REFUSE = "refuse"
    HOLD = "hold"
    """Messages arrive in random order when the cut heals, even if the caller has timed out."""


@dataclass(frozen=True, slots=True)
class Write:
    """A client sends a write to a node. A delete ignores `ip`."""

    node: int
    kind: WriteKind
    service: int
    ip: int = 0


@dataclass(frozen=True, slots=True)
class Cut:
    """Messages from the first to the second node of each pair do not get through."""

    pairs: tuple[tuple[int, int], ...]
    kind: CutKind = CutKind.BLACKHOLE
    isolated: int | None = None
    """The node that this cut isolates, together with the client that has the same number."""


@dataclass(frozen=True, slots=True)
class Heal:
    """All cuts heal. With `interval_s`, the links heal one at a time."""

    interval_s: float = 0.0


@dataclass(frozen=True, slots=True)
class Kill:
    """A node's process dies and loses its memory."""

    node: int


@dataclass(frozen=True, slots=True)
class Start:
    """A dead node starts again."""

    node: int


@dataclass(frozen=True, slots=True)
class Pause:
    """A node's process stops. Messages to it wait in its sockets."""

    node: int


@dataclass(frozen=True, slots=True)
class Resume:
    """A paused node continues and receives the messages that were waiting."""

    node: int


@dataclass(frozen=True, slots=True)
class Leave:
    """The other nodes remove a node from their member lists. It keeps running with the full list."""

    node: int


@dataclass(frozen=True, slots=True)
class Rejoin:
    """The other nodes add a removed node to their member lists again."""

    node: int


@dataclass(frozen=True, slots=True)
class Wait:
    """Nothing happens."""


Action = Write | Cut | Heal | Kill | Start | Pause | Resume | Leave | Rejoin | Wait


@dataclass(frozen=True)
class Step[ActionT]:
    """An action, and its delay after the previous one."""

    after_s: float
    action: ActionT


@dataclass(frozen=True, slots=True, kw_only=True)
class Schedule:
    """Everything that determines a run."""

    seed: int
    profile: Profile
    steps: tuple[Step[Action], ...]
    nodes: int = 3
    clients: int = 0
    loss: float = 0.0
    """The fraction of calls whose request is lost, is duplicated, or loses its response, in equal parts."""
    max_duplicate_delay_s: float = 8.0
    max_latency_s: float = 0.02
    skew_s: float = 0.0
    """The maximum difference between the wall clocks of two nodes."""
    has_cp: bool = False
    """The nodes also run Raft, and a client keeps registering persistent instances."""
    beats_stop_at_heal: bool = False
    """The clients die when the last cut heals, so the nodes must converge without heartbeats."""


def generate_schedule(seed: int, profile: Profile) -> Schedule:
    """Generate a schedule of up to three rounds of faults, with writes before, during and after them."""
    rng = random.Random(f"{seed} {profile}")
    nodes = rng.choices((2, 3, 5), weights=(10, 75, 15))[0]
    clients = rng.choice((0, 3))
    steps: list[Step[Action]] = []
    for _ in range(rng.randint(1, 3)):
        steps += _writes(rng, nodes, rng.randint(0, 3))
        faults = [_fault(rng, nodes) for _ in range(rng.choice((1, 1, 2)))]
        for fault, _ in faults:
            steps.append(Step(_delay_s(rng, 0.0, 8.0), fault))
            steps += _writes(rng, nodes, rng.randint(0, 4))
            if rng.random() < 0.3:
                node = rng.randrange(nodes)
                steps.append(Step(_delay_s(rng, 0.0, 8.0), Kill(node)))
                steps.append(Step(_delay_s(rng, 0.0, 3.0), Start(node)))
        max_duration_s = rng.choice((45.0, 45.0, 150.0))
        steps += [Step(_delay_s(rng, 0.1, max_duration_s), undo) for _, undo in faults]
    steps += _writes(rng, nodes, rng.randint(0, 3))
    return Schedule(
        seed=seed,
        profile=profile,
        steps=tuple(steps),
        nodes=nodes,
        clients=clients,
        loss=rng.choice((0.0, 0.0, 0.01, 0.05)),
        # Writes have versions, so their duplicates may be arbitrarily late. A report that a client has timed
        # out has none, and a very late duplicate of it would hide a live client until the next verification.
        max_duplicate_delay_s=8.0 if clients else 60.0,
        max_latency_s=rng.choice((0.02, 0.02, 0.02, 0.9)),
        skew_s=rng.choice((0.0, 0.0, 3.0)),
        beats_stop_at_heal=rng.random() < 0.3,
        has_cp=rng.random() < 0.3,
    )


def _delay_s(rng: random.Random, min_s: float, max_s: float) -> float:
    """Return a delay that is usually short, because most bugs need events that are close together."""
    return round(min_s + (max_s - min_s) * rng.random() ** 2, 3)


def _writes(rng: random.Random, nodes: int, count: int) -> list[Step[Action]]:
    service = rng.randrange(len(SERVICES))
    return [Step(_delay_s(rng, 0.0, 12.0), _write(rng, nodes, service)) for _ in range(count)]


def _write(rng: random.Random, nodes: int, usual_service: int) -> Write:
    """Generate a write. Most go to the same service, because writes to different services cannot conflict."""
    kind = rng.choices((WriteKind.REGISTER, WriteKind.DEREGISTER, WriteKind.DELETE), weights=(5, 3, 2))[0]
    service = usual_service if rng.random() < 0.8 else rng.randrange(len(SERVICES))
    return Write(rng.randrange(nodes), kind, service, rng.randrange(len(IPS)))


def _fault(rng: random.Random, nodes: int) -> tuple[Action, Action]:  # noqa: PLR0911 - one return per fault
    """Generate a fault and the action that undoes it."""
    node, other = rng.sample(range(nodes), 2)
    kind = rng.choice(tuple(CutKind))
    match rng.choice(FAULTS):
        case "isolate":
            rest = [number for number in range(nodes) if number != node]
            pairs = (*product([node], rest), *product(rest, [node]))
            return Cut(pairs, kind, isolated=node), Heal(rng.choice((0.0, 0.0, 0.3, 4.0)))
        case "pair":
            return Cut(((node, other), (other, node)), kind), Heal()
        case "one way":
            return Cut(((node, other),), kind), Heal()
        case "all":
            pairs = tuple(permutations(range(nodes), 2))
            return Cut(pairs, kind), Heal(rng.choice((0.0, 0.5, 3.0)))
        case "kill":
            return Kill(node), Start(node)
        case "leave":
            return Leave(node), Rejoin(node)
        case _:
            return Pause(node), Resume(node)

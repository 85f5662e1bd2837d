"""The description of a workload: how many clients there are, and which operations they perform."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field

from cutheal.harness.checkers.transactions import ISOLATIONS

DEFAULT_MIX: Mapping[str, float] = {"read": 4, "write": 5, "delete": 1}

MIXES: Mapping[str, Mapping[str, float]] = {
    "register": {"read": 4, "write": 4, "cas": 2},
    "map": DEFAULT_MIX,
    "acknowledged": DEFAULT_MIX,
    "sessions": DEFAULT_MIX,
    "staleness": DEFAULT_MIX,
    "deletes": {"read": 4, "write": 3, "delete": 3},
    "eventual": {"read": 6, "write": 2, "delete": 2},
    "set": {"add": 9, "read": 1},
    "delivery": {"enqueue": 1, "dequeue": 1},
    "at-least-once": {"enqueue": 1, "dequeue": 1},
    "ids": {"generate": 1},
    "counter": {"add": 2, "read": 1},
    "holder": {"acquire": 1, "release": 1},
    "fencing": {"acquire": 1, "use": 3, "release": 1},
    "bank": {"transfer": 2, "read": 1},
    **{isolation: {"txn": 1} for isolation in ISOLATIONS},
}
"""For each model, the relative frequencies of its operations: `WorkloadPlan(mix=MIXES["set"])`."""


@dataclass(frozen=True, slots=True, kw_only=True)
class WorkloadPlan:
    """Describes the concurrent clients of a `Workload` or of `cluster.check`.

    Example:
        WorkloadPlan(clients=6, keys=["a", "b"], mix={"read": 1, "write": 1})

    Args:
        clients: The number of clients. Each has one operation in flight at a time.
        keys: The keys that all clients share.
        mix: The relative frequency of each operation. `MIXES` has one for each model.
        seed: The random seed for the clients' operations.
        think_real_s: How long a client waits between a response and its next operation.
        begin_with: How many clients start at once. The others join one by one while responses are fast.
            With 0, all clients start at once.
        key_appends: In transactions, the number of appends after which a list is replaced by a new one, for
            example `k1/1` by `k1/2`. With 0, lists are never replaced.

    """

    clients: int = 20
    keys: Sequence[str] = field(default_factory=lambda: [f"k{number}" for number in range(10)])
    mix: Mapping[str, float] = field(default_factory=lambda: dict(DEFAULT_MIX))
    seed: int | str = 0
    think_real_s: float = 0.0
    begin_with: int = 0
    key_appends: int = 0

    def __post_init__(self) -> None:
        if self.clients < 1:
            raise _invalid("clients", "at least 1", self.clients)
        if not self.keys or isinstance(self.keys, str):
            raise _invalid("keys", "a list with at least one key", self.keys)
        mix: object = self.mix  # An untyped test may pass a list by mistake.
        weights = list(mix.values()) if isinstance(mix, Mapping) else []
        if not any(weights) or min(weights) < 0:
            raise _invalid("mix", 'a weight for each operation, such as {"read": 1}', self.mix)


def _invalid(name: str, expected: str, value: object) -> ValueError:
    return ValueError(f"WorkloadPlan: {name}: expected {expected}, got {value!r}")

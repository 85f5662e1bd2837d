"""Generates the random operations of one workload client, like a Jepsen generator.

Every value that a client writes is unique, so a checker can tell which write a read has observed.
"""

from collections import Counter
from dataclasses import dataclass
from itertools import count
from random import Random

from cutheal.harness.checkers.history import Call, Json
from cutheal.harness.workload.plan import WorkloadPlan

_MULTI_KEY_OPERATIONS = ("write_many", "txn")
_LOCK_OPERATIONS = ("acquire", "use", "release")

MAX_TRANSACTION_STEPS = 4
MAX_TRANSFER_AMOUNT = 5


@dataclass(slots=True)
class RunSeed:
    """A seed that all clients in this process combine with that of their plan, unless it is 0.

    `cutheal explore` sets it for each run, so that no two runs start with the same calls.
    """

    value: int = 0


RUN_SEED = RunSeed()


class CallGenerator:
    """The sequence of calls of one client, which depends on the plan's seed and the client's number."""

    def __init__(self, plan: WorkloadPlan, client_number: int) -> None:
        self._plan = plan
        self._client_number = client_number
        run_suffix = f" run {RUN_SEED.value}" if RUN_SEED.value else ""
        self._random = Random(f"{plan.seed} client {client_number}{run_suffix}")
        self._counter = count(1)
        self._last_seen: dict[str, Json] = {}
        """The latest known value of each key, which a compare-and-set expects."""
        self._generations: dict[str, int] = {}
        """The current list of each of the plan's keys. For `k1/2`, this maps `k1` to 2."""
        self._appends: Counter[str] = Counter()
        self._held_lock: str | None = None
        """A client holds at most one lock at a time."""
        self._fencing_token: Json = None

    def fork(self, seed: int) -> CallGenerator:
        """Return the calls of a further client. It shares this one's counter, so all values stay unique."""
        other = CallGenerator(self._plan, seed)
        other._client_number, other._counter = self._client_number, self._counter
        return other

    def next_call(self) -> Call:
        """Return the next call."""
        (f,) = self._random.choices(list(self._plan.mix), weights=list(self._plan.mix.values()))
        key = self._random.choice(list(self._plan.keys))
        if f in _LOCK_OPERATIONS:
            return self._lock_call(f, key)
        is_bank = "transfer" in self._plan.mix  # A bank's reads cover all accounts.
        if f in _MULTI_KEY_OPERATIONS or is_bank:
            return Call(f=f, value=self._value(f, key))
        return Call(f=f, key=key, value=self._value(f, key))

    def learn(self, call: Call, result: Json) -> None:
        """Update the client's view of the system after a successful call."""
        match call.f:
            case "read":
                self._last_seen[call.key] = result
            case "cas":
                self._last_seen[call.key] = call.value[1]
            case "acquire" | "release":
                self._held_lock = call.key if call.f == "acquire" else None
                self._fencing_token = result
            case "write_many":
                self._last_seen |= call.value
            case "txn" if self._plan.key_appends:
                # A client also leaves a list that others have filled, so that all stay on the same lists.
                for _, key, value in result:
                    if isinstance(value, list) and len(value) >= self._plan.key_appends:
                        self._retire_list(key)
            case "txn" | "transfer" | "use":
                pass
            case _:
                self._last_seen[call.key] = call.value

    def _lock_call(self, f: str, key: str) -> Call:
        if self._held_lock is None:
            return Call(f="acquire", key=key)
        if f == "use" and self._fencing_token is not None:
            return Call(f="use", key=self._held_lock, value=self._fencing_token)
        return Call(f="release", key=self._held_lock)

    def _value(self, f: str, key: str) -> Json:
        number = next(self._counter)
        unique_string = f"{self._client_number}.{number}"
        match f:
            case "write" | "enqueue":
                return unique_string
            case "cas":
                return [self._last_seen.get(key), unique_string]
            case "add":  # An integer serves both as an element of a set and as an increment of a counter.
                return self._unique_integer(number)
            case "transfer" | "txn" | "write_many":
                return self._multi_key_value(f, unique_string)
            case _:
                return None

    def _unique_integer(self, number: int) -> int:
        return number * self._plan.clients + self._client_number

    def _multi_key_value(self, f: str, unique_string: str) -> Json:
        keys = list(self._plan.keys)
        if f == "write_many":
            return dict.fromkeys(keys, unique_string)
        if f == "txn":
            return [self._transaction_step() for _ in range(self._random.randint(1, MAX_TRANSACTION_STEPS))]
        source, target = self._random.sample(keys, 2)
        return {"from": source, "to": target, "amount": self._random.randint(1, MAX_TRANSFER_AMOUNT)}

    def _transaction_step(self) -> list[Json]:
        """Return a step of a list-append transaction, as in Elle: a read, or an append of a unique number."""
        key = self._random.choice(list(self._plan.keys))
        if self._plan.key_appends:
            key = f"{key}/{self._generations.setdefault(key, 1)}"
        if self._random.random() < 0.5:
            return ["r", key, None]
        self._appends[key] += 1
        if self._appends[key] == self._plan.key_appends:
            self._retire_list(key)
        return ["append", key, self._unique_integer(next(self._counter))]

    def _retire_list(self, key: str) -> None:
        """Move on from a full list such as `k1/2` to its successor."""
        base, _, generation = key.rpartition("/")
        self._generations[base] = max(self._generations.get(base, 1), int(generation) + 1)

"""Generates valid histories for the benchmarks of the checkers."""

import json
from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator
from dataclasses import replace
from pathlib import Path
from random import Random

from cutheal.harness.checkers import Operation, Outcome, Value
from cutheal.harness.checkers.history import FAULT, NEMESIS

TIMEOUTS = 0.01
"""The share of a map's writes and deletes whose outcome is unknown."""
LISTS, ELEMENTS_PER_KEY = 10, 16
NODES = 3

_FUNCTIONS = {"register": ("read", "write"), "map": ("read", "read", "read", "write", "write", "delete")}


def generate_history(
    random: Random, total: int, keys: int, clients: int, model: str = "register"
) -> Iterator[Operation]:
    """Yield the operations of clients of a store in memory. Each takes effect when it returns."""
    state: dict[Value, Value] = {}
    for number, (client, invoked, returned) in enumerate(_calls(random, total, clients)):
        f, key = random.choice(_FUNCTIONS[model]), f"k{random.randrange(keys)}"
        value = number if f == "write" else None
        call = Operation(process=str(client), f=f, key=key, value=value, invoked=invoked, returned=returned)
        if f != "read":
            state[key] = value
        if model == "map" and f != "read" and random.random() < TIMEOUTS:
            yield replace(call, outcome=Outcome.INFO, returned=None, returned_ns=returned)
        else:
            yield replace(call, result=state.get(key), returned_ns=returned)


def generate_transactions(random: Random, total: int, clients: int) -> Iterator[Operation]:
    """Yield transactions that read and append to lists, as those of the built-in clients do."""
    lists: dict[str, tuple[int, ...]] = defaultdict(tuple)
    appends = Counter[int]()
    for client, invoked, returned in _calls(random, total, clients):
        steps: list[tuple[str, str, Value]] = []
        for slot in random.choices(range(LISTS), k=random.randint(2, 4)):
            key = f"k{slot}.{appends[slot] // ELEMENTS_PER_KEY}"
            if random.choice((True, False)):
                steps.append(("r", key, lists[key]))
            else:
                appends[slot] += 1
                lists[key] += (appends.total(),)
                steps.append(("append", key, appends.total()))
        asked = tuple((f, key, None if f == "r" else value) for f, key, value in steps)
        call = Operation(process=str(client), f="txn", value=asked, invoked=invoked, returned=returned)
        yield replace(call, result=tuple(steps), returned_ns=returned)


def write_history(path: Path, operations: Iterable[Operation], events_per_fault: int = 0) -> None:
    """Write generated operations, whose positions serve as times. Optionally, faults follow each other."""
    events = {}
    for call in operations:
        assert call.returned_ns is not None, "every generated operation ends"
        common = {"process": int(call.process), "f": call.f, "key": call.key}
        node = f"s{int(call.process) % NODES}"
        events[call.invoked] = common | {"type": "invoke", "value": call.value, "node": node}
        events[call.returned_ns] = common | {"type": call.outcome, "value": call.result}
    with path.open("w", encoding="utf-8") as file:
        for place in range(len(events)):
            if events_per_fault and place % (events_per_fault // 2) == 0:
                number, has_ended = divmod(place, events_per_fault)
                fault = {"process": NEMESIS, "type": "ok" if has_ended else "invoke", "f": FAULT}
                print(json.dumps(fault | {"key": number, "value": "pause s1", "time_ns": place}), file=file)
            print(json.dumps(events[place] | {"time_ns": place}), file=file)


def _calls(random: Random, total: int, clients: int) -> Iterator[tuple[int, int, int]]:
    """Yield the client of each call, and the positions of its invocation and its return, as it returns."""
    running: dict[int, int] = {}
    begun = place = 0
    while place < 2 * total:
        client = random.randrange(clients)
        if client in running:
            yield client, running.pop(client), place
        elif begun < total:
            running[client] = place
            begun += 1
        else:
            continue
        place += 1

"""Sends one node thousands of changes, or many large values, as fast as several clients can."""

from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from itertools import cycle, islice
from math import ceil
from typing import NamedTuple

from cutheal.harness.checkers.operation import Outcome
from cutheal.harness.cluster.nodes.node import Node
from cutheal.harness.cluster.replication.clients.client_threads import ClientThreads
from cutheal.harness.cluster.replication.clients.large_values import KB_BYTES, new_label
from cutheal.harness.cluster.replication.clients.store_client import StoreClient
from cutheal.harness.cluster.replication.results import ResultBuilder
from cutheal.harness.cluster.replication.rules.keys import Change
from cutheal.harness.cluster.replication.rules.stories import LARGE_VALUES, Story
from cutheal.outcomes.verdicts import Case
from cutheal.output.excerpt import LINE_CHARS_MAX, excerpt

__tracebackhide__ = True  # errors point at the test's own line; --full-trace shows these frames too

BACKLOG_CHANGES = 6000
"""A node misses so many changes before a large catch-up. etcd sends a snapshot only beyond 5,000."""

ENOUGH_FRACTION = 0.9
"""If less of a load is acknowledged, the rest is sent again, and in the end that is a gap."""

ATTEMPTS = 3

TIME_FACTOR = 3
"""Each attempt at a load gets so many times `within_s`."""

CLIENTS = 3

DELETE_EVERY = 5
"""Every so many small changes, one is a delete. It hits each key in turn, unless it divides their number."""

LoadKeys = Sequence[Sequence[str]]
"""The keys of each client of a load. No other client changes them, so the order of their changes is known."""


class SentLoad(NamedTuple):
    """What became of the changes of a load.

    Args:
        writer: The node that they were meant for.
        planned: Their number.
        acknowledged: How many succeeded.
        errors: How many failed with each error. The others were not sent for lack of time.
    """

    writer: Node
    planned: int
    acknowledged: int
    errors: Counter[str]


def new_load_keys(client: StoreClient, story: Story, keys_per_client: int) -> LoadKeys:
    """Return unused keys for each client."""
    return [[client.keys.new(story) for _ in range(keys_per_client)] for _ in range(CLIENTS)]


def new_large_keys(client: StoreClient, size_kb: int, total_kb: float) -> LoadKeys:
    """Return enough unused keys to hold a total size in values of one size."""
    return new_load_keys(client, LARGE_VALUES, ceil(total_kb / size_kb / CLIENTS))


def small_changes(client: StoreClient, writer: Node, keys: Sequence[str]) -> Iterator[Change]:
    """Yield changes of some keys in turn, without end. Once each has a value, some of them are deletes."""
    for number, key in enumerate(cycle(keys), 1):
        is_delete = number % DELETE_EVERY == 0 and number > len(keys)
        yield Change(writer.name, key, None if is_delete else client.keys.new_value())


def send_small_changes(client: StoreClient, writer: Node, keys: LoadKeys, count: int) -> SentLoad:
    """Send a node so many of the `small_changes`."""
    return send_load(client, writer, [small_changes(client, writer, own_keys) for own_keys in keys], count)


def send_large_values(
    client: StoreClient, writer: Node, keys: LoadKeys, size_kb: int, count: int
) -> SentLoad:
    """Send a node so many of the `large_writes`."""
    clients = [large_writes(client, writer, own_keys, [size_kb]) for own_keys in keys]
    return send_load(client, writer, clients, count)


def large_writes(
    client: StoreClient, writer: Node, keys: Sequence[str], sizes_kb: Sequence[int]
) -> Iterator[Change]:
    """Yield writes of some keys and some sizes in turn, without end."""
    for key, size_kb in zip(cycle(keys), cycle(sizes_kb), strict=False):
        yield Change(writer.name, key, new_label(client.keys, size_kb * KB_BYTES))


def send_load(client: StoreClient, writer: Node, clients: Sequence[Iterable[Change]], count: int) -> SentLoad:
    """Send so many changes, in equal shares from several clients, as far as the time allows."""
    earlier_count, share = client.history.operation_count, -(-count // len(clients))
    planned, acknowledged, errors = share * len(clients), 0, Counter[str]()
    for _ in range(ATTEMPTS):
        with ClientThreads(client) as threads:
            for changes in clients:
                threads.send(islice(changes, -(-(planned - acknowledged) // len(clients))))
            threads.await_end(TIME_FACTOR * client.timing.within_real_s, is_long_as_a_rule=True)
        sent = client.history.operations_since(earlier_count)
        errors = Counter(str(change.error) for change in sent if change.outcome is not Outcome.OK)
        acknowledged = len(sent) - errors.total()
        if acknowledged >= ENOUGH_FRACTION * planned:
            break
    return SentLoad(writer, planned, acknowledged, errors)


def note_if_too_small(verdict: ResultBuilder, load: SentLoad, problem: str, noun: str = "changes") -> None:
    """Observe a gap if too little of a load was acknowledged, for errors or for lack of time."""
    if load.acknowledged >= ENOUGH_FRACTION * load.planned:
        return
    evidence = f"{load.writer.name} took {load.acknowledged:,} of {load.planned:,} {noun}"
    unsent_count = load.planned - load.acknowledged - load.errors.total()
    if load.errors.total() > unsent_count:
        [(error, _)] = load.errors.most_common(1)
        quote = excerpt(error, LINE_CHARS_MAX)
        verdict.observe(Case.MISSED_ROUND, problem, f"{evidence}, and mostly failed with {quote}")
    else:
        verdict.observe(Case.MISSED_ROUND, f"{problem}; raise within_s=", evidence)

"""The final read of `cluster.check` comes after the last write, and covers every key and every node."""

import signal
from collections import defaultdict
from contextlib import contextmanager

import pytest

from cutheal import Inconclusive, Indeterminate, NodeDied, Refused, WorkloadPlan

pytestmark = pytest.mark.takes_long

KEYS = ["first", "middle", "last"]


class Sets:
    """Sets that all nodes share. The clients never read, so only the final read can find a difference."""

    def __init__(self):
        self.values = defaultdict(list)
        self.on_read = lambda _node, _key, values: values

    def add(self, _node, key, value):
        self.values[key].append(value)

    def read(self, node, key):
        return self.on_read(node, key, list(self.values[key]))


@contextmanager
def checked(cluster, **overrides):
    sets = Sets()
    plan = WorkloadPlan(clients=3, keys=KEYS, mix={"add": 1}, think_real_s=0.005)
    functions = {"add": sets.add, "read": sets.read, "connect": lambda plan: plan.name} | overrides
    with cluster.check("set", plan=plan, within_s=0, **functions) as clients:
        cluster.wait_until(lambda: len(clients.history().operations) > 60, True, within_s=600)
        yield sets


def test_every_key_is_read_on_every_node_after_the_last_write(cluster):
    reads = {}
    with checked(cluster) as sets:
        sets.on_read = lambda node, key, values: reads.setdefault((node, key), values)
    assert reads == {(node, key): sets.values[key] for node in cluster.names for key in KEYS}


@pytest.mark.parametrize("place", [("s1", "first"), ("s2", "middle"), ("s3", "last")], ids="-".join)
def test_the_last_write_of_one_key_is_missed_on_one_node_after_a_heal(cluster, place):
    cluster.isolate("s1", cut="refuse").heal()
    with pytest.raises(AssertionError, match="lost"), checked(cluster) as sets:
        sets.on_read = lambda node, key, values: values[:-1] if (node, key) == place else values


def test_a_node_that_does_not_respond_excuses_no_other(cluster):
    def on_read(node, _key, values):
        if node == "s2":
            raise Indeterminate("timed out")
        return values[:-1] if node == "s3" else values

    with pytest.raises(AssertionError, match="lost"), checked(cluster) as sets:
        sets.on_read = on_read


def refuse(*_):
    raise Refused("out of order")


@pytest.mark.parametrize("function", ["add", "read"])
def test_a_check_without_a_write_or_without_a_final_read_is_inconclusive(cluster, function):
    with pytest.raises(Inconclusive, match="out of order"), checked(cluster, **{function: refuse}):
        pass


@pytest.mark.needs_linux
def test_a_crash_at_the_very_last_read_fails_the_block(cluster):
    def on_read(node, key, values):
        if (node, key) == ("s3", KEYS[-1]):
            cluster[node].process.signal(signal.SIGRTMIN)
        return values

    with pytest.raises(NodeDied, match="s3"), checked(cluster) as sets:
        sets.on_read = on_read

"""The guess whether a store is sharded."""

import pytest

from cutheal.harness.cluster.replication.rules.sharding import seems_sharded

# The keys that each node has failed, and the nodes that accept again. Then the replayed keys, and the guess.
GUESSES = {
    "no key has failed": ({"s1": []}, {"s1"}, [], False),
    "the node still fails": ({"s1": ["bad"]}, set(), [], False),
    "only another node accepts": ({"s1": ["bad"]}, {"s2"}, [], False),
    "the key works now": ({"s1": ["good"]}, {"s1"}, ["good"], False),
    "the key fails again": ({"s1": ["bad"]}, {"s1"}, ["bad"], True),
    "only the oldest key is tried": ({"s1": ["good", "bad"]}, {"s1"}, ["good"], False),
    "each node is tried": ({"s1": ["good"], "s2": ["bad"]}, {"s1", "s2"}, ["good", "bad"], True),
    "one node is enough": ({"s1": ["bad"], "s2": ["good"]}, {"s1", "s2"}, ["bad"], True),
}


@pytest.mark.parametrize(("failed", "accepting", "replays", "is_sharded"), GUESSES.values(), ids=GUESSES)
def test_a_store_seems_sharded_if_an_accepting_node_fails_a_key_again(failed, accepting, replays, is_sharded):
    left, accepting, replayed = {node: list(keys) for node, keys in failed.items()}, set(accepting), []

    def replay(node, key):
        replayed.append(key)
        if key == "bad":
            accepting.remove(node)

    assert seems_sharded(left, accepting, replay) is is_sharded
    assert replayed == replays
    assert left == {node: [key for key in keys if key not in replays] for node, keys in failed.items()}

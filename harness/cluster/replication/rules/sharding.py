"""Guesses whether a store is sharded, and says how stories are then played.

An error during a fault is usually due to the node, which is cut off or has no quorum. In a sharded store it
may be due to the key, whose shard is out of reach, while the same node accepts other keys.
"""

from collections.abc import Callable, Container, Mapping
from typing import NamedTuple

from cutheal.outcomes.verdicts import Case


class Tactics(NamedTuple):
    """Everything that depends on the guess.

    Args:
        errors_max: A node is unavailable after so many errors in a row.
        tolerates_timeouts: Whether a timeout is only one such error. Otherwise the first one is enough.
        tries_other_nodes: Whether a change that one node has refused is offered to the others.
        retries_keys: Whether a story goes on later if one of its requests has failed.
        thread_count: So many threads share the stories, so that their timeouts overlap.
        lack_of_time: What it means if some stories do not fit into `within_s`.
    """

    errors_max: int
    tolerates_timeouts: bool
    tries_other_nodes: bool
    retries_keys: bool
    thread_count: int
    lack_of_time: Case


USUAL = Tactics(
    errors_max=3,
    tolerates_timeouts=False,
    tries_other_nodes=False,
    retries_keys=True,
    thread_count=1,
    lack_of_time=Case.MISSED_ROUND,
)

SHARDED = Tactics(
    errors_max=10,  # If a third of the keys work, so many in a row fail less than once in fifty times.
    tolerates_timeouts=True,
    tries_other_nodes=True,
    retries_keys=False,
    thread_count=4,
    lack_of_time=Case.DETAIL,  # The keys of a shard that is out of reach rightly use up the time.
)


def seems_sharded(
    failed_keys: Mapping[str, list[str]], accepting: Container[str], replay: Callable[[str, str], None]
) -> bool:
    """Return whether a node fails one key twice, although it has accepted another in between.

    Two transient errors look the same. A wrong guess changes which requests are sent, but not how their
    results are judged, so it cannot cause a failure.

    Args:
        failed_keys: The keys that each node has failed, oldest first. A key that is tried again is removed.
        accepting: The nodes that have acknowledged a change, and have failed nothing since.
        replay: Given a node and a key, it plays the key's story on that node again, and updates `accepting`.
    """
    for node, keys in failed_keys.items():
        if keys and node in accepting:
            replay(node, keys.pop(0))
            if node not in accepting:
                return True
    return False

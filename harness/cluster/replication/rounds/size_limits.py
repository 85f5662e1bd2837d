"""The last round of the scenario `unusual_data`, which finds the largest key and value of a store."""

from collections.abc import Callable

from cutheal.harness.cluster.nodes.node import Node
from cutheal.harness.cluster.replication.clients.large_values import (
    KB_BYTES,
    MB_BYTES,
    describe_size,
    new_label,
    size_suffix,
)
from cutheal.harness.cluster.replication.clients.sample_writes import Sample
from cutheal.harness.cluster.replication.judging.moments import Event
from cutheal.harness.cluster.replication.rules.stories import LARGEST_KEY, LARGEST_VALUE, Story
from cutheal.harness.cluster.replication.staging.stage import Stage

__tracebackhide__ = True  # errors point at the test's own line; --full-trace shows these frames too

FIRST_SIZE_BYTES = 64

KEY_BYTES_MAX = 64 * KB_BYTES
"""This length no longer fits into two bytes."""

VALUE_BYTES_MAX = 4 * MB_BYTES
"""A message with such a value is beyond the default limit of gRPC."""

_BOUNDS = {LARGEST_KEY: ("key", KEY_BYTES_MAX), LARGEST_VALUE: ("value", VALUE_BYTES_MAX)}


def size_limits(stage: Stage, a: Node, b: Node, _c: Node) -> None:
    """Double the size of a key, and then of a value, until the store refuses it or a bound is reached.

    The nodes have to accept writes after each size. The largest key and value that were accepted have to
    reach all nodes, and stay until the check has restarted those.

    This finds a node that accepts what its peers, or its own recovery, cannot read.
    """
    keys = stage.keys
    samples: dict[Story, Callable[[int], Sample]] = {
        LARGEST_KEY: lambda size_bytes: Sample(size_suffix(size_bytes), keys.new_value()),
        LARGEST_VALUE: lambda size_bytes: Sample(value=new_label(keys, size_bytes)),
    }
    for story in keys.select(samples):
        if size_bytes := _largest_size(stage, *_BOUNDS[story], samples[story]):
            _store(stage, story, samples[story](size_bytes), a, b)


def _largest_size(stage: Stage, noun: str, bound_bytes: int, sample_of: Callable[[int], Sample]) -> int:
    """Return the last size that the store accepts, or 0 if it accepts none."""
    size_bytes, accepted_bytes = FIRST_SIZE_BYTES, 0
    while size_bytes <= bound_bytes:
        name = f"a {noun} of {describe_size(size_bytes)}"
        refused = stage.refused_samples({name: sample_of(size_bytes)})
        stage.course.moment = Event.SENT_LARGE.of(name)
        if refused:
            stage.verdict.note_fact(f"the node that is sent {name} refuses or alters it", refused[name])
            return accepted_bytes
        size_bytes, accepted_bytes = 2 * size_bytes, size_bytes
    stage.verdict.note_fact(f"the store accepts a {noun} of {describe_size(bound_bytes)}, the largest tried")
    return accepted_bytes


def _store(stage: Stage, story: Story, sample: Sample, here: Node, there: Node) -> None:
    """Write a sample under a key that is checked, and wait until the nodes agree."""
    key = stage.keys.new(story, suffix=sample.key_suffix, first_value=sample.value)
    stage.await_writers()
    stage.play([key], stage.accepting(here), there)
    stage.settle()

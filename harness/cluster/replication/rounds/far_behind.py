"""Interrupt the transfer of large values, and let a follower miss 6,000 changes and 64 MB.

This finds a follower that cannot catch up because the log is gone, or the snapshot is too large.
"""

from cutheal.execution.clock import monotonic
from cutheal.harness.cluster.nodes.node import Node
from cutheal.harness.cluster.replication.clients import load
from cutheal.harness.cluster.replication.clients.client_threads import ClientThreads
from cutheal.harness.cluster.replication.clients.large_values import KB_BYTES, new_label
from cutheal.harness.cluster.replication.clients.sample_writes import Sample
from cutheal.harness.cluster.replication.judging.moments import Event
from cutheal.harness.cluster.replication.judging.rejoin import await_started
from cutheal.harness.cluster.replication.judging.slow_catch_up import await_catch_up
from cutheal.harness.cluster.replication.rules.stories import LARGE_VALUES, MANY_CHANGES
from cutheal.harness.cluster.replication.staging.housekeeping import do_housekeeping
from cutheal.harness.cluster.replication.staging.stage import REPLICATION_ATTEMPT, Round, Stage
from cutheal.output.excerpt import join_words

__tracebackhide__ = True  # errors point at the test's own line; --full-trace shows these frames too

SIZES_KB = (4, 32, 100, 256)
"""Many buffers end at 64 KB, so two sizes are below that, and two are above."""

SHORT_CUTS = ("reset", "blackhole", "hold") * 2
CUT_GAP = 0.1
CUT_DURATION = 0.25
"""The time before each of those cuts, and the time that each lasts."""

LARGE_VALUE_PAUSE = 1 / 20
"""The time between two large values during those cuts."""

VOLUME_KB = 64 * 1024
"""PostgreSQL recycles its log in files of 16 MB, so this fills several."""

STORED_KB = 18 * 1024
"""So much of that stays in the store, which makes a snapshot larger than the usual limits of 4 to 16 MB.

A node with `data=` sends all of its values at each look, so the rest of the volume overwrites them.
"""

ORDINARY_KEYS = 10
"""So many keys have values before the node goes down, so that it also misses updates and deletes."""

SMALL_KEYS_PER_CLIENT = 101
KEYS_IN_SHORT_CUTS = 3

WATCH_EVERY = 25
"""Every so many of the small keys, one is read to see whether the node is making progress."""

RETURN_PAUSE = 1 / 50
"""The time between two changes of each client while the node returns."""


def large_values_in_short_cuts(stage: Stage, a: Node, _b: Node, c: Node) -> None:
    """Interrupt large values on their way to `c`.

    1. Find out which sizes of values the store accepts without a fault.
    2. Keep sending such values to the leader, and cut `c` off six times, briefly and in three ways.

    This finds a count of the bytes in flight that a failed attempt does not decrease again.
    """
    stage.large_sizes_kb = _accepted_sizes_kb(stage)
    if not stage.large_sizes_kb:
        return
    writer, keys = stage.accepting(a), [stage.keys.new(LARGE_VALUES) for _ in range(KEYS_IN_SHORT_CUTS)]
    with stage.short_round(Event.LARGE_VALUES_CUT.of(c)), ClientThreads(stage.client) as threads:
        values = load.large_writes(stage.client, writer, keys, stage.large_sizes_kb)
        threads.send(values, pause_real_s=stage.real_s(LARGE_VALUE_PAUSE))
        for cut in SHORT_CUTS:
            stage.wait(CUT_GAP)
            with stage.separate(c, cut=cut):
                stage.wait(CUT_DURATION)
    await_catch_up(stage.check, c, source=writer, watched=keys, since=monotonic())


def long_absence(stage: Stage, a: Node, b: Node, c: Node) -> None:
    """Let `c` miss more than a log usually keeps.

    1. Kill `c`. Send the leader 6,000 changes of 300 keys, and 64 MB in large values, of which 18 MB stay.
    2. Let a system do its housekeeping, such as a checkpoint that recycles its log.
    3. Start `c` while clients keep writing, and wait for as long as it makes progress.

    This finds a replica that cannot catch up once the log is gone, and a snapshot that is too large.
    """
    ordinary_keys = stage.prepare_bulk(ORDINARY_KEYS)
    small_keys = load.new_load_keys(stage.client, MANY_CHANGES, SMALL_KEYS_PER_CLIENT)
    large_keys = load.new_large_keys(stage.client, max(stage.large_sizes_kb, default=STORED_KB), STORED_KB)
    # These are other keys, because a new change of a key would repair an old one that the node has lost.
    late_keys = load.new_load_keys(stage.client, MANY_CHANGES, 1)
    with stage.short_round(Event.DOWN.of(c)), ClientThreads(stage.client) as late_clients:
        with stage.down(c):
            writer = stage.await_write([a, b], overlap=False) or a  # They may have to notice the kill first.
            stage.play(ordinary_keys, writer, b)
            missed = _send_backlog(stage, writer, small_keys, large_keys)
            if stage.leadership.has_shards:
                missed = f"its share of {missed}"
            do_housekeeping(stage)
            stage.course.moment = Event.FAR_BEHIND.of(c, missed)
            for keys in late_keys:
                changes = load.small_changes(stage.client, writer, keys)
                late_clients.send(changes, pause_real_s=stage.real_s(RETURN_PAUSE))
        started_at = monotonic()
        # After a timeout, the node may only be slow. The clients then stop, to let it catch up.
        if stage.await_value(c, late_keys[0], stage.timing.within_real_s):
            stage.wait(REPLICATION_ATTEMPT)
    await_started(stage.check, [c])
    watched = [
        *small_keys[0][::WATCH_EVERY],
        *small_keys[-1][::-WATCH_EVERY],
        *large_keys[0][::WATCH_EVERY],
        late_keys[0][0],
    ]
    await_catch_up(stage.check, c, source=writer, watched=watched, since=started_at)
    duration = stage.timing.format_duration(monotonic() - started_at)
    stage.verdict.note_fact(f"{c.name} had missed {missed}, and had caught up {duration} after its start")


def _accepted_sizes_kb(stage: Stage) -> list[int]:
    """Return the sizes of values that some node stores without a fault."""
    samples = {
        f"{size_kb} KB": Sample(value=new_label(stage.keys, size_kb * KB_BYTES)) for size_kb in SIZES_KB
    }
    if refused := stage.refused_samples(samples):
        stage.verdict.note_fact(
            f"values of {join_words(list(refused))} were left out, because the node that is sent them "
            "refuses or alters them, or is too slow",
            next(iter(refused.values())),
        )
    return [size_kb for size_kb, name in zip(SIZES_KB, samples, strict=True) if name not in refused]


def _send_backlog(stage: Stage, writer: Node, small_keys: load.LoadKeys, large_keys: load.LoadKeys) -> str:
    """Send the small changes and then the large values, and describe what has been acknowledged."""
    small = load.send_small_changes(stage.client, writer, small_keys, load.BACKLOG_CHANGES)
    load.note_if_too_small(stage.verdict, small, "the backlog may have been too small for a snapshot")
    description = f"{small.acknowledged:,} changes"
    if not stage.large_sizes_kb:
        return description
    size_kb = max(stage.large_sizes_kb)
    large = load.send_large_values(stage.client, writer, large_keys, size_kb, VOLUME_KB // size_kb)
    problem = "the backlog may have been too small to outgrow a log"
    load.note_if_too_small(stage.verdict, large, problem, f"values of {size_kb} KB")
    return f"{description} and {large.acknowledged * size_kb / KB_BYTES:.1f} MB"


ROUNDS: tuple[Round, ...] = (large_values_in_short_cuts, long_absence)

"""A Hypothesis strategy that generates and shrinks fault schedules."""

from collections.abc import Collection, Sequence
from random import Random

from cutheal import lazy_types
from cutheal.harness.faults import schedule
from cutheal.harness.faults.generator import FaultGenerator
from cutheal.harness.faults.schedule import Schedule

MAX_STEP_SEED = 999
"""This exceeds the number of ways to choose the targets of a fault among a few nodes."""


def schedules(
    nodes: Sequence[str],
    *,
    for_s: float = 60.0,
    faults: Collection[str] = schedule.DEFAULT_FAULTS,
    dwell_s: float = schedule.DWELL_S,
    quorum: bool | None = None,
) -> lazy_types.SearchStrategy[Schedule]:
    """Return a Hypothesis strategy for fault schedules. A failing schedule shrinks to the fewest faults.

    The arguments are those of `Schedule.generate`.

    Example:
        @given(schedule=schedules(["s1", "s2", "s3"], for_s=30))
        def test_converges(cluster, schedule):
            with cluster.nemesis(schedule=schedule):
                ...

    Raises:
        ImportError: Hypothesis is not installed. Nothing else in cutheal needs it.

    """
    from hypothesis import strategies  # noqa: PLC0415 - Hypothesis is an optional dependency

    # Generate one schedule now, so that invalid arguments raise here rather than inside Hypothesis.
    Schedule.generate(seed=0, nodes=nodes, for_s=for_s, faults=faults, dwell_s=dwell_s, quorum=quorum)

    def build(steps: list[tuple[str, int, int, int]]) -> Schedule:
        at_s = 0.0
        generated = []
        for kind, gap_s, extra_s, seed in steps:
            at_s += gap_s
            if at_s + dwell_s + extra_s <= for_s:
                generator = FaultGenerator(Random(seed), list(nodes), dwell_s, quorum)
                generated += generator.faults_of_kind(kind, at_s, dwell_s + extra_s)
            at_s += dwell_s + extra_s
        return Schedule(nodes=tuple(nodes), faults=tuple(generated), for_s=for_s)

    # Hypothesis shrinks a list by removing elements. Each step has its own seed, so that removing one step
    # does not change the targets of the others.
    kinds = strategies.sampled_from(schedule.kinds_of(faults))
    seconds = strategies.integers(0, round(2 * dwell_s))
    seeds = strategies.integers(0, MAX_STEP_SEED)
    step = strategies.tuples(kinds, seconds, seconds, seeds)
    return strategies.lists(step, max_size=round(for_s / dwell_s)).map(build)

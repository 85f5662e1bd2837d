"""Nodes on one machine order their writes by the same clock."""

from itertools import accumulate, count

import pytest

from cutheal.nodecore.runtime.clock_offset import clock_offset_s

OFFSET_S = 1_000.000_9


@pytest.mark.parametrize("preempted_at", range(10))
def test_the_offset_is_exact_to_microseconds_even_if_the_process_is_preempted(preempted_at):
    times_s = accumulate(0.02 if reading == preempted_at else 1e-6 for reading in count())
    measured_s = clock_offset_s(lambda: next(times_s) + OFFSET_S, lambda: next(times_s))
    assert measured_s == pytest.approx(OFFSET_S, abs=1e-5)

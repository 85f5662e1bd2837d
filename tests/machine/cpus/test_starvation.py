"""A node counts as starved only if other processes have kept it from a CPU."""

import pytest

from cutheal.harness.machine.cpus.starvation import Reading, ThreadTimes, starvation_between


@pytest.mark.parametrize(
    ("threads", "test_cpu_s", "is_starved"),
    [
        pytest.param([(0.02, 0.4), (0.01, 0.0)], 0.02, True, id="busy machine"),
        pytest.param([(0.02, 0.01)] * 3, 0.02, False, id="idle machine"),
        pytest.param([(0.4, 0.6)] * 5, 0.0, False, id="nodes that spin"),
        pytest.param([(0.002, 0.1)] * 100, 0.0, False, id="many threads wake at once"),
        pytest.param([(0.1, 0.3)], 1.0, False, id="the test computes"),
    ],
)
def test_only_a_long_wait_for_other_processes_is_starvation(threads, test_cpu_s, is_starved):
    after = {
        ("s1", str(number)): ThreadTimes(7 + ran, 9 + waited) for number, (ran, waited) in enumerate(threads)
    }
    before = dict.fromkeys(after, ThreadTimes(7, 9))
    found = starvation_between(Reading(0, 5, before), Reading(1, 5 + test_cpu_s, after), cores=2)
    assert bool(found) is is_starved

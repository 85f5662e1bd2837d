import pytest

from cutheal.harness.faults.success_gaps import Gap, Successes


@pytest.mark.parametrize(
    ("times_s", "starts_s", "gap"),
    [
        pytest.param([9, 36, 39], [], Gap(26, is_open=False), id="it outlasts the fault"),
        pytest.param([1, 9], [], Gap(30, is_open=True), id="no success follows"),
        pytest.param([9, 11], [], Gap(29, is_open=True), id="one was still in flight"),
        pytest.param([12, 16, 20, 22, 24], [21], Gap(4, is_open=False), id="the next fault has its own"),
    ],
)
def test_the_longest_gap_that_a_fault_has_begun(times_s, starts_s, gap):
    assert Successes(0, 40, times_s).longest_gap(10, 20, starts_s) == gap


def test_a_fault_while_no_client_ran_has_no_gap():
    clients = Successes(10, 20, [15])
    assert clients.longest_gap(1, 2, []) is clients.longest_gap(21, 22, []) is None

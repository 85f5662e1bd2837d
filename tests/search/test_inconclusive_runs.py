"""Only some failures can be blamed on a stalled machine."""

import pytest

from cutheal.fixtures.search.inconclusive_runs import timed_out_in_stall
from cutheal.harness.cluster.waiting.waits import ConditionNotMet
from cutheal.harness.machine.waits.waiting import WaitTimeout


@pytest.mark.parametrize(
    ("failure", "lost_real_s", "late"),
    [
        (WaitTimeout("an answer", 5.0, "none"), 20.0, True),
        (WaitTimeout("an answer", 5.0, "none"), 1.0, False),
        (ConditionNotMet("s1 and s2 differ"), 20.0, False),
        (AssertionError("order 7 is lost"), 20.0, False),
    ],
)
def test_only_a_plain_timeout_during_a_long_stall_is_blamed_on_the_machine(
    failure: Exception, lost_real_s: float, late: bool
) -> None:
    """A wait for a cluster is extended by the duration of a stall, but a test's own timeout is not."""
    assert timed_out_in_stall(failure, 60.0, lost_real_s) is late

"""Waits that do not depend on the wall clock."""

import math
import time
from concurrent.futures import Future
from contextlib import closing

import pytest

from cutheal.nodecore.runtime.inbox import Inbox, result_within


class EarlyFuture(Future):
    """A future whose first wait ends at once, as it does when the wall clock jumps."""

    def __init__(self, after_first_wait):
        super().__init__()
        self._after_first_wait = [after_first_wait]

    def result(self, timeout=None):
        if self._after_first_wait:
            self._after_first_wait.pop()(self)
            raise TimeoutError
        return super().result(timeout)


def test_a_wait_consumes_the_wake_ups_that_came_before_it():
    with closing(Inbox()) as inbox:
        inbox.wake()
        inbox.wake()
        assert [inbox.wait(math.inf), inbox.wait(0), inbox.wait(-1)] == [True, False, False]


def test_a_result_that_arrives_after_an_early_timeout_is_returned():
    assert result_within(EarlyFuture(lambda future: future.set_result(7)), 60) == 7


def test_a_future_without_a_result_gets_its_whole_timeout():
    began_s = time.monotonic()
    with pytest.raises(TimeoutError):
        result_within(EarlyFuture(lambda _: None), 0.05)
    assert time.monotonic() - began_s >= 0.05

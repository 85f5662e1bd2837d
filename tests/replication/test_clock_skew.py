"""The scenario `clock_skew` does not blame a store for waits that the skew of proxy mode prolongs."""

import ctypes
import os
import time
from contextlib import suppress

import pytest

from cutheal import Unsupported
from cutheal.remarks import RemarkKind
from tests.replication.stores.last_writer_wins import LastWriterWins
from tests.replication.stores.replica import SYNC_INTERVAL_S, Unavailable
from tests.replication.subjects import KEYS, program

pytestmark = [pytest.mark.takes_long, pytest.mark.needs_linux]

TIMER_ABSTIME = 1


def wait_by_time_of_day():
    """Wait as `threading` does on conda-forge's Python."""
    deadline = (ctypes.c_long * 2)(*divmod(time.time_ns() + round(SYNC_INTERVAL_S * 1e9), 10**9))
    ctypes.CDLL(None).clock_nanosleep(time.CLOCK_REALTIME, TIMER_ABSTIME, deadline, None)


class WaitsBetweenSyncs(LastWriterWins):
    def sync_forever(self, peer):
        while True:
            wait_by_time_of_day()
            with suppress(Unavailable):
                self.sync(peer)


class WaitsInAChange(LastWriterWins):
    """The wait begins only during the skew, and the check fails before that ends."""

    def change(self, key, value):
        if key.startswith("skew"):
            with self.lock:
                wait_by_time_of_day()
        super().change(key, value)


def make_app(node):
    return globals()[os.environ["STORE"]](node).start()


@pytest.mark.parametrize("store", [WaitsBetweenSyncs, WaitsInAChange])
def test_proxy_mode_refuses_a_store_that_waits_for_a_time_of_day(cluster_factory, store):
    cluster = cluster_factory(program=program(make_app, {"STORE": store.__name__}), nodes=3)
    with pytest.raises(Unsupported, match="netns=True"):
        cluster.check_replication("clock_skew", KEYS, within_s=5, stories=["skew-many-updates"])
    assert RemarkKind.CHECK_FAILURE not in [remark.kind for remark in cluster.parts.take_remarks()]


def test_namespace_mode_passes_a_store_that_waits_for_a_time_of_day(cluster_factory):
    waiting = program(make_app, {"STORE": WaitsBetweenSyncs.__name__}, netns=True)
    assert cluster_factory(program=waiting, nodes=3).check_replication("clock_skew", KEYS).verdict == "passed"

"""The scenario `clock_skew` does not blame a store for waits that the skew of proxy mode prolongs."""

import pytest

from cutheal import NodeDied, Unsupported
from cutheal.remarks import RemarkKind
from tests.replication.stores.quirks import (
    WaitsBetweenSyncs,
    WaitsInAChange,
    WaitsWhileAPeerCrashes,
    make_app,
)
from tests.replication.subjects import KEYS, program

pytestmark = [pytest.mark.takes_long, pytest.mark.needs_linux]


@pytest.mark.parametrize("store", [WaitsBetweenSyncs, WaitsInAChange])
def test_proxy_mode_refuses_a_store_that_waits_for_a_time_of_day(cluster_factory, store):
    cluster = cluster_factory(program=program(make_app, {"QUIRK": store.__name__}), nodes=3)
    with pytest.raises(Unsupported, match="netns=True"):
        cluster.check_replication("clock_skew", KEYS, within_s=5, stories=["skew-many-updates"])
    assert RemarkKind.CHECK_FAILURE not in [remark.kind for remark in cluster.parts.take_remarks()]


def test_a_prolonged_wait_does_not_hide_a_crash(cluster_factory):
    cluster = cluster_factory(program=program(make_app, {"QUIRK": WaitsWhileAPeerCrashes.__name__}), nodes=3)
    with pytest.raises(NodeDied):
        cluster.check_replication("clock_skew", KEYS, stories=["skew-many-updates"])


def test_namespace_mode_passes_a_store_that_waits_for_a_time_of_day(cluster_factory):
    waiting = program(make_app, {"QUIRK": WaitsBetweenSyncs.__name__}, netns=True)
    assert cluster_factory(program=waiting, nodes=3).check_replication("clock_skew", KEYS).verdict == "passed"

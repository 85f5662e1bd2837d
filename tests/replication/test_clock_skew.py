"""The scenario `clock_skew` does not blame a store for waits that the skew of proxy mode prolongs."""

import pytest

from cutheal import NodeDied, Unsupported
from tests.replication.stores.quirks import WaitsBetweenSyncs, WaitsInAChange, WaitsWhileAPeerCrashes
from tests.replication.subjects import KEYS, on_store

pytestmark = [pytest.mark.takes_long, pytest.mark.needs_linux]


@pytest.mark.parametrize("store", [WaitsBetweenSyncs, WaitsInAChange])
def test_proxy_mode_refuses_a_store_that_waits_for_a_time_of_day(cluster_factory, store):
    cluster = cluster_factory(**on_store(store).kwargs)
    with pytest.raises(Unsupported, match="netns=True"):
        cluster.check_replication("clock_skew", KEYS, within_s=5, stories=["skew-many-updates"])
    assert "failed" not in [row.cells[1] for row in cluster.parts.result_rows]


@on_store(WaitsWhileAPeerCrashes)
def test_a_prolonged_wait_does_not_hide_a_crash(cluster):
    with pytest.raises(NodeDied):
        cluster.check_replication("clock_skew", KEYS, stories=["skew-many-updates"])


@pytest.mark.slow
@on_store(WaitsBetweenSyncs, netns=True)
def test_namespace_mode_passes_a_store_that_waits_for_a_time_of_day(cluster):
    assert cluster.check_replication("clock_skew", KEYS).verdict == "passed"

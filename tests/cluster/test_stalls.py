"""Which stalls can explain a failure without `speed=`."""

import pytest

from cutheal.fixtures.cluster_tests.clusters import ClusterFactory
from cutheal.harness.machine.cpus.stall_canary import Canary, Stall


@pytest.mark.parametrize(
    ("time_scale", "late_real_s", "cpu_s", "is_harmful"),
    [
        pytest.param(0.05, 0.6, 0.0, True, id="frozen machine"),
        pytest.param(0.05, 0.3, 0.0, False, id="busy machine"),
        pytest.param(0.05, 3.0, 1.0, False, id="the test holds the GIL"),
        pytest.param(1.0, 0.6, 0.0, False, id="long timeouts"),
    ],
)
def test_only_a_long_freeze_is_harmful(
    cluster_factory: ClusterFactory, time_scale: float, late_real_s: float, cpu_s: float, is_harmful: bool
) -> None:
    cluster = cluster_factory(nodes=1, time_scale=time_scale)
    stall = Stall(cluster.ready_since + late_real_s, late_real_s, cpu_s)
    with pytest.MonkeyPatch.context() as patch:  # No test can rule out a real stall.
        patch.setattr(Canary, "_stalls_so_far", lambda _: [stall])
        assert bool(cluster.stall_warning(0)) is is_harmful

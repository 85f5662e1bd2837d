"""Every kind of write to ephemeral data converges after a partition into two sides."""

import pytest

from cutheal import Cluster
from tests.integration.oracle import RegistryOracle, oracle_cluster
from tests.integration.profiles import CORRECTED, DOCUMENTED
from tests.integration.registrations import staying_apart
from tests.integration.timing import SETTLE_S

pytestmark = [pytest.mark.takes_long, pytest.mark.requirement("R10", "R20", "R24", "R28")]


def split(nodes: int, cut: str, profile: str):
    marks = oracle_cluster(nodes=nodes, profile=profile)
    return pytest.param(cut, marks=marks, id=f"{nodes} nodes-{cut}-{profile}")


@pytest.mark.requirement("R23", "R25", "R26", "R27")
@pytest.mark.parametrize(
    "cut",
    [
        split(3, "blackhole", DOCUMENTED),
        split(3, "reset", CORRECTED),
        split(4, "hold", CORRECTED),
        split(5, "refuse", DOCUMENTED),
        split(5, "blackhole", CORRECTED),
    ],
)
def test_writes_on_both_sides_survive_the_heal(cluster: Cluster, oracle: RegistryOracle, cut: str) -> None:
    half = len(cluster.nodes) // 2
    left, right = cluster.nodes[:half], cluster.nodes[half:]
    on_the_left = oracle.prepare_side(left, elsewhere=right[-1])
    on_the_right = oracle.prepare_side(right, elsewhere=left[-1])
    rings = {node: side for side in (left, right) for node in side}
    with cluster.partition(left, right, cut=cut), staying_apart(cluster, rings):
        oracle.play(on_the_left + on_the_right)
        cluster.run_for(SETTLE_S)  # Neither side may discard its tombstones without the other.
        oracle.wait_held(on_the_left, by=left)
        oracle.wait_held(on_the_right, by=right)
    oracle.check()

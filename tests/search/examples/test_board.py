"""Checks that the noticeboard converges after random partitions."""

import pytest
from noticeboard import BOARD


@pytest.mark.cluster(program=BOARD, time_scale=0.05)
def test_every_node_has_every_note(cluster):
    with cluster.nemesis(faults=["partition"], for_s=30) as rounds:
        for number in rounds:
            cluster.nodes[number % 3].api.post("/", f"note {number}")
    cluster.wait_converged(within_s=5)

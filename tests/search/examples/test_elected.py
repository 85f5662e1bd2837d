"""Fails if the leader is cut off for long enough that the others elect a new one."""

import pytest
from elected import REPORTS_ITS_ROLE

from cutheal import http_route


@pytest.mark.cluster(program=REPORTS_ITS_ROLE)
def test_store(cluster):
    cluster.wait_leader(within_s=60)
    with cluster.check("set", http_route("/sets/{key}"), within_s=8):
        with cluster.nemesis(faults=["partition"], for_s=5, dwell_s=4):
            pass
        cluster.wait_until(
            lambda: len({node.api.get("/leader").text for node in cluster.nodes}), 1, within_s=60
        )

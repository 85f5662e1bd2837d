"""Checks that the shop loses no acknowledged order on a flaky network."""

import pytest
from redis_orders import REDIS, fail_over, place_order, stored_orders


@pytest.mark.cluster(program=REDIS, time_scale=0.05)
def test_no_order_is_lost(cluster):
    acknowledged = set()
    with cluster.nemesis(faults=["flaky"], for_s=30) as rounds:
        for number in rounds:
            if place_order(cluster, f"order {number}"):
                acknowledged.add(f"order {number}")
            fail_over(cluster)
    assert acknowledged <= stored_orders(cluster)

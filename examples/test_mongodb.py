"""A MongoDB replica set: pymongo follows a failover, and retries the write that was in its way.

Copy this file as it is. It needs `mongod` on PATH and `pip install pymongo`.
"""

import pytest

from cutheal.systems import MongoReplicaSet

pymongo = pytest.importorskip("pymongo", reason="no pymongo (pip install pymongo)")


@pytest.mark.cluster(program=MongoReplicaSet(), speed=5)
def test_orders_survive_a_failover(cluster):
    with pymongo.MongoClient(cluster.url) as client:
        orders = client.shop.orders
        orders.insert_one({"number": 1})
        cluster.fail_over()
        orders.insert_one({"number": 2})
        assert orders.count_documents({}) == 2

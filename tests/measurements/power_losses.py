"""Runs the scenario `power_loss` with its complete set of points, on stores that have to survive it.

    pytest tests/measurements/power_losses.py -k etcd -v
    PARTS=4 pytest tests/measurements/power_losses.py -k etcd -n 4 --dist load

The second command divides the points among workers. A failure is a false alarm, or a bug of the server.
"""

import os

import pytest

from cutheal.systems import MongoReplicaSet
from tests.systems.contract import require
from tests.systems.scenarios.test_replication import STORES

PARTS = int(os.environ.get("PARTS", "1"))

QUICK_ELECTIONS = {"electionTimeoutMillis": 1000, "heartbeatIntervalMillis": 250}
"""With the default of 10 s, a run on MongoDB would wait for almost three hours."""

SYSTEMS = STORES | {"mongodb": MongoReplicaSet(settings=QUICK_ELECTIONS)}


@pytest.mark.timeout(0)
@pytest.mark.parametrize("part", range(PARTS))
@pytest.mark.parametrize("store", ["nodecore", "etcd", "postgres", "mongodb", "mysql", "galera", "patroni"])
def test_a_store_survives_all_points(cluster_factory, store, part):
    options = {"cp": True} if store == "nodecore" else {"program": require(SYSTEMS[store])}
    cluster = cluster_factory(disk=True, **options)
    assert cluster.check_replication("power_loss", part=(part, PARTS)).verdict == "passed"

"""MongoDB rolls back writes that an isolated primary acknowledged with `w=1`.

Needs `mongod` on PATH and `pip install pymongo`. `cutheal explore` finds a schedule under which it fails.
"""

import pytest

from cutheal import Refused
from cutheal.systems import MongoReplicaSet

pymongo = pytest.importorskip("pymongo")


def connect(node):
    return pymongo.MongoClient(node.address, directConnection=True, w=1, timeoutMS=2000)


def add(mongo, key, value):
    mongo.shop[key].insert_one({"value": value})


def read(mongo, key):
    if not mongo.admin.command("hello")["isWritablePrimary"]:
        raise Refused("a secondary may be behind")
    return [document["value"] for document in mongo.shop[key].find()]


@pytest.mark.cluster(program=MongoReplicaSet())
def test_no_acknowledged_write_is_lost(cluster):
    with cluster.check("set", connect=connect, add=add, read=read), cluster.nemesis(for_s=60, dwell_s=20):
        pass

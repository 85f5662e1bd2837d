import re

import pytest

from cutheal import ApiError
from cutheal.systems import Etcd
from tests.systems import applications
from tests.systems.contract import Contract, require


class TestEtcd(Contract):
    system = Etcd()
    speed = 2
    application = applications.EtcdApplication
    setting = ("quota-backend-bytes", 500_000_000)
    rejected = {"election-timeot": 2000}
    is_linearizable = True

    def read_setting(node):
        metrics = node.api.get("/metrics").text
        return int(float(re.search(r"^etcd_server_quota_backend_bytes (.*)", metrics, re.MULTILINE)[1]))


def test_a_write_that_exceeds_the_quota_has_an_unknown_outcome(cluster_factory):
    cluster = cluster_factory(program=require(Etcd(nodes=1, settings={"quota-backend-bytes": 400_000})))
    with pytest.raises(ApiError, match="space exceeded") as caught:
        cluster.nodes[0].api.write_key("large", "x" * 500_000)
    assert not caught.value.is_definite

import re

from cutheal.systems import Etcd
from tests.systems import applications
from tests.systems.contract import Contract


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

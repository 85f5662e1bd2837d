from cutheal.systems import Nats
from tests.systems import applications
from tests.systems.contract import Contract


class TestNats(Contract):
    system = Nats()
    speed = 5
    syncs_each_write = False  # That needs `sync_interval`, which 2.9 lacks.
    survived_faults = ("kill",)  # 2.9.10 can lose messages when a node is cut off.
    application = applications.NatsApplication
    setting = ("max_connections", 500)
    rejected = {"max_conections": 500}

    def read_setting(node):
        return node.api.monitor.document("/varz")["max_connections"]

from cutheal.systems import MongoReplicaSet
from tests.systems import applications
from tests.systems.contract import Contract


class TestMongoReplicaSet(Contract):
    system = MongoReplicaSet()
    speed = 2
    application = applications.MongoApplication
    setting = ("operationProfiling.slowOpThresholdMs", 200)
    rejected = {"storage.jornal": True}
    is_linearizable = True

    def read_setting(node):
        return node.api.command({"profile": -1})["slowms"]

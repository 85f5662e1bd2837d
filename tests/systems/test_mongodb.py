from decimal import Decimal

from cutheal.systems import MongoReplicaSet
from tests.systems import applications
from tests.systems.contract import Contract


class TestMongoReplicaSet(Contract):
    system = MongoReplicaSet()
    speed = 2
    application = applications.MongoApplication
    is_drilled_at_one_address = False  # No setting makes a direct connection leave a secondary.
    setting = ("operationProfiling.slowOpThresholdMs", 200)
    rejected = {"storage.jornal": True}
    is_linearizable = True

    def read_setting(node):
        return node.api.command({"profile": -1})["slowms"]

    def test_each_member_reports_its_position(self, cluster):
        self.assert_positions_advance(cluster)

    def test_the_api_reads_and_sends_object_ids_and_reads_decimals(self, cluster):
        digits, amounts = "0123456789abcdef01234567", ["-12.50", "1E+300", "Infinity"]
        fields = {
            "read": {"$toObjectId": digits},
            "sent": {"$toString": {"$oid": digits}},
            "amounts": [{"$toDecimal": amount} for amount in amounts],
        }
        command = {"aggregate": 1, "pipeline": [{"$documents": [fields]}], "cursor": {}}
        (found,) = self.target(cluster).api.command(command)["cursor"]["firstBatch"]
        assert found == {"read": {"$oid": digits}, "sent": digits, "amounts": list(map(Decimal, amounts))}

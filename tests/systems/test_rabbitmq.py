from cutheal.systems import RabbitMQ
from tests.systems import applications
from tests.systems.contract import Contract


class TestRabbitMQ(Contract):
    system = RabbitMQ()
    speed = 5  # At normal speed, version 3.10 can stay down after a partition; see the reference.
    application = applications.RabbitApplication
    setting = ("cluster_name", "shop")
    rejected = {"chanel_max": 100}

    def read_setting(node):
        return node.api.request("GET", "cluster-name")["name"]

from cutheal.systems import RabbitMQ
from tests.systems import applications
from tests.systems.contract import Contract


class TestRabbitMQ(Contract):
    system = RabbitMQ()
    speed = 1  # Its start computes for 10 s, and has timeouts of 5 s.
    application = applications.RabbitApplication
    setting = ("cluster_name", "shop")
    rejected = {"chanel_max": 100}

    def read_setting(node):
        return node.api.request("GET", "cluster-name")["name"]

from cutheal.systems import RabbitMQ
from tests.systems import applications
from tests.systems.contract import Contract


class TestRabbitMQ(Contract):
    system = RabbitMQ()
    speed = 5
    application = applications.RabbitApplication
    setting = ("cluster_name", "shop")
    rejected = {"chanel_max": 100}

    def read_setting(node):
        return node.api.request("GET", "cluster-name")["name"]

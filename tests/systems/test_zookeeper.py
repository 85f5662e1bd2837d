import re

from cutheal.systems import ZooKeeper
from tests.systems import applications
from tests.systems.contract import Contract


class TestZooKeeper(Contract):
    system = ZooKeeper()
    speed = 5
    application = applications.ZooKeeperApplication
    setting = ("maxSessionTimeout", 50_000)
    rejected = {"tickTime": "soon"}
    is_linearizable = True

    def read_setting(node):
        return re.search(r"maxSessionTimeout=(.*)", node.api.command("conf"))[1]

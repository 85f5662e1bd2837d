from cutheal.systems import MySQL
from tests.systems import applications
from tests.systems.contract import Contract


class TestMariaDb(Contract):
    system = MySQL(settings={"sync_binlog": 1})
    speed = 2
    application = applications.GaleraApplication
    setting = ("max_connections", 200)
    rejected = {"max_conections": 200}

    def read_setting(node):
        return node.api.value("SELECT @@max_connections")

from cutheal.systems import Galera
from tests.systems import applications
from tests.systems.contract import Contract
from tests.systems.sql_contract import MySqlSchema


class TestGalera(MySqlSchema, Contract):
    system = Galera()
    speed = 5
    application = applications.GaleraApplication
    setting = ("max_connections", 200)
    rejected = {"max_conections": 200}
    has_leader = False

    def read_setting(node):
        return node.api.value("SELECT @@max_connections")

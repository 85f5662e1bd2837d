from cutheal.systems import MySQL
from tests.systems import applications
from tests.systems.contract import OperatedContract
from tests.systems.sql_contract import MySqlSchema
from tests.systems.usual_clients import careless_sql


class TestMariaDb(MySqlSchema, OperatedContract):
    system = MySQL(settings={"sync_binlog": 1})
    speed = 2
    application = applications.GaleraApplication
    careless = careless_sql
    setting = ("max_connections", 200)
    rejected = {"max_conections": 200}

    def read_setting(node):
        return node.api.value("SELECT @@max_connections")

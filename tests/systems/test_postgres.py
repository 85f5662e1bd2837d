from cutheal.systems import Postgres
from tests.systems import applications
from tests.systems.contract import OperatedContract
from tests.systems.sql_contract import PostgresSchema
from tests.systems.usual_clients import careless_sql


class TestPostgres(PostgresSchema, OperatedContract):
    system = Postgres()
    speed = 5
    application = applications.PostgresApplication
    careless = careless_sql
    setting = ("work_mem", "5MB")
    rejected = {"work_memory": "5MB"}

    def read_setting(node):
        return node.api.value("SHOW work_mem")

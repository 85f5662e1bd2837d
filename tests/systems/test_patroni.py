from cutheal.systems import Patroni
from tests.systems import applications
from tests.systems.contract import Contract
from tests.systems.sql_contract import PostgresSchema


class TestPatroni(PostgresSchema, Contract):
    system = Patroni()
    speed = 1
    application = applications.PostgresApplication
    setting = ("work_mem", "5MB")
    rejected = {"work_memory": "5MB"}

    def read_setting(node):
        return node.api.value("SHOW work_mem")

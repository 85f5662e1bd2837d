from cutheal.systems import Postgres
from tests.systems import applications
from tests.systems.contract import Contract


class TestPostgres(Contract):
    system = Postgres()
    speed = 5
    application = applications.PostgresApplication
    setting = ("work_mem", "5MB")
    rejected = {"work_memory": "5MB"}

    def read_setting(node):
        return node.api.value("SHOW work_mem")

from cutheal.systems import Postgres
from tests.systems import applications
from tests.systems.contract import OperatedContract, require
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


def test_a_standby_that_starts_before_its_primary_does_not_wait_for_its_next_retry(cluster_factory):
    cluster = cluster_factory(program=require(Postgres(settings={"wal_retrieve_retry_interval": "1h"})))
    primary, standby = cluster["pg1"], cluster["pg2"]
    with primary.kill():
        mark = standby.log.mark()
        standby.restart()
        standby.log.wait_for("waiting for WAL to become available", mark)
    cluster.wait_ready(within_s=30)
    assert primary.api.query("SELECT application_name FROM pg_stat_replication") == [("pg2",)]
    assert standby.api.value("SHOW wal_retrieve_retry_interval") == "1h"

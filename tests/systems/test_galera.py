from cutheal.systems import Galera
from tests.systems import applications
from tests.systems.contract import Contract, within_s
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

    def test_a_wait_for_a_formed_cluster_does_not_rewrite_the_accounts(self, cluster):
        def count_grants():
            return [node.api.query("SHOW GLOBAL STATUS LIKE 'Com_grant'") for node in cluster["db"].nodes]

        before = count_grants()
        cluster.wait_ready(within_s=within_s(cluster))
        assert count_grants() == before

"""MariaDB Galera with three servers: an isolated server refuses queries, and catches up afterwards.

Copy this file as it is. It needs `apt install mariadb-server galera-4 rsync`.
"""

import pytest

from cutheal.systems import Galera, ServerError


@pytest.mark.cluster(program=Galera(), speed=5)
def test_an_isolated_server_refuses_writes_and_catches_up(cluster):
    isolated = cluster["galera3"]
    isolated.api.query("CREATE TABLE items (id int PRIMARY KEY)")
    survivor = cluster.fail_over(isolated, by="partition")
    survivor.api.query("INSERT INTO items VALUES (1)")
    cluster.wait_until(lambda: isolated.api.status()["wsrep_ready"], "OFF", within_s=100)
    with pytest.raises(ServerError):
        isolated.api.query("INSERT INTO items VALUES (2)")
    cluster.heal()
    cluster.wait_until(lambda: isolated.api.query("SELECT id FROM items"), [("1",)], within_s=300)

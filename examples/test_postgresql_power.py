"""PostgreSQL after a power loss: `synchronous_commit=off` loses committed rows, and `on` loses none.

Copy this file as it is. It needs `apt install postgresql`.
"""

import pytest

from cutheal.systems import Postgres


def rows_lost(server, synchronous_commit):
    """Insert rows, cause a power loss, and return how many of the committed rows are gone."""
    server.api.query("CREATE TABLE IF NOT EXISTS items (id serial)")
    before = int(server.api.value("SELECT count(*) FROM items"))
    for _ in range(20):
        server.api.query(f"SET synchronous_commit = {synchronous_commit}; INSERT INTO items DEFAULT VALUES")
    server.lose_power()
    server.restart()
    return before + 20 - int(server.api.value("SELECT count(*) FROM items"))


@pytest.mark.cluster(program=Postgres(nodes=1), disk=True)
def test_only_synchronous_commits_survive_a_power_loss(cluster):
    """An asynchronous commit is flushed soon afterwards, so the test repeats until it loses one."""
    assert rows_lost(cluster["pg1"], "on") == 0
    cluster.wait_until(lambda: rows_lost(cluster["pg1"], "off"), bool, within_s=60)

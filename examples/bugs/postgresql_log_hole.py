"""A failed sync leaves a hole in PostgreSQL's log, at which a standby stops for good.

After the error, the primary recovers from pages that are only in the page cache, and never writes them again.
The test needs PostgreSQL, and is expected to fail.
"""

import pytest

from cutheal.systems import Postgres

psycopg = pytest.importorskip("psycopg")

POSTGRES = Postgres(settings={"restart_after_crash": False})
SEVERAL_PAGES = "SELECT pg_logical_emit_message(true, 'test', repeat('x', 40000))"


@pytest.mark.cluster(program=POSTGRES, disk=True)
def test_a_standby_outlasts_a_failed_sync_of_its_primary(cluster):
    primary, standby = cluster.nodes
    with (
        psycopg.connect(host=primary.host, port=primary.port, user="postgres", autocommit=True) as client,
        primary.disk.fail("fsync"),
        cluster.expect_crash(primary),
        pytest.raises(psycopg.OperationalError),
    ):
        client.execute(SEVERAL_PAGES)
    primary.restart()
    cluster.wait_ready(within_s=30)

    primary.lose_power()
    primary.restart()
    cluster.wait_ready(within_s=30)  # The standby fetches the current segment again, with the hole.

    standby.restart()
    cluster.wait_ready(within_s=30)

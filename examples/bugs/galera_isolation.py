"""MariaDB Galera 10.11 violates snapshot isolation, without any fault. The test is expected to fail."""

import pytest

from cutheal import SQL
from cutheal.systems import Galera


@pytest.mark.cluster(program=Galera())
def test_snapshot_isolation(cluster):
    with cluster.check("snapshot-isolation", SQL):
        cluster.run_for(20)

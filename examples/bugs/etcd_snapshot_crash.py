"""etcd 3.4.3 does not start after a crash while it receives a snapshot. 3.4.9 has the fix.

cutheal downloads both versions. The test is expected to fail for the first.
"""

import pytest

from cutheal.systems import Etcd


@pytest.mark.parametrize("version", ["3.4.3", "3.4.9"])
def test_etcd_recovers_from_any_crash(cluster_factory, version):
    cluster = cluster_factory(program=Etcd(version=version, settings={"snapshot-count": 300}), disk=True)
    cluster.check_replication("crash_points")

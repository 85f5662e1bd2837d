"""Redis after a power loss: `appendfsync everysec` loses acknowledged writes, and `always` loses none.

Copy this file as it is. It needs `apt install redis-server` and `pip install redis`.
"""

import shutil

import pytest

from cutheal import Command, ExternalProgram

redis = pytest.importorskip("redis", reason="no redis (pip install redis)")
pytestmark = pytest.mark.skipif(
    not shutil.which("redis-server"), reason="no redis-server (apt install redis-server)"
)

OPTIONS = "--bind {host} --port {port} --appendonly yes --appendfsync {config[appendfsync]}"
SERVER = ExternalProgram(
    Command(["redis-server", "--save", "", *OPTIONS.split()]),
    connect=lambda node: redis.Redis(node.host, node.port),
    no_answer=(redis.RedisError,),
)


def writes_lost(server):
    keys = [f"key {number}" for number in range(50)]
    for key in keys:
        server.api.set(key, "acknowledged")
    server.lose_power()
    server.restart()
    return len(keys) - server.api.exists(*keys)


def test_appendfsync_everysec_loses_acknowledged_writes(cluster_factory):
    """A power loss right after the periodic sync loses nothing, so the test repeats until one does."""
    cluster = cluster_factory(program=SERVER, config={"appendfsync": "everysec"}, nodes=1, disk=True)
    cluster.wait_until(lambda: writes_lost(cluster["s1"]), bool, within_s=60)


def test_appendfsync_always_loses_nothing(cluster_factory):
    cluster = cluster_factory(program=SERVER, config={"appendfsync": "always"}, nodes=1, disk=True)
    assert [writes_lost(cluster["s1"]) for _ in range(3)] == [0, 0, 0]

"""Redis Cluster works in proxy mode, where its nodes gossip the addresses of two proxied ports each."""

import shutil

import pytest

from cutheal import Command, ExternalProgram

redis = pytest.importorskip("redis", reason="no redis (pip install redis)")
pytestmark = pytest.mark.skipif(
    not shutil.which("redis-server"), reason="no redis-server (apt install redis-server)"
)

SLOTS = 16_384
SLOTS_PER_NODE = SLOTS // 3 + 1
OPTIONS = """
--bind {listen.host} --port {listen.port} --dir {data_dir}
--cluster-enabled yes --cluster-port {listen[bus].port}
--cluster-announce-ip {advertise.host} --cluster-announce-port {advertise.port}
--cluster-announce-bus-port {advertise[bus].port}
--cluster-node-timeout 500 --cluster-require-full-coverage no
"""
START = ["redis-server", "--save", "", *OPTIONS.split()]
SERVER = ExternalProgram(
    Command(START),
    connect=lambda node: redis.Redis(node.host, node.port, decode_responses=True, socket_timeout=2),
    probe=lambda address: redis.Redis(*address).ping(),
)


def form_cluster(nodes):
    """Assign a third of the hash slots to each node, and introduce the nodes to each other."""
    for number, node in enumerate(nodes):
        last = min(SLOTS, (number + 1) * SLOTS_PER_NODE) - 1
        node.api.execute_command("CLUSTER ADDSLOTSRANGE", number * SLOTS_PER_NODE, last)
        for advertised in node.plan.doors.values():
            node.api.execute_command(
                "CLUSTER MEET", advertised[""].host, advertised[""].port, advertised["bus"].port
            )


def accepts_writes(node, number):
    key = next(
        key for key in map(str, range(SLOTS)) if redis.crc.key_slot(key.encode()) // SLOTS_PER_NODE == number
    )
    try:
        return node.api.set(key, "value")
    except redis.ResponseError:  # CLUSTERDOWN
        return False


@pytest.mark.cluster(program=SERVER)
def test_an_isolated_primary_rejects_writes(cluster):
    def writable_nodes():
        return [accepts_writes(node, number) for number, node in enumerate(cluster.nodes)]

    form_cluster(cluster.nodes)
    cluster.wait_until(writable_nodes, [True, True, True], within_s=30)
    with cluster.isolate(cluster.nodes[2]):
        cluster.wait_until(writable_nodes, [True, True, False], within_s=30)
    cluster.wait_until(writable_nodes, [True, True, True], within_s=30)

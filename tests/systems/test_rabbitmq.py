import socket
import sys
from contextlib import closing, suppress
from itertools import permutations
from pathlib import Path

import pytest

from cutheal import ApiError, Unsupported
from cutheal.systems import RabbitMQ, rabbitmq
from tests.systems import applications
from tests.systems.contract import Contract, require, within_s

pytestmark = pytest.mark.slow

DISTRIBUTION_PORT = 25672
TIME_WAIT = "06"


@pytest.mark.takes_long
class TestRabbitMQ(Contract):
    system = RabbitMQ()
    speed = 5
    application = applications.RabbitApplication
    setting = ("cluster_name", "shop")
    rejected = {"chanel_max": 100}

    def read_setting(node):
        return node.api.request("GET", "cluster-name")["name"]

    def test_own_functions_find_the_librarys_channel_in_their_connection(self, cluster):
        with closing(self.system.clients().connect(cluster["db-rabbit1"].plan)) as connection:
            assert isinstance(connection.channel, pytest.importorskip("amqp").Channel)

    @pytest.mark.parametrize(
        ("queue", "arguments", "cause"),
        [
            ("plain", {}, "classic"),
            ("single", {"x-queue-type": "quorum", "x-quorum-initial-group-size": 1}, "size of 1"),
        ],
    )
    def test_a_queue_without_a_replica_cannot_fail_over(self, cluster, queue, arguments, cause):
        api, body = cluster["db-rabbit1"].api, {"durable": True, "arguments": arguments}
        cluster.wait_until(
            lambda: api.request("PUT", f"queues/%2F/{queue}", body), None, within_s=within_s(cluster)
        )
        with pytest.raises(Unsupported, match=cause):
            cluster.fail_over(key=queue)


def test_before_3_11_only_the_feature_flags_of_the_server_itself_are_enabled(cluster_factory):
    """A peer that is still starting knows no other flags, and a node that sends it one crashes."""
    system = require(RabbitMQ(nodes=1))
    is_affected = system.installation().version < (3, 11)
    flags = cluster_factory(program=system).nodes[0].api.request("GET", "feature-flags")
    stable = [flag for flag in flags if flag["stability"] == "stable"]
    expected = [flag for flag in stable if flag["provided_by"] == "rabbit" or not is_affected]
    assert expected
    assert [flag for flag in stable if flag["state"] == "enabled"] == expected


def unsent_bytes_by_connection(node, peer):
    """Read the send queue of each connection that `node` has opened to the distribution port of `peer`."""
    host = int.from_bytes(socket.inet_aton(peer.host), sys.byteorder)
    _, *lines = Path(f"/proc/{node.pid}/net/tcp").read_text().splitlines()
    return {
        local: int(queues.partition(":")[0], 16)
        for _, local, remote, state, queues, *_ in map(str.split, lines)
        if remote == f"{host:08X}:{DISTRIBUTION_PORT:04X}" and state != TIME_WAIT
    }


def test_before_3_12_a_connection_that_has_timed_out_discards_its_unsent_data(cluster_factory):
    """Otherwise it would outlive the partition, and the management plugin would crash on finding two."""
    system = require(RabbitMQ())
    if system.installation().version >= (3, 12):
        pytest.skip("This version of RabbitMQ tolerates two connections to one peer.")
    cluster = cluster_factory(program=system, speed=5)
    # Only outgoing connections are affected, and either node of a pair may have been the one to connect.
    node, peer, connection = next(
        (node, peer, connection)
        for node, peer in permutations(cluster.nodes, 2)
        for connection in unsent_bytes_by_connection(node, peer)
    )

    def unsent_bytes():
        return unsent_bytes_by_connection(node, peer).get(connection, 0)

    with cluster.isolate(peer):
        cluster.wait_until(lambda: unsent_bytes() > 0, True, within_s=30)  # Heartbeats pile up.
        cluster.wait_until(lambda: node.has_logged("net_tick_timeout"), True, within_s=within_s(cluster))
        cluster.wait_until(unsent_bytes, 0, within_s=30)


def test_a_node_that_serves_is_ready_although_its_listeners_are_not_on_record(cluster_factory, monkeypatch):
    """A peer can delete them as a partition heals. Here the node does so itself."""
    system = require(RabbitMQ(nodes=1))
    if system.installation().version >= (3, 11):
        pytest.skip("Later versions of RabbitMQ keep their listeners in another table.")
    forget = "timer:apply_interval(100, mnesia, clear_table, [rabbit_listener]), timer:sleep(infinity)"
    monkeypatch.setitem(rabbitmq.ENVIRONMENT, "ERL_AFLAGS", f"-eval 'spawn(fun() -> {forget} end)'")
    cluster = cluster_factory(program=system)

    def passes_the_health_check():
        with suppress(ApiError):
            return bool(cluster.nodes[0].api.request("GET", "health/checks/protocol-listener/amqp"))
        return False

    cluster.wait_until(passes_the_health_check, False, within_s=within_s(cluster))
    cluster.wait_ready(within_s=within_s(cluster))

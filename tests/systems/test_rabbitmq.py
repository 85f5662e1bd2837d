from contextlib import closing, suppress
from pathlib import Path

import pytest

from cutheal import ApiError
from cutheal.systems import RabbitMQ, rabbitmq
from tests.systems import applications
from tests.systems.contract import Contract, require, within_s

pytestmark = [pytest.mark.slow, pytest.mark.systems]


class TestRabbitMQ(Contract):
    system = RabbitMQ()
    speed = 5
    application = applications.RabbitApplication
    setting = ("cluster_name", "shop")
    rejected = {"chanel_max": 100}

    def read_setting(node):
        return node.api.request("GET", "cluster-name")["name"]


def test_before_3_11_only_the_feature_flags_of_the_server_itself_are_enabled(cluster_factory):
    """A peer that is still starting knows no other flags, and a node that sends it one crashes."""
    system = require(RabbitMQ(nodes=1))
    is_affected = system.installation().version < (3, 11)
    flags = cluster_factory(program=system).nodes[0].api.request("GET", "feature-flags")
    stable = [flag for flag in flags if flag["stability"] == "stable"]
    expected = [flag for flag in stable if flag["provided_by"] == "rabbit" or not is_affected]
    assert expected
    assert [flag for flag in stable if flag["state"] == "enabled"] == expected


def largest_send_queue_bytes(node):
    _, *sockets = Path(f"/proc/{node.pid}/net/tcp").read_text().splitlines()
    return max(int(line.split()[4].partition(":")[0], 16) for line in sockets)


def test_before_3_12_a_connection_that_has_timed_out_discards_its_unsent_data(cluster_factory):
    """Otherwise it would outlive the partition, and the management plugin would crash on finding two."""
    system = require(RabbitMQ())
    if system.installation().version >= (3, 12):
        pytest.skip("This version of RabbitMQ tolerates two connections to one peer.")
    amqp = pytest.importorskip("amqp")
    cluster = cluster_factory(program=system, speed=5)
    first, second, _ = cluster.nodes  # The second node has connected to the first, which leads the queue.

    def has_unsent_data():
        return largest_send_queue_bytes(second) > 10_000

    with closing(rabbitmq.Channel(second.plan)) as client, cluster.isolate(first):
        with suppress(TimeoutError, amqp.exceptions.MessageNacked):
            client.add("large", "x" * 1_000_000)
        cluster.wait_until(has_unsent_data, True, within_s=30)
        cluster.wait_until(lambda: second.has_logged("net_tick_timeout"), True, within_s=within_s(cluster))
        cluster.wait_until(has_unsent_data, False, within_s=10)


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

"""A system says that an outage empties its servers exactly if that is what happens."""

import pytest

from cutheal.systems import Galera, MySQL, Redis
from tests.systems.contract import require, within_s

pytestmark = pytest.mark.slow


def stop_and_start(cluster):
    cluster.nodes[0].terminate()
    cluster.nodes[0].restart()
    cluster.wait_ready(within_s=within_s(cluster))


@pytest.mark.parametrize(
    "settings",
    [
        {},
        {"save": ""},
        {"Save": '""', "appendonly": "no"},
        {"save": "", "appendonly": True},
        {"save": "", "shutdown-on-sigterm": "save"},
        {"shutdown-on-sigterm": "nosave now"},
    ],
    ids=str,
)
def test_redis_predicts_the_loss_of_its_keys(cluster_factory, settings):
    system = require(Redis(1, settings=settings, netns=False))
    cluster = cluster_factory(program=system)
    cluster.leader().api.call("SET", "color", "red")
    stop_and_start(cluster)
    is_kept = cluster.leader().api.call("GET", "color") == "red"
    assert (system.outage_loss is None) is is_kept


def test_mysql_predicts_the_loss_of_its_rows(cluster_factory):
    system = require(MySQL(1, settings={"default-storage-engine": "memory"}, netns=False))
    cluster = cluster_factory(program=system)
    cluster.leader().api.query("CREATE TABLE orders (id int); INSERT INTO orders VALUES (1)")
    stop_and_start(cluster)
    assert cluster.leader().api.query("SELECT * FROM orders") == []
    assert "MEMORY" in system.outage_loss
    assert require(Galera()).outage_loss is None

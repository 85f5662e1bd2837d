"""Crash points and power losses fail a ready-made system with an unsafe setting, and pass the safe one."""

import os

import pytest

from cutheal import NodeDied
from cutheal.harness.cluster.crash_points.run_log import CrashPointRuns
from cutheal.systems import Etcd, Galera, MySQL, Postgres, Redis, RedisCluster
from cutheal.systems.redis_cluster import DAMAGED_CONFIG
from cutheal.systems.redis_server import DAMAGED_TAIL, RedisServer
from tests.systems.contract import require
from tests.systems.fetched import ETCD_WITH_SNAPSHOT_BUG, ETCD_WITH_SNAPSHOT_FIX
from tests.systems.scenarios.test_replication import (
    APPEND_ONLY,
    SEMISYNCHRONOUS,
    STORES,
    SYNCHRONOUS,
    words_of,
)

pytestmark = [pytest.mark.slow, pytest.mark.needs_linux, pytest.mark.timeout(3600)]

DURABLE_STORES = STORES | {"redis": Redis(nodes=3, settings=APPEND_ONLY)}
REDIS_DAMAGE = {"Bad file format": DAMAGED_TAIL, "corrupted cluster config file": DAMAGED_CONFIG}
"""What Redis logs when it does not start, and our explanation. The order of the points decides."""

FREQUENT_SNAPSHOTS = {"snapshot-count": 300}

BUDGETS_REAL_S = dict.fromkeys(["postgres", "patroni", "mysql", "galera", "mongodb"], 120)
"""These start so slowly that a complete set can take hours. `tests/measurements/power_losses.py` has it."""


def check(cluster_factory, system, scenario, **options):
    return cluster_factory(program=require(system), disk=True).check_replication(scenario, **options)


@pytest.mark.parametrize(
    ("system", "scenario", "setting"),
    [
        (Postgres(nodes=3, settings=SYNCHRONOUS | {"fsync": "off"}), "power_loss", '"fsync"'),
        (Etcd(settings={"unsafe-no-fsync": True}), "power_loss", '"unsafe-no-fsync"'),
        (Redis(nodes=3, settings={"appendonly": True}), "power_loss", '"appendfsync"'),
        (MySQL(nodes=3, settings=SEMISYNCHRONOUS), "power_loss", '"sync_binlog"'),
        (Galera(settings={"innodb_flush_log_at_trx_commit": 0}), "crash_points", "flush_log_at_trx_commit"),
    ],
    ids=["postgres", "etcd", "redis", "mysql", "galera"],
)
def test_an_unsafe_setting_fails_and_is_named(cluster_factory, system, scenario, setting):
    with pytest.raises((AssertionError, NodeDied)) as failure:
        check(cluster_factory, system, scenario)
    print(failure.value)
    assert setting in words_of(failure)


@pytest.mark.parametrize("store", DURABLE_STORES)
@pytest.mark.parametrize("scenario", ["crash_points", "power_loss"])
def test_a_store_with_the_advised_settings_passes(cluster_factory, store, scenario):
    system = DURABLE_STORES[store]
    if scenario == "power_loss" and isinstance(system, RedisServer):
        with pytest.raises(NodeDied, match="|".join(REDIS_DAMAGE)) as failure:
            check(cluster_factory, system, scenario)
        words = words_of(failure)
        assert all(explanation in words for logged, explanation in REDIS_DAMAGE.items() if logged in words)
    else:
        result = check(cluster_factory, system, scenario, budget_real_s=BUDGETS_REAL_S.get(store))
        assert result.verdict == "passed"


@pytest.mark.parametrize("version", [None, "7.4"], ids=["installed", "7.4"])
def test_redis_cluster_explains_a_damaged_config_only_if_it_overwrites_that_file(cluster_factory, version):
    system = require(RedisCluster(version=version))
    node = cluster_factory(program=system).nodes[0]
    config = node.data_dir / "nodes.conf"
    with config.open() as before:  # An open file keeps its inode from being used again.
        node.api.call("CLUSTER", "SAVECONFIG")
        is_overwritten = config.stat().st_ino == os.fstat(before.fileno()).st_ino
    assert (DAMAGED_CONFIG in system.clients().replicated.known_losses["power_loss"]) == is_overwritten


def test_etcd_without_the_fix_does_not_start_after_a_crash_in_a_snapshot(cluster_factory):
    system = Etcd(version=ETCD_WITH_SNAPSHOT_BUG, settings=FREQUENT_SNAPSHOTS)
    cluster = cluster_factory(program=require(system), disk=True)
    with pytest.raises(NodeDied, match=r"panic: .* state.commit"):
        cluster.check_replication("crash_points")
    (run,) = cluster.parts.features[CrashPointRuns].runs
    assert run.tried < run.turns.total  # The steps of a snapshot are rare, so they come early.


def test_etcd_with_the_fix_passes(cluster_factory):
    system = Etcd(version=ETCD_WITH_SNAPSHOT_FIX, settings=FREQUENT_SNAPSHOTS)
    assert check(cluster_factory, system, "crash_points").verdict == "passed"


def test_etcd_does_not_start_after_a_torn_first_write_of_its_database(cluster_factory):
    cluster = cluster_factory(program=require(Etcd(nodes=1)), disk=True)
    with cluster.crash_points(power_loss=True) as points:
        cluster["etcd1"].restart(wipe=True)
    torn = (point for point in points if point.state == "torn" and "snap/db" in str(point.losses))
    with pytest.raises(NodeDied):  # noqa: PT012
        for _ in torn:
            cluster.wait_ready(within_s=30)
    assert any("SIGBUS" in line for line in cluster["etcd1"].log.lines())

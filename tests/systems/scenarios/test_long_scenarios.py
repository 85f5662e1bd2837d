"""Long faults and large backlogs fail a ready-made system with an unsafe setting, and pass the safe one."""

import pymongo
import pytest

from cutheal import LONG_SCENARIOS, NodeDied
from cutheal.systems import Etcd, Galera, MongoReplicaSet, MySQL, Postgres
from tests.systems.contract import require
from tests.systems.scenarios.test_replication import STORES, SYNCHRONOUS, findings_of, words_of

pytestmark = [pytest.mark.slow, pytest.mark.timeout(1200)]

SEMISYNCHRONOUS_FOR_10_S = {"rpl_semi_sync_master_enabled": True, "rpl_semi_sync_slave_enabled": True}

LOSE_WRITES_IN_A_FAILOVER = ("redis", "sentinel", "redis_cluster")


@pytest.mark.parametrize(
    ("system", "scenario", "setting"),
    [
        (MySQL(nodes=3, settings=SEMISYNCHRONOUS_FOR_10_S), "long_partition", "rpl_semi_sync_master_timeout"),
        (Galera(settings={"wsrep_provider_options": "pc.ignore_sb=true"}), "long_partition", "pc.ignore_sb"),
        (Postgres(nodes=3, settings=SYNCHRONOUS | {"wal_keep_size": 0}), "far_behind", "wal_keep_size"),
    ],
    ids=["mysql", "galera", "postgres"],
)
def test_an_unsafe_setting_fails_and_is_named(cluster_factory, system, scenario, setting):
    cluster = cluster_factory(program=require(system))
    with pytest.raises((AssertionError, NodeDied)) as failure:  # Galera may abort when it meets both halves.
        cluster.check_replication(scenario)
    print(failure.value)
    assert setting in words_of(failure)


@pytest.fixture
def installed_etcd():
    require(Etcd())


@pytest.mark.needs_linux
@pytest.mark.usefixtures("installed_etcd")
@pytest.mark.cluster(program=Etcd(settings={"snapshot-count": 300}), disk=True)
@pytest.mark.parametrize("scenario", LONG_SCENARIOS)
def test_etcd_survives_harsh_faults(cluster, scenario):
    cluster.check_replication(scenario)


def test_mongodb_loses_writes_that_do_not_wait_for_a_majority(cluster_factory):
    cluster = cluster_factory(program=require(MongoReplicaSet()))
    with pytest.raises(AssertionError):
        cluster.check_replication(
            "long_partition",
            connect=lambda node: pymongo.MongoClient(
                node.address, directConnection=True, w=1, timeoutMS=2000
            ),
            within_s=20,
        )
    assert "lost" in findings_of(cluster)


def test_etcd_catches_up_from_a_snapshot(cluster_factory):
    cluster = cluster_factory(program=require(Etcd(settings={"snapshot-count": 300})))
    assert cluster.check_replication("far_behind").verdict == "passed"
    lines = [line for node in cluster.nodes for line in node.log.lines()]
    assert any("incoming" in line and "snapshot" in line for line in lines)


@pytest.mark.parametrize("store", STORES)
@pytest.mark.parametrize("scenario", ["long_partition", "far_behind"])
def test_a_store_with_the_advised_settings_keeps_its_promises(cluster_factory, store, scenario):
    cluster = cluster_factory(program=require(STORES[store]))
    if scenario == "long_partition" and store in LOSE_WRITES_IN_A_FAILOVER:
        with pytest.raises(AssertionError) as failure:
            cluster.check_replication(scenario)
        assert "No setting" in words_of(failure)
        assert findings_of(cluster) <= {"lost", "resurrected"}
    else:
        assert cluster.check_replication(scenario).verdict == "passed"


@pytest.mark.needs_linux
@pytest.mark.parametrize("store", ["etcd", "postgres", "mongodb", "galera", "patroni"])
def test_a_store_with_the_advised_settings_survives_brief_faults(cluster_factory, store):
    cluster = cluster_factory(program=require(STORES[store]), disk=True)
    result = cluster.check_replication("brief_faults")
    assert result.verdict == "passed"

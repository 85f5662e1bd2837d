"""Long faults and large backlogs fail a ready-made system with an unsafe setting, and pass the safe one."""

import re
from runpy import run_path

import pymongo
import pytest

from cutheal import LONG_SCENARIOS, ConditionNotMet, NodeDied
from cutheal.systems import Etcd, Galera, MongoReplicaSet, MySQL, Postgres
from cutheal.systems.postgres_server import HOLE_IN_LOG
from tests.pages import ROOT
from tests.systems.contract import require
from tests.systems.scenarios.test_replication import STORES, SYNCHRONOUS, findings_of, words_of

pytestmark = [pytest.mark.slow, pytest.mark.timeout(1200)]

SEMISYNCHRONOUS_FOR_10_S = {"rpl_semi_sync_master_enabled": True, "rpl_semi_sync_slave_enabled": True}

LOSE_WRITES_IN_A_FAILOVER = ("redis", "sentinel", "redis_cluster")

STOPS_AT_A_HOLE = r"pg\d logged \d+ times: .* invalid record length"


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
@pytest.mark.parametrize("store", ["etcd", "mongodb", "galera"])
def test_a_store_with_the_advised_settings_survives_brief_faults(cluster_factory, store):
    cluster = cluster_factory(program=require(STORES[store]), disk=True)
    result = cluster.check_replication("brief_faults")
    assert result.verdict == "passed"


@pytest.mark.needs_linux
@pytest.mark.timeout(2400)
@pytest.mark.parametrize("store", ["postgres", "patroni"])
def test_brief_faults_find_only_the_hole_in_the_log_of_postgres(cluster_factory, store):
    """A run can pass, because the hole shows only if a standby fetches it and then restarts."""
    cluster = cluster_factory(program=require(STORES[store]), disk=True)
    try:
        verdict, failure = cluster.check_replication("brief_faults").verdict, ""
    except ConditionNotMet as error:
        verdict, failure = "failed", str(error)
    if verdict != "passed":
        assert re.search(STOPS_AT_A_HOLE, failure)
        assert HOLE_IN_LOG in " ".join(failure.split())


@pytest.mark.needs_linux
def test_a_standby_of_postgres_stops_at_the_hole_that_a_failed_sync_has_left(cluster_factory):
    example = run_path(str(ROOT / "examples" / "bugs" / "postgresql_log_hole.py"))
    cluster = cluster_factory(program=require(example["POSTGRES"]), disk=True)
    with pytest.raises(ConditionNotMet, match=STOPS_AT_A_HOLE):
        example["test_a_standby_outlasts_a_failed_sync_of_its_primary"](cluster)

"""The contract also holds for other versions, which `.ci/run downloads builds` installs."""

from dataclasses import replace
from pathlib import Path

import pytest

from cutheal import ProgramError
from cutheal.systems import Etcd, MySQL, Nats, Postgres, Redis, RedisSentinel
from tests.systems import test_etcd, test_mysql, test_postgres, test_redis
from tests.systems.contract import require, wait_for_writes
from tests.systems.fetched import MYSQL, POSTGRES, REDIS, VALKEY

pytestmark = [pytest.mark.slow, pytest.mark.other_version]

SERVERS = Path("/opt/cutheal-servers")
ETCD = SERVERS / "etcd"
"""conda-forge has no NATS and no recent etcd, so `.ci/run` builds them."""

MUTE_AT_FIRST = """#!/bin/sh
if [ "$(basename "$PWD")" = nats2 ] && mkdir started; then
    sed -i '/^"cluster"/a permissions: {export: {deny: "$NRG.>"}}' nats.conf
fi
exec SERVER "$@"
"""
"""The race cannot be forced, but a server that may not send Raft's messages has the same symptom."""


class SecondVersion:
    @pytest.mark.parametrize("event", ["switchover"])
    def test_a_careful_client_recovers_in_a_drill(self, cluster, event):
        """Only this event needs commands that the rest of the contract does not send."""
        super().test_a_careful_client_recovers_in_a_drill(cluster, event)


class TestNewerRedisSentinel(SecondVersion, test_redis.TestRedisSentinel):
    system = replace(test_redis.TestRedisSentinel.system, version=REDIS[-1])


class TestValkeyCluster(SecondVersion, test_redis.TestRedisCluster):
    system = replace(test_redis.TestRedisCluster.system, version=VALKEY)


# Of the two fetched versions of these systems, one runs in namespaces, and one in proxy mode.


class TestOlderRedisInProxyMode(test_redis.TestRedis):
    system = replace(test_redis.TestRedis.system, version=REDIS[0], netns=False)
    speed = None


class TestNewerRedis(SecondVersion, test_redis.TestRedis):
    system = Redis(settings=test_redis.SAFE, version=REDIS[-1])


class TestOlderPostgres(SecondVersion, test_postgres.TestPostgres):
    system = Postgres(version=POSTGRES[0])


class TestNewerPostgresInProxyMode(test_postgres.TestPostgres):
    system = Postgres(nodes=3, version=POSTGRES[-1], netns=False)
    speed = None
    survives_two_failures = True


class TestOlderMySql(SecondVersion, test_mysql.TestMariaDb):
    system = MySQL(version=MYSQL[0], user="shop", password="a {b}'\\@/", database="shop")


class TestNewerMySqlInProxyMode(test_mysql.TestMariaDb):
    system = MySQL(version=MYSQL[-1], password="a-Secret-4711", netns=False)
    speed = None


class TestNewerEtcd(SecondVersion, test_etcd.TestEtcd):
    system = Etcd(bin_dir=ETCD)


def test_a_nemesis_rolls_an_upgrade_to_another_version(cluster_factory):
    old, new = Etcd(), Etcd(bin_dir=ETCD)
    assert require(old).installation().version < require(new).installation().version
    cluster = cluster_factory(nodes={"db": old}, speed=2)
    with cluster.check("set", within_s=200) as clients:
        wait_for_writes(cluster, clients)
        with cluster.nemesis(upgrade_to={"db": new}, faults=[], for_s=10, dwell_s=1):
            pass
    assert all(str(new.installation().server) in node.program.runs.argv for node in cluster.nodes)


def test_redis_is_replaced_by_valkey_with_the_replica_first(cluster_factory):
    """Redis cannot load the snapshots of Valkey, so the primary has to come last."""
    valkey = require(RedisSentinel(settings=test_redis.SAFE, version=VALKEY))
    cluster = cluster_factory(program=RedisSentinel(settings=test_redis.SAFE), speed=2)
    with cluster.check("set", within_s=200) as clients:
        for node in reversed(cluster.nodes):
            wait_for_writes(cluster, clients)
            node.terminate()
            node.restart(program=valkey)
    assert all("valkey_version" in node.api.info("server") for node in cluster.nodes)


@pytest.mark.cutheal_accept("idle-fault", reason="it examines the servers, and needs no client")
def test_the_sentinels_of_valkey_form_again_after_each_failover(cluster_factory):
    settings = {"down-after-milliseconds": 2000}
    cluster = cluster_factory(program=require(RedisSentinel(settings=settings, version=VALKEY)))
    for successor in ("redis2", "redis1"):
        cluster.fail_over()
        cluster.restore()
        assert cluster.leader().name == successor


def test_an_upgrade_rolls_from_one_named_version_to_another(cluster_factory):
    old, new = (require(Redis(version=version)) for version in REDIS)
    cluster = cluster_factory(program=old)
    cluster.leader().api.call("SET", "color", "red")
    for node in reversed(cluster.nodes):
        node.terminate()
        node.restart(program=new)
    assert cluster.leader().api.call("GET", "color") == "red"
    running = {f"Redis {node.api.info('server')['redis_version']}" for node in cluster.nodes}
    assert running == {new.installation().release}
    ran = {node.versions for node in cluster.describe().nodes}
    assert ran == {(old.installation().release, *running)}


def test_an_upgrade_to_another_major_version_of_postgres_is_refused_at_once(cluster_factory):
    cluster = cluster_factory(program=Postgres())
    with pytest.raises(ProgramError, match="replicate"):
        cluster["pg2"].restart(program=require(Postgres(version=POSTGRES[-1])))
    assert not cluster["pg2"].disturbed


def test_a_nats_server_that_sends_no_raft_messages_is_started_again(cluster_factory, tmp_path):
    server = require(Nats(bin_dir=SERVERS / "nats")).installation().server
    (tmp_path / "nats-server").write_text(MUTE_AT_FIRST.replace("SERVER", str(server)))
    (tmp_path / "nats-server").chmod(0o755)
    cluster = cluster_factory(program=Nats(bin_dir=tmp_path), speed=5)
    assert "cutheal restarts nats2" in cluster["nats2"].log.path.read_text()

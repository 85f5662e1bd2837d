"""None means what a name without a value means to the server, and one error names all refused settings."""

import pytest

from cutheal import ProgramError
from cutheal.systems import (
    Etcd,
    Galera,
    Kafka,
    MongoReplicaSet,
    MySQL,
    Nats,
    Patroni,
    Postgres,
    RabbitMQ,
    Redis,
    RedisCluster,
    RedisSentinel,
    ZooKeeper,
)
from tests.systems.contract import require


@pytest.mark.parametrize(
    ("system", "settings"),
    [
        (Etcd, {"name": "a", "data-dir": "b", "config-file": "/a", "enable-grpc-gateway": 0, "debug": None}),
        (Galera, {"skip-wsrep-on": None, "skip-networking": None, "enable-require_secure_transport": None}),
        (Kafka, {"node.id": 1, "log.dirs": "a", "log.cleanup.policy": ["compact"]}),
        (MongoReplicaSet, {"net.port": 1, "storage.dbPath": "a", "net.tls.mode": "requireTLS"}),
        (MySQL, {"port": 1, "read_only": None, "!includedir /etc/a": None, "skip-networking": None}),
        (Nats, {"port": 1, "jetstream": False, "http_base_path": "/a", "debug": None, "server_tags": [None]}),
        (Patroni, {"tags.a": 1, "log.b": 1, "ttl": None, "work_mem": None, "synchronous_mode": "sometimes"}),
        (Patroni, {"postgresql.parameters.fsync": None, "default_transaction_read_only": True}),
        (Postgres, {"port": 1, "hot_standby": False, "max_wal_senders": 0, "fsync": None, "ssl": None}),
        (RabbitMQ, {"default_user": "a", "management.path_prefix": "/a", "loopback_users": None}),
        (Redis, {"dir": "a", "masterauth": "b", "protected-mode": True, "appendonly": None}),
        (RedisCluster, {"cluster-enabled": True, "min-replicas-to-write": 2, "save": None}),
        (RedisSentinel, {"min-replicas-to-write": 2, "protected-mode": True, "quorum": None}),
        (ZooKeeper, {"dataDir": "a", "clientPort": 1}),
    ],
)
def test_one_line_names_all_refused_settings(system, settings):
    with pytest.raises(ProgramError) as caught:
        system(settings=settings)
    assert [name for name in settings if name.removeprefix("enable-") not in str(caught.value)] == []
    assert "\n" not in str(caught.value)


@pytest.mark.parametrize(
    ("system", "settings", "query", "shown"),
    [
        (Postgres, {"log_statement": None}, "SHOW log_statement", "none"),
        (MySQL, {"binlog-checksum": None, "enable-log-slave-updates": 1}, "SELECT @@binlog_checksum", "NONE"),
    ],
)
def test_none_is_the_word_where_a_setting_has_that_value(cluster_factory, system, settings, query, shown):
    cluster = cluster_factory(program=require(system(1, settings=settings)))
    assert cluster.nodes[0].api.value(query) == shown


@pytest.mark.parametrize(
    ("system", "file", "name"),
    [
        (Kafka, "kafka.properties", "broker.rack"),
        (ZooKeeper, "zoo.cfg", "dataLogDir"),
        (Galera, "my.cnf", "log-bin"),
    ],
)
def test_none_is_written_as_a_name_without_a_value(system, file, name):
    program, *_ = require(system(settings={name: None})).programs("").values()
    assert name in program.runs.files[file].splitlines()


@pytest.mark.slow
def test_mysql_turns_a_bare_option_on_and_cutheal_knows_that(cluster_factory):
    settings = {"rpl_semi_sync_master_enabled": None, "rpl_semi_sync_slave_enabled": None, "log-bin": None}
    settings |= {"rpl_semi_sync_master_timeout": 3_600_000, "skip-local-infile": None}
    cluster = cluster_factory(program=require(MySQL(settings=settings)))
    query = "SELECT @@rpl_semi_sync_master_enabled, @@rpl_semi_sync_slave_enabled, @@local_infile"
    assert [list(node.api.query(query)[0]) for node in cluster.nodes] == [["1", "1", "0"], ["0", "1", "0"]]


@pytest.mark.slow
@pytest.mark.parametrize("system", [MySQL, Galera])
def test_a_bare_option_that_needs_a_value_gets_one_line(cluster_factory, system):
    with pytest.raises(ProgramError, match=r"^.*max_connections.*$"):
        cluster_factory(program=require(system(1, settings={"max_connections": None, "sync_binlog": 1})))


@pytest.mark.slow
def test_an_empty_section_of_yaml_keeps_cutheals_settings_in_it(cluster_factory):
    system = MongoReplicaSet(1, settings={"net": None, "storage": None, "replication": None})
    assert cluster_factory(program=require(system)).leader()


def test_patroni_takes_a_slot_without_options():
    assert Patroni(settings={"slots": {"archive": None}, "synchronous_mode": None})

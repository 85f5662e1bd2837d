"""Settings mean what they mean in the server's own file, and what cannot succeed is refused."""

import pytest

from cutheal import ProgramError, Unsupported
from cutheal.systems import (
    Etcd,
    Galera,
    Kafka,
    MongoReplicaSet,
    Nats,
    Patroni,
    Postgres,
    RabbitMQ,
    RedisCluster,
    RedisSentinel,
)
from cutheal.systems.postgres_settings import missing_standbys
from cutheal.systems.ready_made import free_port
from tests.systems.contract import require

pytestmark = pytest.mark.slow


@pytest.fixture
def start(cluster_factory):
    return lambda system: cluster_factory(program=require(system))


def test_postgres_reads_quotes_and_fails_over_with_strict_settings(start):
    settings = {
        "Search_Path": "'app, public'  # a comment",
        "shop.motto": r"'it''s \101'",
        "default_transaction_isolation": "'serializable'",
        "default_transaction_read_only": "off",
        "synchronous_standby_names": "ANY 1 (*)",
    }
    cluster = start(Postgres(3, settings=settings))
    new = cluster.fail_over(by="partition")
    assert new.api.value("SHOW search_path") == "app, public"
    assert new.api.value("SHOW shop.motto") == "it's A"
    assert not cluster["pg1"].api.is_primary()
    with pytest.raises(Unsupported, match="synchronous_standby_names"):
        cluster.fail_over()


@pytest.mark.cutheal_accept("idle-fault", reason="it examines the servers, and needs no client")
def test_postgres_does_not_fail_over_to_a_replaced_primary_that_is_cut_off(start):
    cluster = start(Postgres())
    new = cluster.fail_over(by="partition")
    with pytest.raises(Unsupported, match="heal"):
        cluster.fail_over()
    assert new.is_running


def test_patroni_reads_off_and_dotted_names(start):
    settings = {
        "synchronous_mode": "off",
        "postgresql.use_slots": "off",
        "postgresql.parameters.work_mem": "'8MB'",
    }
    api = start(Patroni(settings=settings)).leader().api
    assert api.value("SHOW work_mem") == "8MB"
    assert api.query("SELECT * FROM pg_replication_slots") == []


def test_redis_reads_quotes_and_ignores_case(start):
    settings = {"save": '""', "proc-title-template": r'"a b\x41"', "Parallel-Syncs": "'7'"}
    cluster = start(RedisSentinel(1, settings=settings))
    assert cluster["redis1"].api.call("CONFIG", "GET", "save") == "save"
    assert cluster["redis1"].api.call("CONFIG", "GET", "proc-title-template").endswith("\na bA")
    assert "parallel-syncs\n7" in cluster["sentinel1"].api.call("SENTINEL", "MASTERS")


def test_nats_reads_sizes_durations_and_subjects(start):
    settings = {
        "max_payload": "8MB",
        "ping_interval": "2m",
        "debug": "off",
        "server_tags": "[a, b]",
        "jetstream": "enabled",
        "mappings": {"old.subject": "cutheal.new"},
    }
    api = start(Nats(1, settings=settings)).nodes[0].api
    seen = api.monitor.document("/varz")
    assert (seen["max_payload"], seen["ping_interval"], seen["tags"]) == (8 * 2**20, 120 * 10**9, ["a", "b"])
    assert api.request("old.subject", "hello")["stream"] == "cutheal"


def test_a_single_etcd_takes_its_own_file(start, tmp_path):
    port, file = free_port(2379), tmp_path / "etcd.yml"
    urls = f"listen-client-urls: http://0.0.0.0:{port}\nadvertise-client-urls: http://etcd1:{port}"
    file.write_text(f"name: etcd1\ndata-dir: own\nenable-grpc-gateway: true\n{urls}\n")
    assert (start(Etcd(1, settings={"config-file": str(file)})).leader().data_dir / "own").exists()


@pytest.mark.parametrize(("system", "name"), [(Nats, "http_base_path"), (RabbitMQ, "management.path_prefix")])
def test_the_root_is_accepted_as_a_base_path(start, system, name):
    assert start(system(1, settings={name: "/"})).leader()


def test_galera_reads_quotes_and_dashes(start):
    settings = {"innodb-buffer-pool-size": "256M", "wsrep-provider-options": '"evs.suspect_timeout=PT6S"'}
    api = start(Galera(1, settings=settings)).nodes[0].api
    assert api.value("SELECT @@innodb_buffer_pool_size") == str(256 * 2**20)
    options = api.value("SELECT @@wsrep_provider_options").split("; ")
    assert {"evs.suspect_timeout = PT6S", "gcache.size = 16M"} <= set(options)


@pytest.mark.parametrize(
    ("system", "name", "value"),
    [
        (Etcd, "enable-grpc-gateway", "'false'"),
        (Galera, "loose-wsrep-on", "OFF"),
        (Galera, "skip-networking", True),
        (Kafka, "log.cleanup.policy", ["compact"]),
        (MongoReplicaSet, "net.tls.mode", "requireTLS"),
        (Nats, "jetstream", "off"),
        (Nats, "http", 8001),
        (Nats, "http_base_path", "/nats"),
        (Etcd, "config-file", "/etc/etcd.yml"),
        (RabbitMQ, "management.path_prefix", "/rabbit"),
        (Patroni, "tags.nofailover", True),
        (Patroni, "synchronous_mode", "sometimes"),
        (Patroni, "default_transaction_isolation", "serializable"),
        (Postgres, "hot_standby", "off"),
        (Postgres, "max_wal_senders", 1),
        (Postgres, "default_transaction_read_only", "on"),
        (RedisCluster, "min-replicas-to-write", "2"),
        (RedisSentinel, "min-replicas-to-write", 2),
        (RedisSentinel, "masterauth", "secret"),
        (RedisSentinel, "protected-mode", "yes"),
    ],
)
def test_a_setting_with_which_it_cannot_form_is_refused_before_the_start(system, name, value):
    with pytest.raises(ProgramError, match=name):
        system(settings={name: value})


@pytest.mark.parametrize(
    ("system", "settings", "cause"),
    [
        (Etcd, {"log-level": "loud"}, "loud"),
        (Etcd, {"max-request-bytes": 1}, "too large"),
        (Galera, {"default_storage_engine": "steam"}, "steam"),
        (MongoReplicaSet, {"electionTimeoutMillis": "soon"}, "InvalidReplicaSetConfig"),
        (MongoReplicaSet, {"storage.engine": "steam"}, "steam"),
        (Nats, {"authorization": {"token": "secret"}}, "Authorization Violation"),
        (Postgres, {"shared_preload_libraries": "absent"}, "absent"),
        (Postgres, {"session_preload_libraries": "absent"}, "absent"),
        (Postgres, {"synchronous_standby_names": "*"}, "nodes=3"),
        (RedisSentinel, {"user": "default on >secret"}, "NOAUTH"),
    ],
)
def test_a_start_that_a_setting_ruins_ends_with_the_cause(start, system, settings, cause):
    with pytest.raises(ProgramError, match=cause) as caught:
        start(system(1, settings=settings))
    assert "\n" not in str(caught.value)


@pytest.mark.parametrize(
    ("system", "remedy"),
    [
        (Postgres(settings={"synchronous_standby_names": "*"}), "nodes=3"),
        (Patroni(settings={"synchronous_mode": "on", "synchronous_mode_strict": "on"}), "nodes=3"),
        (RedisSentinel(settings={"min-slaves-to-write": 1}), "nodes=3"),
        (RedisSentinel(settings={"quorum": 4}), "most 3"),
        (RedisSentinel(settings={"replica-priority": 0}), "replica-priority"),
        (RedisCluster(settings={"min-replicas-to-write": 1}), "nodes=9"),
    ],
)
def test_a_system_that_cannot_fail_over_forms_and_refuses_only_that(start, system, remedy):
    cluster = start(system)
    with pytest.raises(Unsupported, match=remedy):
        cluster.fail_over()
    assert all(node.is_running for node in cluster.nodes)


@pytest.mark.parametrize(
    ("names", "level", "can_commit"),
    [
        ("FIRST 2 (*)", "on", True),
        ("3 (*)", "on", False),
        ("3 (*)", "local", True),
        ('other, "DB-pg2"', "remote_apply", True),
        ('any 2 (other, "db-pg2")', "on", False),
    ],
)
def test_synchronous_standbys_are_counted_by_name(names, level, can_commit):
    parameters = {"synchronous_standby_names": names, "synchronous_commit": level}
    assert (missing_standbys(parameters, ["db-pg2", "db-pg3"]) is None) == can_commit

"""A ready-made store needs no argument in a replication check, and its failures are those of its design."""

import re
from ast import literal_eval
from contextlib import closing
from dataclasses import dataclass, replace
from functools import partial

import pytest

from cutheal import (
    REDIS,
    SCENARIOS,
    NotInstalled,
    ProgramError,
    Refused,
    ReplicatedStore,
    Unsupported,
    read_history,
)
from cutheal.harness.checkers.model_registry import check_history
from cutheal.outcomes.verdicts import Case
from cutheal.systems import (
    Etcd,
    Galera,
    MongoReplicaSet,
    MySQL,
    Nats,
    Nodecore,
    Patroni,
    Postgres,
    Redis,
    RedisCluster,
    RedisSentinel,
)
from cutheal.systems.redis_server import LOSS_IN_FAILOVER, LOSS_IN_RESTART
from tests.observations import take_observed
from tests.systems.contract import require

pytestmark = pytest.mark.timeout(900)

APPEND_ONLY = {"appendonly": True, "appendfsync": "always"}
SYNCHRONOUS = {"synchronous_standby_names": "ANY 1 (*)"}
SEMISYNCHRONOUS = {
    "rpl_semi_sync_master_timeout": 4_294_967_295,
    "rpl_semi_sync_master_enabled": True,
    "rpl_semi_sync_slave_enabled": True,
}
CRASH_SAFE_LOGS = {"sync_binlog": 1, "relay_log_recovery": True}

QUICK_SENTINEL = RedisSentinel(nodes=3, settings=APPEND_ONLY | {"down-after-milliseconds": 1000})
PATIENT_SENTINEL = RedisSentinel(nodes=3, settings={"down-after-milliseconds": 30_000})
"""No ordinary fault causes a failover, even on a busy machine."""

STORES = {
    "etcd": Etcd(),
    "redis": Redis(nodes=3),
    "sentinel": replace(PATIENT_SENTINEL, settings=PATIENT_SENTINEL.settings | APPEND_ONLY),
    "redis_cluster": RedisCluster(settings=APPEND_ONLY),
    "postgres": Postgres(nodes=3, settings=SYNCHRONOUS),
    "patroni": Patroni(nodes=3, settings={"synchronous_mode": True, "synchronous_mode_strict": True}),
    "mysql": MySQL(nodes=3, settings=SEMISYNCHRONOUS | CRASH_SAFE_LOGS),
    "galera": Galera(),
    "mongodb": MongoReplicaSet(),
}
"""Each has the settings that its failures name."""

BRIEFLY = {"for_s": 0.5, "stories": ["create", "update", "delete"]}


def findings_of(cluster):
    return {
        finding.kind for finding in check_history("eventual", read_history(cluster.histories[-1])).findings
    }


def words_of(failure):
    return " ".join(" ".join([str(failure.value), *getattr(failure.value, "__notes__", ())]).split())


def promotions_in(result):
    return [note for note in result.notes if "promoted" in note]


# ---- what a system states ----


@pytest.mark.parametrize("system", [Redis(), RedisSentinel()], ids=lambda system: system.name)
def test_a_primary_with_one_replica_is_too_few_nodes(cluster_factory, system):
    with pytest.raises(Unsupported, match="nodes=3"):
        cluster_factory(program=require(system)).check_replication("partition")


def test_a_system_without_keys_names_the_check_that_it_has(cluster_factory):
    with pytest.raises(Unsupported, match=r'^[^\n]*check\("set"\)[^\n]*$'):
        cluster_factory(program=require(Nats(nodes=1))).check_replication("partition")


def test_one_of_several_systems_is_selected_by_its_key(cluster_factory):
    cluster = cluster_factory(nodes={"cache": require(Redis(nodes=3)), "bus": require(Nats(nodes=1))})
    with pytest.raises(Unsupported, match=r"nodes=\['cache'\]"):
        cluster.check_replication("no_fault")
    assert cluster.check_replication("no_fault", nodes=["cache"], **BRIEFLY).verdict == "passed"


@pytest.mark.slow
def test_nodecore_as_a_system_keeps_the_store_of_its_program(cluster_factory):
    assert cluster_factory(program=Nodecore()).check_replication("no_fault", **BRIEFLY).verdict == "passed"


def test_a_scenario_that_a_system_rules_out_is_not_applicable(cluster_factory):
    cluster = cluster_factory(program=require(Etcd()))
    result = cluster.check_replication("empty_node_in_partition")
    assert (result.verdict, len(result.notes), result.keys) == ("not applicable", 1, 0)


def test_a_failover_that_the_settings_rule_out_is_not_applicable(cluster_factory):
    cluster = cluster_factory(program=require(RedisSentinel(nodes=3, settings={"replica-priority": 0})))
    result = cluster.check_replication("failover")
    assert result.verdict == "not applicable"
    assert "replica-priority" in result.notes[0]


@pytest.mark.parametrize(
    "arguments",
    [
        {"functions": {"write": print, "read": print}},
        {"functions": REDIS["eventual"], "known_losses": {"kill": ""}},
    ],
    ids=["missing_function", "unknown_event"],
)
def test_a_wrong_description_is_refused(arguments):
    with pytest.raises(ProgramError):
        ReplicatedStore(**arguments)


@pytest.mark.parametrize(
    ("system", "setting", "changed"),
    [
        (Postgres(nodes=3), "wal_keep_size", {"wal_keep_size": 0}),
        (Etcd(), "snapshot-count", {"snapshot-count": 300}),
        (Redis(nodes=3), "restart()", APPEND_ONLY),
    ],
    ids=["postgres", "etcd", "redis"],
)
def test_a_system_says_what_it_leaves_out_until_a_setting_changes_that(system, setting, changed):
    [text] = require(system).clients().replicated.left_out
    assert setting in text
    assert not replace(system, settings=changed).clients().replicated.left_out


def test_etcd_leaves_out_snapshots_only_while_its_version_or_a_setting_keeps_the_entries(monkeypatch):
    installed = require(Etcd()).installation()
    monkeypatch.setattr(Etcd, "installation", lambda _: replace(installed, version=(3, 6, 0)))
    assert not Etcd().clients().replicated.left_out
    [text] = Etcd(settings={"snapshot-catchup-entries": 20_000}).clients().replicated.left_out
    assert "snapshot-catchup-entries" in text
    assert "snapshot-count" not in text


def test_postgres_that_commits_asynchronously_is_told_the_setting_and_not_to_drop_its_promise(
    cluster_factory,
):
    settings = {"synchronous_commit": "off", "wal_writer_delay": "10s"}
    cluster = cluster_factory(program=require(Postgres(nodes=1, settings=settings)))

    def commit_and_kill():
        with cluster.check("set", within_s=4) as clients:
            cluster.wait_until(lambda: clients.acknowledged > 5, True, within_s=60)
            clients.stop()
            cluster.nodes[0].restart()

    with pytest.raises(AssertionError, match='"synchronous_commit": "on"'):
        commit_and_kill()


def test_what_a_system_leaves_out_is_a_fact_and_no_note(cluster_factory):
    cluster = cluster_factory(program=require(Etcd()))
    assert cluster.check_replication("no_fault", **BRIEFLY).notes == []
    assert any("snapshot-count" in text for text in take_observed(cluster, Case.DETAIL))


@pytest.mark.parametrize(
    ("system", "event", "advised"),
    [
        (MySQL(nodes=3), "failover", STORES["mysql"].settings),
        (MySQL(nodes=3, settings={"sync_binlog": 1}), "power_loss", CRASH_SAFE_LOGS),
        (Patroni(nodes=3), "failover", STORES["patroni"].settings),
        (Postgres(nodes=3), "failover", SYNCHRONOUS),
        (RedisSentinel(nodes=3), "restart", APPEND_ONLY),
        (Redis(nodes=3, settings={"appendonly": True}), "restart", {"appendfsync": "always"}),
        (Redis(nodes=3), "power_loss", APPEND_ONLY),
        (
            Redis(nodes=3, settings={**APPEND_ONLY, "no-appendfsync-on-rewrite": "yes"}),
            "power_loss",
            {"no-appendfsync-on-rewrite": False, "aof-load-corrupt-tail-max-size": "1mb"},
        ),
    ],
    ids=[
        "mysql",
        "mysql_logs",
        "patroni",
        "postgres",
        "sentinel",
        "redis",
        "redis_snapshots",
        "redis_rewrite",
    ],
)
def test_the_advised_settings_are_exactly_those_that_the_scenarios_are_run_with(system, event, advised):
    text = require(system).clients().replicated.known_losses[event]
    pairs = re.findall(r'"([\w-]+)": ("[^"]*"|\w+)', text)
    assert {name: literal_eval(value) for name, value in pairs} == advised


def test_mysql_with_the_advised_settings_states_no_loss_in_a_crash():
    assert require(STORES["mysql"]).clients().replicated.known_losses.keys() == {"failover"}


@pytest.mark.slow
def test_the_promises_are_those_of_the_system_unless_the_test_has_its_own(cluster_factory):
    cluster = cluster_factory(program=require(Redis(nodes=3)))

    def promises(*store, **arguments):
        assert cluster.check_replication("no_fault", *store, **BRIEFLY, **arguments).verdict == "passed"
        stated = read_history(cluster.histories[-1]).promises
        return stated.conflicts, stated.durable

    assert promises() == ("latest", False)
    assert promises(conflicts="any") == ("any", False)
    assert promises(REDIS) == ("any", False)  # The system cannot vouch for the order of other functions.
    with pytest.raises(ValueError, match="durable=False"):
        promises(durable=True, within_s=3)


@dataclass(frozen=True)
class RedisWithTwoStores(Redis):
    def clients(self):
        return replace(super().clients(), store=REDIS)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("system", "store", "expected"),
    [
        (Etcd(), None, ("latest", True)),
        (Redis(nodes=3), None, ("latest", False)),
        (Redis(nodes=3), REDIS, ("any", False)),
        (RedisWithTwoStores(nodes=3), None, ("any", False)),
    ],
    ids=["etcd", "redis", "store_of_the_test", "store_of_the_clients"],
)
def test_the_model_eventual_takes_the_declared_durability_with_any_store(
    cluster_factory, system, store, expected
):
    cluster = cluster_factory(program=require(system))
    with cluster.check("eventual", store) as clients:
        cluster.wait_until(lambda: clients.acknowledged, lambda count: count > 20, within_s=60)
    promises = clients.history().promises
    assert (promises.conflicts, promises.durable) == expected
    assert len(promises.replicas) == 3


@pytest.mark.slow
def test_what_setup_leaves_uncommitted_on_postgres_is_kept(cluster_factory):
    def execute(statement, connection, *values):
        with connection.transaction():
            cursor = connection.execute(statement, values)
            return next(iter(cursor.fetchone() or ()), None) if cursor.description else None

    result = cluster_factory(program=require(Postgres(nodes=3))).check_replication(
        "no_fault",
        setup=lambda connection, _keys: connection.execute("CREATE TABLE t (k text PRIMARY KEY, v text)"),
        write=partial(execute, "INSERT INTO t VALUES (%s, %s) ON CONFLICT (k) DO UPDATE SET v = excluded.v"),
        delete=partial(execute, "DELETE FROM t WHERE k = %s"),
        read=partial(execute, "SELECT v FROM t WHERE k = %s"),
        nodes=["pg1"],
        **BRIEFLY,
    )
    assert result.verdict == "passed"


# ---- which nodes are hit, and which are read ----


@pytest.mark.slow
@pytest.mark.parametrize("store", [None, REDIS], ids=["its_own_store", "the_store_of_the_test"])
def test_faults_hit_the_servers_and_not_the_sentinels(cluster_factory, store):
    cluster = cluster_factory(program=require(STORES["sentinel"]))
    pids = {node.name: node.pid for node in cluster.nodes}
    result = cluster.check_replication("crash_in_partition", store, **BRIEFLY)
    assert result.verdict == "passed"
    assert [node.name for node in cluster.nodes if node.pid != pids[node.name]] == [
        "redis1",
        "redis2",
        "redis3",
    ]
    with pytest.raises(ValueError, match="sentinel1"):
        cluster.check_replication("no_fault", store, nodes=["sentinel1"])


@dataclass(frozen=True)
class SentinelWithoutStore(RedisSentinel):
    def clients(self):
        return replace(super().clients(), replicated=None)


@pytest.mark.slow
@pytest.mark.cutheal_accept("unchecked-data")
def test_a_check_that_has_hit_only_the_helpers_of_a_system_has_tested_nothing(cluster_factory):
    cluster = cluster_factory(program=require(SentinelWithoutStore(nodes=3)))
    result = cluster.check_replication("node_down", REDIS, **BRIEFLY)
    assert result.verdict == "not tested"
    assert any("redis1" in note and "nodes=" in note for note in result.notes)


@dataclass(frozen=True)
class RedisWithUnreadReplica(Redis):
    """Its client for the third node connects to the second."""

    def clients(self):
        clients, plans = super().clients(), {}

        def connect(plan):
            plans[plan.name] = plan
            return clients.connect(plans["redis2"] if plan.name == "redis3" else plan)

        return replace(clients, replicated=replace(clients.replicated, connect=connect))


@pytest.mark.slow
@pytest.mark.cutheal_accept("unchecked-data")
def test_a_stated_store_that_reads_from_another_node_is_a_gap(cluster_factory):
    cluster = cluster_factory(program=require(RedisWithUnreadReplica(nodes=3)))
    notes = cluster.check_replication("no_fault", **BRIEFLY).notes
    assert any("redis3" in note and "redis2" in note and "connect=" in note for note in notes)


@pytest.mark.slow
@pytest.mark.cutheal_accept("unchecked-data")
def test_connections_of_libpq_that_all_lead_to_the_primary_test_nothing(cluster_factory):
    system = require(STORES["postgres"])
    cluster = cluster_factory(program=system)
    primary, connect = cluster.leader().plan, system.clients().replicated.connect
    result = cluster.check_replication("no_fault", connect=lambda _node: connect(primary), **BRIEFLY)
    assert result.verdict == "not tested"


@dataclass(frozen=True)
class RedisWithoutLibrary(Redis):
    def clients(self):
        raise NotInstalled("pip install redis")


@pytest.mark.slow
def test_the_library_of_a_system_is_not_needed_for_functions_of_the_test(cluster_factory):
    cluster = cluster_factory(program=require(RedisWithoutLibrary(nodes=3, settings=APPEND_ONLY)))
    result = cluster.check_replication(
        "no_fault",
        connect=cluster["redis1"].program.connect,
        nodes=["redis1"],
        write=lambda api, key, value: api.call("SET", key, value),
        delete=lambda api, key: api.call("DEL", key),
        read=lambda api, key: api.call("GET", key) or None,
        **BRIEFLY,
    )
    assert result.verdict == "passed"


@pytest.mark.slow
@pytest.mark.parametrize("system", STORES.values(), ids=STORES)
def test_a_read_returns_the_copy_of_its_own_node(cluster_factory, system):
    cluster = cluster_factory(program=require(system))
    clients = system.clients()
    connect, functions = clients.replicated.connect or clients.connect, clients.replicated.functions
    leader, replica = leader_and_replica(cluster, system, "color")

    def call(name, node, *arguments):
        with closing(connect(node.plan)) as connection:
            try:
                return functions[name](connection, *arguments)
            except Refused as refusal:  # A wait shows it as the last result.
                return refusal

    def wait_for(node, expected):
        values = (expected, expected.encode())
        cluster.wait_until(lambda: call("read", node, "color"), values.__contains__, within_s=60)

    if "setup" in functions:
        call("setup", leader, [])
    call("write", leader, "color", "red")
    wait_for(replica, "red")
    with cluster.isolate(replica):
        cluster.wait_until(lambda: call("write", leader, "color", "blue"), is_done, within_s=60)
        wait_for(leader, "blue")
        assert call("read", replica, "color") in ("red", b"red")


def is_done(result):
    return not isinstance(result, Refused)


def leader_and_replica(cluster, system, key):
    if isinstance(system, Galera):
        return cluster.nodes[0], cluster.nodes[-1]
    leader = cluster.leader(key=key if isinstance(system, RedisCluster) else None)
    others = [node for node in cluster.nodes if node is not leader]
    *_, replica = (node for node in system.log_positions(leader, others, key) or others if node is not leader)
    return leader, replica


# ---- failovers ----


@pytest.fixture
def installed_postgres():
    require(Postgres())


@pytest.mark.slow
@pytest.mark.usefixtures("installed_postgres")
@pytest.mark.cluster(program=Postgres(nodes=3, settings={"synchronous_standby_names": "ANY 1 (*)"}))
def test_a_failover_loses_no_commit(cluster):
    cluster.check_replication("failover")


def test_etcd_survives_failovers(cluster_factory):
    result = cluster_factory(program=require(Etcd())).check_replication("failover")
    assert (result.verdict, result.notes) == ("passed", [])


@pytest.mark.slow
@pytest.mark.parametrize(
    ("system", "remedy"),
    [
        (QUICK_SENTINEL, "No setting"),
        pytest.param(
            RedisCluster(settings={"cluster-node-timeout": 3000}), "No setting", marks=pytest.mark.slow
        ),
        pytest.param(Redis(nodes=3), "No setting", marks=pytest.mark.slow),
        pytest.param(Postgres(nodes=3), "synchronous_standby_names", marks=pytest.mark.slow),
        pytest.param(Patroni(nodes=3), "synchronous_mode", marks=pytest.mark.slow),
        pytest.param(MySQL(nodes=3), "rpl_semi_sync", marks=pytest.mark.slow),
    ],
    ids=lambda value: getattr(value, "name", "remedy"),
)
def test_asynchronous_replication_loses_a_write_in_a_failover(cluster_factory, system, remedy):
    cluster = cluster_factory(program=require(system))
    with pytest.raises(AssertionError) as failure:
        cluster.check_replication("failover", within_s=40 if isinstance(system, Patroni) else 15)
    assert findings_of(cluster) == {"lost"}
    assert remedy in words_of(failure)
    assert "appendonly" not in words_of(failure)  # No node has restarted,
    assert "disk" not in words_of(failure)  # and none has been wiped.


@pytest.mark.slow
def test_a_partition_that_outlasts_the_timer_of_redis_cluster_causes_a_failover(cluster_factory):
    cluster = cluster_factory(program=require(RedisCluster(settings={"cluster-node-timeout": 3000})))
    with pytest.raises(AssertionError):
        cluster.check_replication("partition", REDIS, for_s=10, within_s=5)
    assert "lost" in findings_of(cluster)


# ---- nodes without a disk ----


@pytest.mark.slow
def test_sentinel_loses_all_data_if_a_primary_without_a_log_returns_quickly(cluster_factory):
    cluster = cluster_factory(program=require(PATIENT_SENTINEL))
    assert cluster.check_replication("partition", **BRIEFLY).verdict == "passed"
    with pytest.raises(AssertionError) as failure:
        cluster.check_replication("node_down", within_s=5, **BRIEFLY)
    assert "lost" in findings_of(cluster)
    assert LOSS_IN_RESTART in words_of(failure)
    assert LOSS_IN_FAILOVER not in words_of(failure)


@pytest.mark.slow
def test_the_result_says_that_cutheal_has_promoted_a_replica(cluster_factory):
    cluster = cluster_factory(program=require(Redis(nodes=3)))
    assert promotions_in(cluster.check_replication("partition", **BRIEFLY)) == []
    result = cluster.check_replication("node_down", **BRIEFLY)
    assert (result.verdict, len(promotions_in(result))) == ("passed", 1)
    assert cluster.leader().name != "redis1"


# ---- every scenario ----

WIPES = [scenario for scenario in SCENARIOS if scenario.startswith("empty_node")]
MEMBER_CHANGES = ["replace_node", "grow_and_shrink", "removed_node_returns"]

LOSES_WRITES = {"redis": ["failover"], "sentinel": ["failover", *WIPES], "redis_cluster": ["failover"]}
RULED_OUT = {
    "etcd": WIPES[1:],
    "galera": WIPES[2:],
    "sentinel": MEMBER_CHANGES,
    "redis_cluster": [*WIPES[2:], *MEMBER_CHANGES],
}


@pytest.mark.slow
@pytest.mark.parametrize("store", STORES)
@pytest.mark.parametrize("scenario", SCENARIOS)
def test_a_store_keeps_its_promises_in_every_scenario(cluster_factory, store, scenario):
    cluster = cluster_factory(program=require(STORES[store]))
    if scenario in LOSES_WRITES.get(store, ()):
        with pytest.raises(AssertionError) as failure:
            cluster.check_replication(scenario)
        assert findings_of(cluster) <= {"lost", "resurrected"}
        assert "No setting" in words_of(failure)
    else:
        expected = "not applicable" if scenario in RULED_OUT.get(store, ()) else "passed"
        result = cluster.check_replication(scenario)
        assert result.verdict == expected
        if scenario == "failover" and store == "galera":
            assert any("majority" in note and "primary component" in note for note in result.notes)

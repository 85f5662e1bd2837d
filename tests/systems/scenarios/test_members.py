"""A ready-made system changes its members by the vendor's procedure, and the server's own list agrees."""

from dataclasses import replace

import pytest

from cutheal import Unsupported, read_history
from cutheal.harness.cluster.checks import check_plan
from cutheal.systems import (
    Etcd,
    Galera,
    MongoReplicaSet,
    MySQL,
    Nodecore,
    Patroni,
    Postgres,
    Redis,
    RedisCluster,
    RedisSentinel,
)
from cutheal.systems.postgres_settings import with_changed_standbys
from tests.systems.contract import require, wait_for_writes, within_s
from tests.systems.scenarios.test_replication import APPEND_ONLY, SEMISYNCHRONOUS, STORES, SYNCHRONOUS

pytestmark = [
    pytest.mark.timeout(900),
    pytest.mark.cutheal_accept("idle-fault", reason="it examines the servers, and needs no client"),
]

OPERATED = {
    "postgres": STORES["postgres"],
    "redis": Redis(nodes=3, settings=APPEND_ONLY),
    "mysql": STORES["mysql"],
}
BEHIND_PROXIES = {f"{name}_proxies": replace(system, netns=False) for name, system in OPERATED.items()}
CHANGING = {name: STORES[name] for name in ("etcd", "mongodb", "patroni", "galera")} | OPERATED
CHANGING |= BEHIND_PROXIES | {"nodecore": Nodecore()}


def servers_of(cluster, system):
    return [node for node in cluster.nodes if system.serves_clients(node.name)]


def leader_of(cluster, system):
    return cluster.nodes[0] if isinstance(system, Galera) else cluster.wait_leader(within_s=within_s(cluster))


def listed_by(leader, system, nodes):
    """Return the members as the leader lists them, by name. One that is no node keeps its address."""
    api, names = leader.api, {key: node.name for node in nodes for key in (node.address, node.host)}
    match system:
        case Etcd():
            members = api.rpc("cluster/member/list")["members"]
            listed = [member.get("name") for member in members if not member.get("isLearner")]
        case MongoReplicaSet():
            listed = [member["host"] for member in api.command({"replSetGetConfig": 1})["config"]["members"]]
        case Patroni():
            listed = [member["name"] for member in api.rest.document("/cluster")["members"]]
            listed += [slot for (slot,) in api.query("SELECT slot_name FROM pg_replication_slots")]
        case Galera():
            listed = [name for (name,) in api.query("SELECT node_name FROM mysql.wsrep_cluster_members")]
        case Postgres():
            standbys = api.query("SELECT application_name FROM pg_stat_replication")
            listed = [leader.name, *(name for (name,) in standbys)]
        case Redis():
            replicas = [text for name, text in api.info("replication").items() if text.startswith("ip=")]
            listed = [leader.name, *(text.split(",")[0].removeprefix("ip=") for text in replicas)]
        case MySQL():
            names = {node.api.value("SELECT @@server_id"): node.name for node in nodes}
            listed = [leader.name, *(row[0] for row in api.query("SHOW REPLICA HOSTS"))]
        case _:
            listed = leader.raft.members
    return {names.get(member, member) for member in listed}


def confirm(cluster, system, *numbers):
    servers = servers_of(cluster, system)
    assert sorted(int(node.name[-1]) for node in servers) == sorted(numbers)
    # A primary notices that a replica has gone only when it next sends something.
    cluster.wait_until(
        lambda: listed_by(leader_of(cluster, system), system, servers),
        {node.name for node in servers}.__eq__,
        within_s=within_s(cluster),
    )


def numbers_of(*nodes):
    return [int(node.name[-1]) for node in nodes]


def restart_all(cluster):
    for node in cluster.nodes:
        node.kill()
    for node in cluster.nodes:
        node.restart()
    cluster.wait_ready(within_s=within_s(cluster))


@pytest.fixture
def installed_etcd():
    require(Etcd())


@pytest.mark.slow
@pytest.mark.usefixtures("installed_etcd")
@pytest.mark.cluster(program=Etcd(nodes=3))
@pytest.mark.parametrize("scenario", ["replace_node", "grow_and_shrink", "removed_node_returns"])
def test_a_maintenance_loses_nothing(cluster, scenario):
    cluster.check_replication(scenario)


def test_etcd_grows_from_one_member_and_loses_that(cluster_factory):
    system = require(Etcd(nodes=1))
    cluster = cluster_factory(program=system, speed=2)
    cluster["etcd1"].api.write_key("color", "red")
    new = cluster.add_node()
    confirm(cluster, system, 1, 2)
    cluster.remove_node("etcd1")
    confirm(cluster, system, 2)
    assert new.api.read_key("color") == "red"
    new.restart(wipe=True)
    assert new.api.read_key("color") is None


def test_a_check_compares_a_node_that_is_added_after_the_first_one_has_left(cluster_factory):
    cluster = cluster_factory(program=require(Etcd(nodes=1)), speed=2)
    with cluster.check("eventual", within_s=within_s(cluster)) as clients:
        wait_for_writes(cluster, clients)
        cluster.add_node()
        cluster.remove_node("etcd1")
        cluster.add_node()
    assert read_history(cluster.histories[-1]).promises.replicas == ("etcd2", "etcd3")


@pytest.mark.slow
@pytest.mark.parametrize("system", CHANGING.values(), ids=CHANGING)
def test_all_members_are_replaced_and_no_write_is_lost(cluster_factory, monkeypatch, system):
    monkeypatch.setattr(check_plan, "THINK_REAL_S", 0.2)  # At full speed, the clients would use both CPUs.
    cluster = cluster_factory(program=require(system))
    with cluster.check("set", within_s=within_s(cluster)) as clients:
        wait_for_writes(cluster, clients)
        leader = leader_of(cluster, system)
        follower, last = (node for node in servers_of(cluster, system) if node is not leader)
        cluster.add_node()
        confirm(cluster, system, 1, 2, 3, 4)
        cluster.remove_node(follower)
        confirm(cluster, system, *numbers_of(leader, last), 4)
        cluster.add_node()
        wait_for_writes(cluster, clients)
        cluster.remove_node(leader)
        confirm(cluster, system, *numbers_of(last), 4, 5)
        wait_for_writes(cluster, clients)
        cluster.add_node()
        last.kill()
        cluster.remove_node(last)
        confirm(cluster, system, 4, 5, 6)
        wait_for_writes(cluster, clients)

        restart_all(cluster)
        leader_of(cluster, system).restart(wipe=True)
        cluster.fail_over(cluster.nodes[0] if isinstance(system, Galera) else None)
        cluster.restore()
        cluster.wait_ready(within_s=within_s(cluster))
        confirm(cluster, system, 4, 5, 6)
        wait_for_writes(cluster, clients)


@pytest.mark.slow
@pytest.mark.parametrize("fault", ["kill", "pause"])
@pytest.mark.parametrize("system", [Postgres(), Redis(), MySQL()], ids=["postgres", "redis", "mysql"])
def test_a_replica_that_has_missed_the_changes_follows_the_new_primary(cluster_factory, system, fault):
    cluster = cluster_factory(program=require(system))
    primary, replica = cluster.nodes
    getattr(replica, fault)()
    new = cluster.add_node()
    primary.kill()
    cluster.remove_node(primary)
    cluster.restore()
    cluster.wait_ready(within_s=within_s(cluster))
    assert cluster.leader() is new
    confirm(cluster, system, 2, 3)


@pytest.mark.slow
@pytest.mark.parametrize(
    "system",
    [Postgres(nodes=1), Redis(nodes=1), MySQL(nodes=1), Galera(nodes=1)],
    ids=["postgres", "redis", "mysql", "galera"],
)
def test_an_added_node_that_is_left_alone_begins_anew_after_a_wipe(cluster_factory, system):
    cluster = cluster_factory(program=require(system))
    (first,) = cluster.nodes
    new = cluster.add_node()
    first.kill()
    cluster.remove_node(first)
    confirm(cluster, system, 2)
    new.restart(wipe=True)
    confirm(cluster, system, 2)


@pytest.mark.slow
def test_postgres_names_the_present_standbys_and_keeps_no_slot_of_a_former_one(cluster_factory):
    settings = {"synchronous_standby_names": "FIRST 1 (pg1, pg2)"}
    cluster = cluster_factory(program=require(Postgres(settings=settings)))
    primary = cluster["pg1"]
    primary.api.query("SELECT pg_create_physical_replication_slot('pg2')")
    cluster.add_node()
    cluster.remove_node("pg2")
    primary.restart()
    assert primary.api.value("SHOW synchronous_standby_names") == 'FIRST 1 (pg1, "pg3")'
    assert primary.api.query("SELECT slot_name FROM pg_replication_slots") == []
    cluster.wait_ready(within_s=within_s(cluster))


@pytest.mark.parametrize(
    ("wanted", "expected"),
    [
        ("", ""),
        ("ANY 1 (*)", "ANY 1 (*)"),
        ("pg2,*", "*"),
        ('any 2 ("PG2", pg3)', 'any 2 (pg3, "pg4")'),
        ("pg2", '"pg4"'),
        ("pg3,pg4", "pg3,pg4"),
    ],
)
def test_the_synchronous_names_follow_the_members(wanted, expected):
    assert with_changed_standbys(wanted, added=["pg4"], removed=["pg2"]) == expected


@pytest.mark.slow
@pytest.mark.parametrize(
    ("system", "setting"),
    [
        (Postgres(settings=SYNCHRONOUS), "synchronous_standby_names"),
        (Redis(settings={"min-replicas-to-write": 1}), "min-replicas-to-write"),
        (MySQL(settings=SEMISYNCHRONOUS), "rpl_semi_sync_master_enabled"),
    ],
    ids=["postgres", "redis", "mysql"],
)
def test_a_removal_that_would_block_all_writes_is_refused(cluster_factory, system, setting):
    cluster = cluster_factory(program=require(system))
    for node in cluster.nodes:
        with pytest.raises(Unsupported, match=setting):
            cluster.remove_node(node)
    cluster.wait_ready(within_s=within_s(cluster))
    confirm(cluster, system, 1, 2)


@pytest.mark.slow
def test_etcd_refuses_at_once_what_it_could_never_do(cluster_factory):
    cluster = cluster_factory(program=require(Etcd()))
    leader = cluster.leader()
    dead, alive = (node for node in cluster.nodes if node is not leader)
    dead.kill()
    with pytest.raises(Unsupported, match="no majority"):
        cluster.remove_node(alive)
    if Etcd().installation().version < (3, 5):
        with pytest.raises(Unsupported, match=f"{dead.name} is away"):
            cluster.add_node()
    leader.api.rpc("auth/user/add", name="root", password="secret")
    leader.api.rpc("auth/role/add", name="root")
    leader.api.rpc("auth/user/grant", user="root", role="root")
    leader.api.rpc("auth/enable")
    with pytest.raises(Unsupported, match="authentication"):
        cluster.remove_node(dead)
    assert len(cluster.nodes) == 3


@pytest.mark.slow
@pytest.mark.parametrize(
    ("system", "node"),
    [(RedisSentinel(), "redis2"), (RedisCluster(), "redis2"), (Patroni(nodes=1), "etcd1")],
    ids=["sentinel", "redis_cluster", "etcd_of_patroni"],
)
def test_other_members_are_fixed(cluster_factory, system, node):
    cluster = cluster_factory(program=require(system))
    nodes = list(cluster.nodes)
    with pytest.raises(Unsupported, match="wipe=True"):
        cluster.add_node(like=node)
    with pytest.raises(Unsupported, match="wipe=True"):
        cluster.remove_node(node)
    assert [node for node in cluster.nodes if node.is_running] == nodes

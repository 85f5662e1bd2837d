"""A system starts from a team's own file, stays in its nodes' directories, and knows what that file says."""

import os
import re
from dataclasses import replace
from pathlib import Path
from uuid import uuid4

import pytest

from cutheal import NodeDied, ProgramError
from cutheal.harness.resolver.clusters import resolve
from cutheal.outcomes.verdicts import Case
from cutheal.output.masking import masked_if_learned
from cutheal.systems import (
    BY_NAME,
    Etcd,
    Galera,
    MongoReplicaSet,
    MySQL,
    Patroni,
    Postgres,
    Redis,
    RedisCluster,
    RedisSentinel,
)
from tests.systems import config_files
from tests.systems.contract import WITHIN_REAL_S, require

pytestmark = [pytest.mark.takes_long, pytest.mark.timeout(600)]

TEAMS = {
    Etcd: config_files.ETCD,
    Galera: config_files.MYSQL,
    MongoReplicaSet: config_files.MONGODB,
    MySQL: config_files.MYSQL,
    Patroni: config_files.PATRONI,
    Postgres: config_files.POSTGRES,
    Redis: config_files.REDIS,
    RedisCluster: config_files.REDIS,
    RedisSentinel: config_files.REDIS,
}


def slow(*values):
    return pytest.param(*values, marks=pytest.mark.slow)


def replaced_in(fact):
    return set(fact.rpartition(" for ")[2].split(", "))


@pytest.fixture
def write(tmp_path):
    """Writes a file, and the file `included` beside it."""

    def write_files(content, included=""):
        (tmp_path / "included").write_text(included)
        (tmp_path / "file").write_bytes(content if isinstance(content, bytes) else content.encode())
        return tmp_path / "file"

    return write_files


# ---- what the servers get ----


@pytest.mark.slow
@pytest.mark.parametrize(
    ("system", "arguments"),
    [
        (Etcd, {"nodes": 1}),
        (MySQL, {"nodes": 1, "netns": False}),
        (Postgres, {"nodes": 1, "netns": False}),
        (Redis, {"netns": False}),
        (RedisSentinel, {}),
        slow(Galera, {}),
        slow(MongoReplicaSet, {"nodes": 1}),
        slow(MySQL, {}),
        slow(Patroni, {}),
        slow(Postgres, {}),
        slow(RedisCluster, {}),
    ],
)
def test_a_server_runs_with_the_file_and_the_settings_win(cluster_factory, tmp_path, system, arguments):
    team = TEAMS[system]
    described = system(config_file=team.write(tmp_path), settings=team.settings, **arguments)
    cluster = cluster_factory(program=require(described))
    assert team.ask(cluster.nodes[0]) == team.answers
    assert list((tmp_path / "outside").iterdir()) == []
    facts = [found.text for found in cluster.parts.take_observations() if found.case is Case.DETAIL]
    assert [replaced_in(fact) for fact in facts if str(described.config_file) in fact] == [team.replaced]


def test_a_relative_path_starts_in_the_working_directory_of_that_moment(tmp_path, monkeypatch):
    deploy = Path("deploy")
    monkeypatch.chdir(tmp_path)
    path = config_files.POSTGRES.write(tmp_path / deploy)
    system = Postgres(config_file=deploy / "postgresql.conf", settings={"shared_buffers": "32MB"})
    monkeypatch.chdir("/")
    assert replace(system).config_file == path


@pytest.mark.parametrize("system", TEAMS)
def test_no_node_learns_of_a_place_outside_its_directory(tmp_path, system):
    described = require(system(config_file=TEAMS[system].write(tmp_path)))
    assert str(tmp_path) not in repr([program.runs for program in described.programs("").values()])
    assert [replaced_in(fact) for fact in described.facts] == [TEAMS[system].replaced]


@pytest.mark.parametrize("system", TEAMS)
def test_a_bom_and_crlf_mean_the_same_as_a_clean_file(tmp_path, system):
    clean = system(config_file=TEAMS[system].write(tmp_path))
    path = TEAMS[system].write(tmp_path, lambda text: "\ufeff" + text.replace("\n", "\r\n"))
    assert system(config_file=path) == clean


@pytest.mark.parametrize("system", TEAMS)
def test_the_secrets_of_a_file_are_masked(tmp_path, system):
    secret = uuid4().hex
    path = TEAMS[system].write(tmp_path, lambda text: text.replace(config_files.SECRET, secret))
    assert secret not in repr(system(config_file=path))
    assert secret not in masked_if_learned(f"the log has {secret} in it")


@pytest.mark.parametrize("system", [system for system in BY_NAME.values() if system not in TEAMS])
def test_the_other_systems_take_no_file(write, system):
    with pytest.raises(TypeError, match="config_file"):
        system(config_file=write(""))


# ---- what cutheal derives ----


@pytest.mark.parametrize(
    ("system", "text", "included", "name", "safe"),
    [
        (Etcd, "unsafe-no-fsync: true", "", "unsafe-no-fsync", False),
        (
            Galera,
            "!include included",
            "[mariadb]\ninnodb-flush-log-at-trx-commit='2' # a",
            "innodb_flush_log_at_trx_commit",
            1,
        ),
        (
            MySQL,
            "!include included",
            "[mysqld]\ninnodb_flush_log_at_trx_commit=0",
            "innodb_flush_log_at_trx_commit",
            1,
        ),
        (Patroni, "postgresql: {parameters: {fsync: off}}", "", "fsync", True),
        (Patroni, "scope: a\npostgresql: {custom_conf: included}", "fsync = off", "fsync", True),
        (Postgres, "fsync = on\ninclude 'included'", "FSYNC 'off'", "fsync", True),
        (
            Redis,
            "appendonly yes\nappendfsync always\ninclude included",
            "appendfsync no",
            "appendfsync",
            "always",
        ),
    ],
)
def test_an_unsafe_entry_is_a_known_loss_unless_a_setting_overrides_it(
    write, system, text, included, name, safe
):
    def is_named(**settings):
        store = require(system(config_file=write(text, included), settings=settings)).clients().replicated
        return any(f'"{name}"' in loss for loss in store.known_losses.values())

    assert is_named()
    assert not is_named(**{name: safe})


@pytest.mark.parametrize(
    ("system", "text"),
    [
        (Postgres, "synchronous_standby_names = 'ANY 1 (*)'"),
        (Patroni, "bootstrap: {dcs: {synchronous_mode: true, synchronous_mode_strict: true}}"),
        (Patroni, "synchronous_mode: true\nsynchronous_mode_strict: true"),
    ],
)
def test_a_synchronous_file_promises_to_lose_nothing_in_a_failover(write, system, text):
    assert "failover" not in require(system(3, config_file=write(text))).clients().replicated.known_losses


@pytest.mark.slow
def test_the_synchronous_standbys_of_a_file_follow_the_members(cluster_factory, write):
    path = write("include 'included'", "synchronous_standby_names = 'ANY 1 (pg2)'")
    cluster = cluster_factory(program=require(Postgres(config_file=path)))
    cluster.add_node()
    cluster.wait_until(
        lambda: re.findall(r"pg\d", cluster["pg1"].api.value("SHOW synchronous_standby_names")),
        lambda names: names == ["pg2", "pg3"],
        within_s=30,
    )


@pytest.mark.slow
def test_etcd_with_a_file_changes_its_members(cluster_factory, write):
    cluster = cluster_factory(program=require(Etcd(config_file=write("initial-cluster-state: new"))))
    added = cluster.add_node()
    cluster.remove_node("etcd1")
    cluster["etcd2"].restart(wipe=True)
    assert len(added.api.rpc("cluster/member/list")["members"]) == 3


# ---- a file that changes ----


def test_a_cluster_is_not_reused_after_an_included_file_has_changed(write):
    system = require(Redis(config_file=write("include included", "hz 11"), netns=False))
    origin = resolve(program=system).origin
    assert resolve(program=system).origin == origin
    write("include included", "hz 12")
    assert resolve(program=system).origin != origin


def test_an_upgrade_applies_a_changed_file_and_keeps_the_role(cluster_factory, write):
    system = require(RedisSentinel(config_file=write("hz 11\nrepl-diskless-sync-delay 0")))
    replica = cluster_factory(program=system)["redis2"]
    write("hz 12")
    for program, expected in ((None, "11"), (system, "12")):
        replica.restart(program=program)
        assert replica.api.call("CONFIG", "GET", "hz").split()[1] == expected
        assert replica.api.info("replication")["role"] == "slave"


# ---- a file that cannot work ----

ALIASES = "a0: &a0 {x: 1}\n" + "".join(f"a{n + 1}: &a{n + 1} {{<<: [*a{n}, *a{n}]}}\n" for n in range(40))


@pytest.mark.parametrize(
    ("system", "content", "named"),
    [
        (Postgres, "port = 1\nsearch_path = hunter2, b", "line 2"),
        (Postgres, "include 'file'", "file"),
        (Postgres, "include_dir 'absent'", "absent"),
        (Postgres, "a = 1".encode("utf-16"), "UTF-8"),
        (Redis, "include absent", "absent"),
        (Redis, "\ninclude", "line 2"),
        (Redis, 'include "a\\x00b"', "null"),
        (MySQL, "password = hunter2", "line 1"),
        (MySQL, "[mysqld]\n[hunter2", "line 2"),
        (Etcd, "a: 1\npassword: hunter2: b", "line 2"),
        (Etcd, "password: *hunter2", "line 1"),
        (Etcd, "ETCD_NAME=hunter2", "YAML"),
        (Etcd, "a: &a [*a]", "100"),
        (Etcd, "a: 2020-99-99", "YAML"),
        pytest.param(Patroni, ALIASES, "20000", id="aliases"),
        pytest.param(MongoReplicaSet, "[" * 5000, "100", id="nesting"),
        (MongoReplicaSet, "a: \x01", "YAML"),
    ],
)
def test_a_malformed_file_gets_one_line_without_its_text(write, system, content, named):
    with pytest.raises(ProgramError, match=f"^.*config_file.*{named}.*$") as caught:
        system(config_file=write(content))
    assert "hunter2" not in str(caught.value)


@pytest.mark.parametrize("path", ["absent.conf", "/", "", 3, "a\0"])
@pytest.mark.parametrize("system", [Etcd, MySQL])
def test_a_path_that_is_no_file_gets_one_line(system, path):
    with pytest.raises(ProgramError, match=r"^.*config_file.*$"):
        system(config_file=path)


@pytest.mark.parametrize(
    ("system", "text", "settings", "named"),
    [
        (Postgres, "hot_standby = off", {}, "hot_standby"),
        (Postgres, "", {"include": "a"}, "include"),
        (Postgres, "", {"config_file": "a"}, "config_file="),
        (Etcd, "enable-grpc-gateway: false", {}, "enable-grpc-gateway"),
        (Etcd, "", {"config-file": "{name}"}, "config-file"),
        (Redis, "min-replicas-to-write 2", {}, "min-replicas-to-write"),
    ],
)
def test_a_file_with_which_the_system_could_not_form_is_refused(write, system, text, settings, named):
    with pytest.raises(ProgramError, match=named):
        system(config_file=write(text), settings=settings)


@pytest.mark.parametrize(
    ("system", "text"),
    [
        (Redis, "no_such_name 1"),
        (Postgres, "no_such_name = 1"),
        slow(MySQL, "[mysqld]\nno_such_name = 1"),
        slow(MongoReplicaSet, "no_such_name: 1"),
    ],
)
def test_an_entry_that_the_server_rejects_gets_one_line(cluster_factory, write, system, text):
    with pytest.raises(ProgramError, match=r"^.*no_such_name.*$"):
        cluster_factory(program=require(system(1, config_file=write(text))))


# ---- the files of Debian's packages ----

DEBIAN = {
    Postgres: "etc/postgresql/*/main/postgresql.conf",
    Redis: "etc/redis/redis.conf",
    MySQL: "etc/mysql/mariadb.cnf",
}


def debian_file(system):
    path = next((path for path in Path("/").glob(DEBIAN[system]) if os.access(path, os.R_OK)), None)
    if path is None:
        pytest.skip(f"this user cannot read /{DEBIAN[system]}")
    return path


@pytest.mark.parametrize("system", DEBIAN)
def test_debians_file_starts_unchanged(cluster_factory, system):
    assert cluster_factory(program=require(system(1, config_file=debian_file(system)))).leader()


@pytest.mark.slow
@pytest.mark.parametrize("is_added", [False, True], ids=["without", "with"])
@pytest.mark.parametrize(
    ("system", "safe", "unsafe"),
    [
        (Postgres, "include '{}'", "synchronous_commit = off"),
        # Debian's Redis keeps no log, so it promises nothing that a further line could break.
        (Redis, "include {}\nappendonly yes\nappendfsync always", "appendfsync no"),
        # MariaDB's recovery rolls back the last commit if the binary log has lost it.
        (MySQL, "!include {}\n[mysqld]\nsync_binlog = 1", "innodb_flush_log_at_trx_commit = 0"),
        (Etcd, "name: default\ndata-dir:\nsnapshot-count: 10000", "unsafe-no-fsync: true"),
    ],
    ids=["postgres", "redis", "mysql", "etcd"],
)
def test_one_unsafe_line_fails_the_check_and_is_named(cluster_factory, write, system, safe, unsafe, is_added):
    text = safe.format(debian_file(system)) if system in DEBIAN else safe
    described = system(1, config_file=write(f"{text}\n{unsafe * is_added}"))
    cluster = cluster_factory(program=require(described), disk=True)
    if not is_added:
        lose_power_under_load(cluster)
        return
    with pytest.raises((AssertionError, NodeDied), match=re.split("[ :]", unsafe)[0]):
        lose_power_under_load(cluster)


def lose_power_under_load(cluster):
    with cluster.check("eventual", within_s=15) as clients:
        cluster.wait_until(lambda: clients.acknowledged, lambda count: count > 150, within_s=WITHIN_REAL_S)
        cluster.lose_power()
        cluster.restore()

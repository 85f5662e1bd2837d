"""Patroni with etcd: a failover loses acknowledged commits, unless `synchronous_mode` is on.

Copy this file as it is. It needs `apt install patroni python3-etcd etcd-server postgresql` and
`pip install "psycopg[binary]"`. Both programs elect a leader, and `leader=` says that Patroni's is meant.
"""

import json
import os
import shutil
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from cutheal import Command, ExternalProgram, HttpOk

psycopg = pytest.importorskip("psycopg", reason='no psycopg (pip install "psycopg[binary]")')

# Debian and Ubuntu do not put PostgreSQL's servers on PATH.
PATH = ":".join([*map(str, Path("/usr/lib/postgresql").glob("*/bin")), os.environ["PATH"]])
if not all(shutil.which(name, path=PATH) for name in ("patroni", "etcd", "initdb")):
    pytest.skip(
        "no Patroni (apt install patroni python3-etcd etcd-server postgresql)", allow_module_level=True
    )

URLS = "--listen-client-urls http://0.0.0.0:2379 --advertise-client-urls http://etcd:2379"
ETCD = ExternalProgram(
    Command(["etcd", *URLS.split()], netns=True, port=2379),
    ready=HttpOk("/health"),
    boot_real_s=60,
    timeout_s=10,
)


def patroni(*, synchronous_mode):
    """Return the program of a member. Its `node.api` is the REST API."""
    # `speed=` is no alternative: Patroni compares PostgreSQL's start time with the real one in /proc.
    timeouts = {"ttl": 20, "loop_wait": 2, "retry_timeout": 9}
    settings = {
        "scope": "shop",
        "name": "{name}",
        "restapi": {"listen": "0.0.0.0:8008", "connect_address": "{name}:8008"},
        "etcd3": {"host": "etcd:2379"},
        "watchdog": {"mode": "off"},  # It would reboot the real machine.
        "bootstrap": {
            "dcs": {**timeouts, "synchronous_mode": synchronous_mode, "postgresql": {"use_pg_rewind": True}},
            "initdb": ["no-sync", "data-checksums"],
        },
        "postgresql": {
            "listen": "0.0.0.0:5432",
            "connect_address": "{name}:5432",
            "data_dir": "{data_dir}/data",
            "pgpass": "{data_dir}/pgpass",
            "authentication": {
                "superuser": {"username": "postgres"},
                "replication": {"username": "postgres"},
            },
            "pg_hba": ["host all all all trust", "host replication all all trust"],
            "parameters": {"unix_socket_directories": "", "fsync": "off"},
            "basebackup": ["no-sync", {"checkpoint": "fast"}],
        },
    }
    command = Command(
        ["patroni", "patroni.yml"],
        netns=True,
        port=8008,
        files={"patroni.yml": json.dumps(settings, indent=1)},  # JSON is a subset of YAML.
        env={"PATH": PATH},
        user="postgres",
    )
    return ExternalProgram(command, ready=HttpOk("/health"), leader=is_leader, boot_real_s=180, timeout_s=10)


def is_leader(api):
    return api.get("/patroni").json().get("role") in ("master", "primary")


def query(node, statement):
    with psycopg.connect(host=node.host, port=5432, user="postgres", autocommit=True) as db:
        cursor = db.execute(statement)
        return [row[0] for row in cursor] if cursor.description else []


def orders(node):
    """Return the orders that a member has, or None while it is starting or has no such table yet."""
    try:
        return query(node, "SELECT id FROM orders ORDER BY id")
    except (psycopg.OperationalError, psycopg.errors.UndefinedTable):
        return None


def roles(node):
    return {member["role"] for member in node.api.get("/cluster").json()["members"]}


@pytest.mark.parametrize("synchronous_mode", [False, True], ids=["asynchronous", "synchronous"])
def test_a_failover_loses_a_commit_unless_replication_is_synchronous(cluster_factory, synchronous_mode):
    member = patroni(synchronous_mode=synchronous_mode)
    cluster = cluster_factory(nodes={"etcd": ETCD, "pg1": member, "pg2": member})
    primary = cluster.wait_leader(within_s=180)
    standby = cluster["pg2" if primary.name == "pg1" else "pg1"]
    expected_roles = {"leader", "sync_standby" if synchronous_mode else "replica"}
    cluster.wait_until(lambda: roles(standby), expected_roles, within_s=180)
    query(primary, "CREATE TABLE orders AS SELECT 1 AS id")
    cluster.wait_until(lambda: orders(standby), [1], within_s=180)

    with ThreadPoolExecutor() as client, cluster.partition([primary], [standby, "etcd"]):
        commit = client.submit(query, primary, "INSERT INTO orders VALUES (2)")
        cluster.wait_leader(within_s=180, among=[standby])
        error = commit.exception(timeout=120)  # A waiting commit ends when Patroni demotes the primary.
    query(standby, "INSERT INTO orders VALUES (3)")

    # The old primary is rewound, so no member has order 2. What differs is what its client was told.
    cluster.wait_until(lambda: orders(primary), [1, 3], within_s=180)
    if synchronous_mode:
        assert isinstance(error, psycopg.OperationalError)
    else:
        assert error is None

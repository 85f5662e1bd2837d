"""Where MySQL and MariaDB differ in setting up replication, and the settings and accounts that both get."""

import re
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import Any

from cutheal.systems.software import Software

MARIADB_SOFTWARE = Software(
    name="MariaDB",
    executables=["mariadbd"],
    install="apt install mariadb-server",
    oldest=(10, 5),
    directories=["/usr/libexec"],
    version_arguments=["--no-defaults", "--version"],
    example="mariadb 10.11",
)

SOFTWARE = Software(
    name="MySQL",
    executables=["mysqld", "mariadbd"],
    install="apt install mariadb-server",
    oldest=(8, 0, 26),
    directories=["/usr/libexec"],
    version_arguments=["--no-defaults", "--version"],
    packages=["mysql-server", "mysql-client"],
    example="8.4",
    fork=MARIADB_SOFTWARE,
)

NODE_SETTINGS: Mapping[str, Any] = {
    "bind-address": "0.0.0.0",
    "skip-name-resolve": True,
    "datadir": "{data_dir}/data",
    "socket": "socket",
    "tmpdir": "{data_dir}/tmp",  # A starting server deletes the temporary tables of other servers.
}

SEMISYNC_TIMEOUT_MAX_MS = 2**32 - 1
"""This is 49 days."""

CRASH_SAFE_LOGS = '"sync_binlog": 1 and "relay_log_recovery": True'
"""MariaDB has neither by default."""

WHILE_INSTALLING = "--defaults-file=./my.cnf --default-time-zone=SYSTEM"
"""The settings may name a time zone that is not loaded yet."""

INSTALL_MARIADB = (
    f'"$INSTALLER" {WHILE_INSTALLING} --datadir="$PWD/data" --auth-root-authentication-method=normal'
)
BOOTSTRAP_MARIADB = f'"$server" {WHILE_INSTALLING} --bootstrap --skip-log-bin < tmp/new.sql'


@dataclass(frozen=True, kw_only=True)
class Dialect:
    """The tools, settings and statements of one of the two servers."""

    client: str
    installer: str
    install: str
    """Shell commands that create the data directory with `$INSTALLER` and `$server`, and run tmp/new.sql."""
    settings: Mapping[str, Any]
    behind_proxy: Mapping[str, Any]
    """Further settings for a server whose clients use TCP, while it sees a Unix socket."""
    change_source: str
    """Points a replica at a primary. It would retry a lost connection only once a minute."""
    executed: str
    """Selects the global transaction IDs (GTIDs) that a server has."""
    count_transactions: Callable[[str], int]
    wait_for_gtids: str
    """Selects 0 if the server gets some GTIDs within two seconds."""
    hold_commits: str
    """Makes each commit wait for ten seconds, for replicas or for other commits that do not exist."""
    semisync: str
    """The end of a sentence that names the settings with which a commit waits for a replica."""
    load_hold_plugin: str | None = None
    """Loads what `hold_commits` needs. MySQL would wait for other commits for only one second."""


def _sum_intervals(gtids: str) -> int:
    """Count the transactions in a set such as "UUID:1-5:7,UUID:1-2"."""
    return sum(int(last or first) - int(first) + 1 for first, last in re.findall(r":(\d+)(?:-(\d+))?", gtids))


def _sum_sequence_numbers(gtids: str) -> int:
    """Count the transactions up to a position such as "0-17-5", which ends with a number for each domain."""
    return sum(map(int, re.findall(r"\d+-\d+-(\d+)", gtids)))


MYSQL = Dialect(
    client="mysql",
    installer="mysqld",
    install=f'"$INSTALLER" {WHILE_INSTALLING} --initialize-insecure --init-file="$PWD/tmp/new.sql"',
    settings={
        "gtid_mode": "ON",
        "enforce_gtid_consistency": "ON",
        "relay_log_recovery": "ON",
        "mysqlx": "OFF",
        "loose-innodb_redo_log_capacity": "8M",
    },
    # On a Unix socket, caching_sha2_password expects a password in plain text, which no TCP client sends.
    behind_proxy={
        "loose-authentication_policy": "sha256_password,,",
        "loose-default_authentication_plugin": "sha256_password",
        "log_error_suppression_list": "MY-013360",  # Each login would log that the plugin is deprecated.
    },
    change_source=(
        "CHANGE REPLICATION SOURCE TO SOURCE_HOST = '{host}', SOURCE_PORT = {port}, "
        "SOURCE_USER = 'replication', SOURCE_PASSWORD = '{password}', GET_SOURCE_PUBLIC_KEY = 1, "
        "SOURCE_AUTO_POSITION = 1, SOURCE_CONNECT_RETRY = 1, SOURCE_RETRY_COUNT = 86400"
    ),
    executed="SELECT @@global.gtid_executed",
    count_transactions=_sum_intervals,
    wait_for_gtids="SELECT WAIT_FOR_EXECUTED_GTID_SET(%s, 2)",
    hold_commits=(
        "SET GLOBAL rpl_semi_sync_source_wait_for_replica_count = 100, rpl_semi_sync_source_timeout = 10000, "
        "rpl_semi_sync_source_wait_no_replica = ON, rpl_semi_sync_source_enabled = ON"
    ),
    semisync=(
        '"plugin_load_add": "semisync_source.so;semisync_replica.so", "loose-rpl_semi_sync_source_enabled": '
        'True, "loose-rpl_semi_sync_replica_enabled": True and "loose-rpl_semi_sync_source_timeout": '
        f"{SEMISYNC_TIMEOUT_MAX_MS}."
    ),
    load_hold_plugin="INSTALL PLUGIN rpl_semi_sync_source SONAME 'semisync_source.so'",
)

MARIADB = Dialect(
    client="mariadb",
    installer="mariadb-install-db",
    install=f"{INSTALL_MARIADB} --skip-test-db --skip-name-resolve --skip-log-bin; {BOOTSTRAP_MARIADB}",
    settings={"log_slave_updates": "ON", "innodb_log_file_size": "8M"},
    behind_proxy={},
    change_source=(
        "SET GLOBAL gtid_slave_pos = @@gtid_current_pos; "
        "CHANGE MASTER TO MASTER_HOST = '{host}', MASTER_PORT = {port}, MASTER_USE_GTID = slave_pos, "
        "MASTER_USER = 'replication', MASTER_PASSWORD = '{password}', MASTER_CONNECT_RETRY = 1"
    ),
    executed="SELECT @@gtid_current_pos",
    count_transactions=_sum_sequence_numbers,
    wait_for_gtids="SELECT MASTER_GTID_WAIT(%s, 2)",
    hold_commits="SET GLOBAL binlog_commit_wait_count = 100000, binlog_commit_wait_usec = 10000000",
    semisync=(
        '"rpl_semi_sync_master_enabled": True, "rpl_semi_sync_slave_enabled": True and '
        f'"rpl_semi_sync_master_timeout": {SEMISYNC_TIMEOUT_MAX_MS}. To survive a power loss too, add '
        f"{CRASH_SAFE_LOGS}."
    ),
)


def account_statements(user: str, password: str | None, database: str) -> list[str]:
    """Return the statements that leave only root and one user, both with the password, on a new server."""
    secret = (password or "").replace("'", "''")
    return [
        "SET NAMES utf8mb4, sql_mode = 'NO_BACKSLASH_ESCAPES'",
        "SET collation_server = @@global.collation_server",  # MySQL's init file has the compiled-in default.
        f"CREATE DATABASE IF NOT EXISTS `{database}`",
        *(f"CREATE USER IF NOT EXISTS '{name}' IDENTIFIED BY '{secret}'" for name in ("root", user)),
        "GRANT ALL ON *.* TO root WITH GRANT OPTION",
        f"GRANT ALL ON `%`.* TO '{user}'",
        f"GRANT PROCESS ON *.* TO '{user}'",
        "DROP USER IF EXISTS root@localhost, root@'127.0.0.1', root@'::1', ''@localhost",
    ]

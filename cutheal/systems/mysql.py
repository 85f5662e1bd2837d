"""MySQL or MariaDB with asynchronous replication, and with cutheal in the role of its operator."""

from collections.abc import Mapping, Sequence
from contextlib import suppress
from contextvars import Context
from dataclasses import dataclass
from functools import partial
from hashlib import sha256
from typing import Any

from cutheal import (
    SQL,
    Clients,
    ExternalProgram,
    File,
    HostPort,
    Node,
    NodePlan,
    Refused,
    ReplicatedStore,
    Unreplicated,
)
from cutheal.systems.accounts import literally
from cutheal.systems.admin.errors import ServerError
from cutheal.systems.admin.sql_tools import MariaDbCli
from cutheal.systems.either_mode import SOCKET_DIRECTORY, route
from cutheal.systems.members import count_replicas, present_peers
from cutheal.systems.mysql_dialects import (
    CRASH_SAFE_LOGS,
    MARIADB,
    MYSQL,
    NODE_SETTINGS,
    SOFTWARE,
    Dialect,
    account_statements,
)
from cutheal.systems.mysql_server import LIST_TIME_ZONES, PROBE, MySqlServer, schema_settings, time_zone_tool
from cutheal.systems.operated import READ_PRIMARY, Operated, set_primary
from cutheal.systems.ready_made import UNPRIVILEGED_USER, Functions, free_port
from cutheal.systems.settings import as_count, is_on
from cutheal.systems.software import Installation, client_library

START = f"""#!/bin/sh
set -e
{READ_PRIMARY}
{LIST_TIME_ZONES}
server=$1 client=$2
if [ -e replaced ] || [ ! -e joined ]; then  # A new copy comes from the primary's binary log.
    rm -rf joined data replaced && mkdir -p data tmp
    # A replica skips the events that have its own ID, so each copy needs a new one.
    od -An -N3 -tu4 /dev/urandom | tr -d ' ' > server-id
    list_time_zones > tmp/new.sql
    eval "$INSTALL"
    rm tmp/new.sql
    first='DO 0'
    [ -z "$primary" ] || first=$(echo "$FOLLOW" | sed "s/PRIMARY/$primary/")
    (
        until "$client" --no-defaults --socket="$SOCKET" --user=root --execute "$first" 2>/dev/null
        do sleep 0.1; done
        touch joined && sync joined server-id primary . && echo "cutheal: the server is set up"
    ) &
    set -- --init-file="$PWD/accounts.sql"
else
    echo "cutheal: the server is set up"
    set --
fi
[ -z "$primary" ] || set -- "$@" --read-only $AS_REPLICA
exec "$server" --defaults-file=./my.cnf --server-id="1$(cat server-id)" "$@"
"""

SOCKET = "mysql"

IS_SET_UP = "cutheal: the server is set up"

IS_WRITABLE = "SELECT CONCAT(@@read_only) IN ('0', 'OFF')"
"""MariaDB 12 has words where earlier versions and MySQL have a number."""

STREAMING_REPLICAS = "SELECT count(*) FROM information_schema.processlist WHERE command LIKE 'Binlog Dump%'"

SEMISYNC_SWITCHES = ("rpl_semi_sync_master_enabled", "rpl_semi_sync_source_enabled")
SEMISYNC_DEFAULT_TIMEOUT_MS = 10_000

LOSS_IN_FAILOVER = (
    "Unless a commit waits for a replica, a failover discards the commits that the new primary had not "
    "received. Semisynchronous replication waits, but only until its timeout ends, which is 10 s by default. "
    "To prevent the loss, use the settings "
)

LOSS_OF_LOGS = (
    "A power loss can cut off the end of the primary's binary log, or damage a replica's relay log. "
    "A replica may then lack commits, or never follow its primary again. "
    f"The settings {CRASH_SAFE_LOGS} prevent that."
)


@dataclass(frozen=True)
class MySQL(MySqlServer, Operated):
    """A MySQL or MariaDB primary with one replica behind one address, as a managed service has them.

    `settings` are those of my.cnf. Only a failover or a drill promotes a replica. It takes the arguments
    of `ReadyMade`, and `config_file`, `user`, `password` and `database`.

    cutheal changes these defaults:

    - A binary log with GTIDs, and replicas that retry every second, so that any server can follow any other.
    - `character_set_server=utf8mb4`, `log_bin_trust_function_creators`, `skip-name-resolve`, and a redo log
      of 8 MB. Time zones come from /usr/share/zoneinfo, without `posix/` and `right/`.
    - With a semisynchronous timeout above 10 s, the source side is on only at the primary.
    - For MySQL: `relay_log_recovery`, and no X protocol.
    - For MariaDB: `innodb_buffer_pool_size_max` is the size of the pool, because the default reserves 8 TB.
    - In proxy mode: a Unix socket, and for MySQL `sha256_password`, because `caching_sha2_password` on such a
      socket does not work with clients that use TCP.

    A switchover sets `read_only`, and promotes the replica when that has caught up. A node joins as an empty
    replica, which needs all of the primary's binary logs, and leaves by stopping.

    Example:
        @pytest.mark.cluster(program=MySQL())
        def test_orders_recover(cluster):
            engine = sqlalchemy.create_engine(cluster.primary_url.replace("mysql:", "mysql+pymysql:"))
            cluster.drill("switchover", lambda: place_order(engine))
    """

    nodes: int = 2

    name = "MySQL"
    client_errors = (
        "pymysql:MySQLError",
        "MySQLdb:MySQLError",
        "mysql.connector:Error",
        "asyncmy.errors:MySQLError",
    )
    rejection = (
        r"unknown (variable|option) '(?!loose).*|Error while setting value .*"
        r"|option '\S+' requires an argument"
    )
    last_words = r"(?<=\[ERROR\] ).*(?=(\n.*){1,30}\] Aborting)"
    reserved = (
        "port",
        "bind-address",
        "datadir",
        "socket",
        "server_id",
        "read_only",
        "super_read_only",
        "init_file",
        "skip-log-bin",
        "disable-log-bin",
        "gtid_mode",
        "log_slave_updates",
        "log_replica_updates",
    )

    def _account_problem(self) -> str | None:
        if self.user in ("root", "replication"):
            return f"user: {self.user} is an administrator, which could write on a replica; choose another"
        return super()._account_problem()

    def installation(self) -> Installation:
        return self._find(SOFTWARE)

    def programs(self, prefix: str) -> Mapping[str, ExternalProgram]:
        names, port, found = self._names(prefix, "mysql"), free_port(3306), self.installation()
        dialect = self._dialect
        settings = {
            "port": port,
            **NODE_SETTINGS,
            "log-bin": "binlog",
            **dialect.settings,
            **schema_settings(self._all_settings),
            **self.settings,
        }
        socket = "data/socket"
        if not self._uses_namespaces:
            socket = f"{SOCKET_DIRECTORY}/{SOCKET}"
            settings = {**dialect.behind_proxy, **settings}
            settings |= {"bind-address": "{host}", "skip-networking": True, "socket": f"../{socket}"}
        if dialect is MARIADB:  # The default reserves 8 TB of addresses.
            settings["loose-innodb_buffer_pool_size_max"] = self._setting("innodb_buffer_pool_size", "128M")
        client = found.tool(dialect.client)
        command = self._command(
            [str(found.server), client],
            files={
                "start": START,
                **self._option_files("mysqld", settings),
                "accounts.sql": File(literally(self._accounts()), mode=0o600),
            },
            env={
                "FIRST": names[0],
                "SOCKET": socket,
                "AS_REPLICA": f"--loose-{self._primary_switch}=OFF" if self._primary_switch else "",
                "FOLLOW": self._follow_statements("PRIMARY", port),
                "INSTALL": dialect.install,
                "INSTALLER": found.tool(dialect.installer),
                "TZINFO_TO_SQL": time_zone_tool(found),
                "MYSQL_PWD": literally(self.password or ""),
                "TMPDIR": "{data_dir}/tmp",
            },
            port=port,
            unix_socket=None if self._uses_namespaces else SOCKET,
            user=UNPRIVILEGED_USER,
        )
        connect = partial(MariaDbCli, client, password=self.password, database=self._database)
        return dict.fromkeys(
            names, self._program(command, connect, ready=_responds, leader=_is_writable, timeout_s=60)
        )

    def primary_url(self, address: HostPort) -> str:
        return f"mysql://{self._userinfo(self._user)}{address}/{self._database}"

    def write(self, leader: Node, others: Sequence[Node], key: str | None) -> None:
        leader.api.query(PROBE)

    def failover_problem(self, old: Node, others: Sequence[Node], key: str | None) -> str | None:
        return super().failover_problem(old, [node for node in others if not _needs_new_copy(node)], key)

    def hand_over(self, old: Node, others: Sequence[Node], key: str | None) -> bool:
        if not any(map(self._is_primary, others)):
            old.api.query("SET GLOBAL read_only = ON")
            if max(map(self._position, others)) < self._position(old):
                raise ServerError("no replica has caught up")
        self._lead(others, old)
        return True

    def hold_writes(self, leader: Node) -> bool:
        dialect = self._dialect
        if dialect.load_hold_plugin:
            with suppress(ServerError):  # It may be loaded already, or not be installed.
                leader.api.query(dialect.load_hold_plugin)
            if not leader.api.query("SHOW VARIABLES LIKE 'rpl_semi_sync_source_enabled'"):
                return False
        leader.api.query(dialect.hold_commits)
        return True

    def clients(self) -> Clients:
        pymysql = client_library("pymysql", "pymysql")
        # With TLS, each connection would load all of the system's certificates.
        open_at = partial(
            pymysql.connect,
            user=self._user,
            password=(self.password or "").encode(),
            database=self._database,
            ssl_disabled=True,
            connect_timeout=2,
            read_timeout=5,
        )
        dialect = self._dialect

        def connect(node: NodePlan) -> Any:
            connection = open_at(host=node.host, port=node.port)
            connection.node_plan = node
            return connection

        def add(connection: Any, key: str, value: int) -> None:
            SQL["set"]["add"](connection, key, value)
            if _fetch(connection, STREAMING_REPLICAS) < count_replicas(connection, self.nodes - 1):
                raise Unreplicated
            committed = _fetch(connection, dialect.executed)
            for peer in present_peers(connection.node_plan):
                # In the caller's context, the history would say that the replica has taken the write.
                with Context().run(open_at, host=peer.host, port=peer.port) as replica:
                    if _fetch(replica, dialect.wait_for_gtids, committed) != 0:
                        raise ServerError(f"{peer} does not have the write")

        def read(connection: Any, key: str) -> Any:
            if not _fetch(connection, IS_WRITABLE):
                raise Refused("a replica may be behind")
            return SQL["set"]["read"](connection, key)

        elements: Functions = {**SQL["set"], "add": add, "read": read}
        replicated = ReplicatedStore(
            functions=SQL["eventual"],
            conflicts="latest",
            known_losses={"failover": LOSS_IN_FAILOVER + dialect.semisync, **self._crash_losses},
        )
        return Clients(connect=connect, store={"set": elements}, replicated=replicated)

    @property
    def _dialect(self) -> Dialect:
        return MARIADB if self.installation().server.resolve().name == "mariadbd" else MYSQL

    @property
    def _crash_losses(self) -> dict[str, str]:
        losses, is_default_safe = super()._crash_losses, self._dialect is MYSQL
        syncs_binary_log = str(self._setting("sync_binlog", int(is_default_safe))) == "1"
        if not (syncs_binary_log and is_on(self._setting("relay_log_recovery", is_default_safe))):
            losses["power_loss"] = f"{losses.get('power_loss', '')} {LOSS_OF_LOGS}".lstrip()
        return losses

    @property
    def _semisync_switch(self) -> str | None:
        """The setting that makes commits wait for a replica, if it is on."""
        return next((name for name in SEMISYNC_SWITCHES if is_on(self._setting(name))), None)

    @property
    def _primary_switch(self) -> str | None:
        """That setting, if its timeout is so long that a replica must not wait for replicas of its own."""
        if switch := self._semisync_switch:
            timeout_ms = as_count(self._setting(switch.replace("enabled", "timeout"), 0))
            if timeout_ms is None or timeout_ms > SEMISYNC_DEFAULT_TIMEOUT_MS:  # It may have a suffix.
                return switch
        return None

    def _missing_replicas(self, replicas: int) -> str | None:
        if replicas or not self._primary_switch:
            return None
        return f"with {self._primary_switch}, a commit waits for a replica, and none would be left; add one"

    def _switch_semisync(self, node: Node, state: str) -> None:
        if self._primary_switch:
            node.api.query(f"SET GLOBAL {self._primary_switch} = {state}")

    @property
    def _user(self) -> str:
        return self.user or "app"

    @property
    def _replication_password(self) -> str:
        """A replica takes at most 32 characters."""
        return sha256(self.password.encode()).hexdigest()[:32] if self.password else ""

    def _accounts(self) -> str:
        """Each server creates these itself. Rights on all databases do not exempt a user from `read_only`."""
        statements = [
            "SET sql_log_bin = 0",
            *account_statements(self._user, self.password, self._database),
            f"CREATE USER replication IDENTIFIED BY '{self._replication_password}'",
            "GRANT REPLICATION SLAVE ON *.* TO replication",
        ]
        return "".join(f"{statement};\n" for statement in statements)

    def _follow_statements(self, host: str, port: int) -> str:
        change = self._dialect.change_source.format(host=host, port=port, password=self._replication_password)
        return f"STOP REPLICA; {change}; START REPLICA"

    def _is_primary(self, node: Node) -> bool:
        return _is_writable(node.api)

    def _position(self, node: Node) -> int:
        return self._dialect.count_transactions(node.api.value(self._dialect.executed))

    def _positions(self, primary: Node, replicas: Sequence[Node]) -> Mapping[Node, int]:
        for node in filter(_needs_new_copy, replicas):
            node.restart()
        if unfinished := [node.name for node in (primary, *replicas) if not node.has_logged(IS_SET_UP)]:
            raise ServerError(f"{unfinished[0]} is not set up yet")
        positions = {node: self._position(node) for node in (primary, *replicas)}
        return positions | {node: -1 for node in replicas if "to send event" not in _replica_status(node)}

    def _promote_best(self, replicas: Sequence[Node]) -> Node:
        candidates = [node for node in replicas if not _needs_new_copy(node)]
        for node in candidates:
            node.api.query("STOP REPLICA IO_THREAD")
            if (status := _replica_status(node)) and "has read all relay log" not in status:
                raise ServerError(f"{node.name} has not applied all that it has received")
        best = max(candidates, key=self._position)
        self._switch_semisync(best, "ON")
        best.api.query("STOP REPLICA; RESET REPLICA ALL; SET GLOBAL read_only = OFF")
        return best

    def _follow(self, replica: Node, primary: Node) -> None:
        self._switch_semisync(replica, "OFF")
        replica.api.query(self._follow_statements(route(replica, primary), primary.port))

    def _depose(self, node: Node, primary: Node) -> None:
        (node.data_dir / "replaced").touch()
        if not node.is_running:
            return
        limit = "SET lock_wait_timeout = 1; " if self._semisync_switch else ""
        try:
            node.api.query(f"{limit}SET GLOBAL read_only = ON")
        except ServerError as error:
            if not self._semisync_switch or "Lock wait timeout" not in str(error):
                raise
            # Its commits wait for a replica that has left it. To release them would acknowledge them.
            set_primary(node, primary)
            node.restart()


def _needs_new_copy(node: Node) -> bool:
    # Until it is set up, `START` is about to make one.
    return (node.data_dir / "replaced").exists() and node.has_logged(IS_SET_UP)


def _replica_status(node: Node) -> str:
    return " ".join(column for row in node.api.query("SHOW REPLICA STATUS") for column in row)


def _responds(api: MariaDbCli) -> bool:
    return api.value("SELECT 1") == "1"


def _is_writable(api: MariaDbCli) -> bool:
    return api.value(IS_WRITABLE) == "1"


def _fetch(connection: Any, statement: str, *parameters: object) -> Any:
    with connection.cursor() as cursor:
        cursor.execute(statement, parameters or None)
        return cursor.fetchone()[0]

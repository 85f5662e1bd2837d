"""MariaDB with Galera."""

import re
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path
from typing import Any

from cutheal import SQL, Clients, Command, ExternalProgram, File, HostPort, Node, NodePlan, ReplicatedStore
from cutheal.systems.accounts import literally
from cutheal.systems.admin.errors import ServerError
from cutheal.systems.admin.sql_tools import MariaDbCli
from cutheal.systems.members import READ_PEERS, oldest_member, peers_of
from cutheal.systems.mysql_dialects import (
    BOOTSTRAP_MARIADB,
    INSTALL_MARIADB,
    MARIADB_SOFTWARE,
    NODE_SETTINGS,
    account_statements,
)
from cutheal.systems.mysql_server import LIST_TIME_ZONES, PROBE, MySqlServer, schema_settings, time_zone_tool
from cutheal.systems.ready_made import (
    BRING_BACK,
    UNPRIVILEGED_USER,
    free_port,
)
from cutheal.systems.software import Installation, client_library

SOFTWARE = replace(MARIADB_SOFTWARE, install="apt install mariadb-server galera-4 rsync")

PROVIDERS = ("lib*/galera*/libgalera_smm.so", "lib*/libgalera_smm.so")
"""Where Galera's library is, below the prefix of an installation."""

READS_WAIT = "SET wsrep_sync_wait = 1"
"""A read waits for the writes of other nodes."""

CHANGES_WAIT = "SET wsrep_sync_wait = 6, wsrep_dirty_reads = ON"
"""Only a change waits, or a delete could miss its row. A read returns the node's copy, even in a minority."""

NO_WAY_BACK_TO_QUORUM = (
    "Galera regains a lost quorum only with the former members, or if an operator bootstraps it again"
)

MEMBERS = "SELECT node_name FROM mysql.wsrep_cluster_members"
"""Selects the nodes of the last primary component."""

IGNORES_QUORUM = re.compile(r"pc\.ignore_(?:sb|quorum)(?=\s*=\s*(?:true|yes|on|1))", re.IGNORECASE)

START = f"""#!/bin/sh
set -e
{LIST_TIME_ZONES}
{READ_PEERS}
server=$1
hosts=$(echo {{host}} $(echo "$peers" | sed 's/.* //') | tr ' ' ,)
mkdir -p data tmp
if [ {{name}} = "$FIRST" ] || [ -e founder ] && [ ! -e data/mysql ] && [ ! -e joiner ]; then
    {INSTALL_MARIADB}
    list_time_zones > tmp/new.sql
    printf '%s DATABASE test;\\n' DROP CREATE >> tmp/new.sql  # The installer always gives it latin1.
    {BOOTSTRAP_MARIADB}
    rm tmp/new.sql
    new=--wsrep-new-cluster
    [ ! -s accounts.sql ] || new="$new --init-file=../accounts.sql"
elif grep -qs 'safe_to_bootstrap: 1' data/grastate.dat; then  # It was the last one to leave.
    new=--wsrep-new-cluster
fi
if [ -e data/mysql ] && grep -qs 'seqno: *-1' data/grastate.dat; then  # It has crashed.
    position=$("$server" --defaults-file=my.cnf --wsrep-recover 2>&1 | sed -n 's/.*Recovered position: *//p')
    [ -z "$position" ] || recovered=--wsrep-start-position=$position
fi
exec "$server" --defaults-file=my.cnf --wsrep-cluster-address="gcomm://$hosts" $new $recovered
"""


@dataclass(frozen=True)
class Galera(MySqlServer):
    """Three MariaDB servers that all accept writes. There is no leader, so `fail_over` takes the node.

    `settings` are those of my.cnf, `config_file` is such a file, and `version` is that of MariaDB. See
    `ReadyMade` for the other arguments.

    cutheal sets `binlog_format=ROW` and `innodb_autoinc_lock_mode=2`, and creates the user `root@'%'`. With
    `pc.wait_prim_timeout=P1D`, a node waits for its majority instead of exiting. `gcache.size=16M` keeps the
    files small. The character set, time zones, name resolution and InnoDB's sizes are as in `MySQL`.

    A node joins by a state transfer, and leaves by a clean stop. If one of two nodes has crashed, its removal
    sets `pc.bootstrap` on the other. In a replication check, a change waits for earlier ones, and a read does
    not.

    Example:
        @pytest.mark.cluster(program=Galera(), speed=5)
        def test_failover(cluster):
            survivor = cluster.fail_over(cluster.nodes[0])
            pymysql.connect(host=survivor.host, port=survivor.port, user="root", database="test")
    """

    name = "Galera"
    client_errors = ("pymysql:MySQLError", "MySQLdb:MySQLError")
    rejection = (
        r"unknown (variable|option) '.*|Error while setting value .*|Unrecognized parameter .*"
        r"|option '\S+' requires an argument"
    )
    last_words = (
        r"(?<=\[ERROR\] ).*(?=(\n.*){1,30}(\[ERROR\] Aborting|Need to abort|: Terminated\.))"
        r"|(?<=mariadbd: )Character set .*"
    )
    reserved = ("port", "datadir", "socket", "wsrep_on", "wsrep_cluster_address", "wsrep_node_address")

    def installation(self) -> Installation:
        return self._find(SOFTWARE)

    def programs(self, prefix: str) -> Mapping[str, ExternalProgram]:
        names, port, found = self._names(prefix, "galera"), free_port(3306), self.installation()
        found.tool("rsync")  # It copies the data to a node that joins.
        settings = {
            "port": port,
            **NODE_SETTINGS,
            "binlog_format": "ROW",
            "innodb_autoinc_lock_mode": 2,
            "innodb_log_file_size": "8M",
            # The default reserves 8 TB of addresses.
            "loose-innodb_buffer_pool_size_max": self._setting("innodb_buffer_pool_size", "128M"),
            "wsrep_on": True,
            "wsrep_provider": self._setting("wsrep_provider") or _provider(found),
            "wsrep_cluster_address": "gcomm://{host}",  # `START` adds the present members.
            "wsrep_node_address": "{host}",
            "wsrep_node_name": "{name}",
            **schema_settings(self._all_settings),
            **self.settings,
        }
        # A node would give up after 30 s without a majority, and the first has to create its tables.
        options = ["pc.wait_prim_timeout=P1D", "gcache.size=16M", self._setting("wsrep_provider_options")]
        last_line = f'wsrep_provider_options="{";".join(map(str, filter(None, options)))}"\n'
        command = Command(
            ["./start", "{links}", str(found.server)],
            files={
                "start": START,
                **self._option_files("mariadb", settings, last_line),
                "accounts.sql": File(literally(self._accounts()), mode=0o600),
            },
            env={
                "FIRST": names[0],
                "INSTALLER": found.tool("mariadb-install-db"),
                "TZINFO_TO_SQL": time_zone_tool(found),
                "TMPDIR": "{data_dir}/tmp",
            },
            netns=True,
            port=port,
            user=UNPRIVILEGED_USER,
        )
        connect = partial(MariaDbCli, found.tool("mariadb"), password=self.password, database=self._database)
        return dict.fromkeys(names, self._program(command, connect, ready=_is_synced, timeout_s=5))

    def url(self, addresses: Sequence[HostPort]) -> str:
        return self.primary_url(addresses[0])

    def primary_url(self, address: HostPort) -> str:
        return f"mysql://{self._userinfo('root')}{address}/{self._database}"

    def _accounts(self) -> str:
        """Return the statements for the first node, whose files the others copy."""
        if not (self.user or self.password or self.database):
            return ""
        statements = account_statements(self.user or "root", self.password, self._database)
        return "".join(f"{statement};\n" for statement in statements)

    def form(self, nodes: Sequence[Node]) -> str | None:
        for node in nodes:
            status = node.api.status()
            state, size = status.get("wsrep_local_state_comment"), status.get("wsrep_cluster_size")
            if state != "Synced" or int(size or 0) < len(nodes):  # A removed node can join again.
                return f"{node.name} is {state} in a cluster of {size}"
        self._admit_root(nodes[0])
        for node in nodes:
            node.api.query("SET wsrep_sync_wait = 1; SELECT count(*) FROM mysql.user")
        return None

    def _admit_root(self, node: Node) -> None:
        """Let root connect from any host. This happens only once, as a crash during a GRANT can damage it."""
        if node.api.query("SELECT 1 FROM mysql.user WHERE User = 'root' AND Host = '%' AND Grant_priv = 'Y'"):
            return
        with self._giving_up_on("so it cannot execute this statement|does not satisfy the current policy"):
            login = "" if self._accounts() else "IDENTIFIED VIA mysql_native_password"
            node.api.query(f"GRANT ALL ON *.* TO root@'%' {login} WITH GRANT OPTION")

    def write(self, leader: Node, others: Sequence[Node], key: str | None) -> None:
        for node in (leader, *others):  # Each replicates this statement to all members of its majority.
            node.api.query(PROBE)

    def failover_problem(self, old: Node, others: Sequence[Node], key: str | None) -> str | None:
        """Galera counts only the current members, so it survives one failure after another down to two."""
        if not old.is_running and all(
            node.api.status().get("wsrep_cluster_status") != "Primary" for node in others
        ):
            return (
                "Galera needs a majority of its last primary component, in which a node that was cut off "
                "has no vote"
            )
        if len(others) != 1:
            return None
        options = others[0].api.value("SELECT @@wsrep_provider_options")
        if IGNORES_QUORUM.search(options) or re.search(r"pc\.weight = (?!1;)", options):
            return None
        return f"only {others[0].name} would be left, which is no majority; {BRING_BACK}, or use more nodes"

    @property
    def _partition_losses(self) -> dict[str, str]:
        """The entry of `known_losses` for options with which both sides of a partition accept writes."""
        options = " and ".join(IGNORES_QUORUM.findall(str(self._setting("wsrep_provider_options", ""))))
        problem = "both sides of a partition accept writes, and Galera cannot merge them"
        remedy = 'Remove that from "wsrep_provider_options".'
        return {"partition": f"With {options}, {problem}. {remedy}"} if options else {}

    def after_wipe(self, node: Node, others: Sequence[Node]) -> None:
        if others:
            (node.data_dir / "joiner").touch()
        elif node.name == oldest_member(node.plan):
            (node.data_dir / "founder").touch()

    def join(self, node: Node, others: Sequence[Node]) -> None:
        """Wait until a donor has sent its state. Any server that connects to a member becomes one."""
        if (state := node.api.status().get("wsrep_local_state_comment")) != "Synced":
            raise ServerError(f"{node.name} is {state}")

    def leave(self, node: Node, others: Sequence[Node]) -> Iterator[None]:
        """Shut a server down, which lowers the quorum at once, and wait for a component without it."""
        yield
        primary = [other for other in others if other.api.status().get("wsrep_cluster_status") == "Primary"]
        if not primary and len(peers_of(node.plan)) == 1:  # One of two has no quorum after the other's crash.
            others[0].api.query("SET GLOBAL wsrep_provider_options = 'pc.bootstrap=YES'")
        if not primary:
            raise ServerError(f"there is no primary component without {node.name}")
        for other in primary:
            if (node.name,) in other.api.query(MEMBERS):
                raise ServerError(f"{other.name} still counts {node.name} as a member")

    def clients(self) -> Clients:
        pymysql = client_library("pymysql", "pymysql")

        def connect(node: NodePlan) -> Any:
            return pymysql.connect(
                host=node.host,
                port=node.port,
                user="root",
                password=(self.password or "").encode(),
                database=self._database,
                ssl_disabled=True,  # Otherwise each connection loads all of the system's certificates.
                connect_timeout=2,
                read_timeout=5,
                init_command=READS_WAIT,
            )

        replicated = ReplicatedStore(
            functions={name: partial(_on_own_copy, function) for name, function in SQL["eventual"].items()},
            conflicts="latest",
            ruled_out={"empty_node_meets_stale_node": NO_WAY_BACK_TO_QUORUM},
            known_losses=self._crash_losses | self._partition_losses,
            crash_problem=_why_no_primary_component,
        )
        return Clients(connect=connect, store={"set": SQL["set"]}, replicated=replicated)


def _why_no_primary_component(nodes: Sequence[Node]) -> str | None:
    """After a crash of all nodes, Galera goes on by itself only if all have stored one view, of all nodes."""
    views = set()
    for node in nodes:
        try:
            state = (node.data_dir / "data" / "gvwstate.dat").read_text()
        except FileNotFoundError:
            state = ""
        views.add((*re.findall(r"^view_id: .*", state, re.MULTILINE), state.count("member: ")))
    if len(views) == 1 and views.pop()[-1] == len(nodes):
        return None
    return "Galera needs an operator unless all nodes were in its primary component when they crashed"


def _on_own_copy(function: Callable[..., Any], connection: Any, *arguments: Any) -> Any:
    """The session is not changed in `connect`, because a test's own functions may rely on reads that wait."""
    with connection.cursor() as cursor:
        cursor.execute(CHANGES_WAIT)
    return function(connection, *arguments)


def _provider(found: Installation) -> Path:
    prefixes = (found.server.resolve().parents[1], Path("/usr"))
    libraries = [
        path for prefix in prefixes for pattern in PROVIDERS for path in sorted(prefix.glob(pattern))
    ]
    if not libraries:
        raise SOFTWARE.missing("Galera's library")
    return libraries[0]


def _is_synced(api: MariaDbCli) -> bool:
    return api.status().get("wsrep_ready") == "ON"

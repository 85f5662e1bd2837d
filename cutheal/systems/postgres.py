"""PostgreSQL with streaming replication, and with cutheal in the role of its operator."""

import os
import shlex
import signal
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any, Self

from cutheal import ExternalProgram, File, Node, Unsupported
from cutheal.systems.accounts import literally
from cutheal.systems.admin.errors import ServerError
from cutheal.systems.admin.sql_tools import Psql
from cutheal.systems.config_entries import Entry, as_copy
from cutheal.systems.either_mode import SOCKET_DIRECTORY, EitherMode
from cutheal.systems.members import READ_PEERS, number_of, oldest_member, peers_of
from cutheal.systems.postgres_extensions import find_with_extensions
from cutheal.systems.postgres_file import INCLUDES, OF_MACHINE, read_postgresql_conf
from cutheal.systems.postgres_locale import initdb_options
from cutheal.systems.postgres_server import (
    OWN_RULES,
    REJECTION,
    SOFTWARE,
    PostgresServer,
    forget_standby,
    require_streaming,
)
from cutheal.systems.postgres_settings import (
    missing_standbys,
    quoted,
    replication_problem,
    with_changed_standbys,
)
from cutheal.systems.ready_made import UNPRIVILEGED_USER, free_port
from cutheal.systems.settings import all_problems, as_text, is_off, is_on
from cutheal.systems.software import Installation

START = f"""#!/bin/sh
set -e
trap 'exit 130' INT  # bash would go on if the command that it is waiting for exits by itself.
{READ_PEERS}
hosts=$(echo "$peers" | sed 's/.* //' | paste -sd, -)
[ "$hosts" ] || hosts={{host}}
PRIMARY="host=$hosts $PRIMARY"
if [ -e replaced ]; then  # It may have commits that its successor lacks, so it begins anew.
    rm -rf data && mv replaced standby
fi
if [ ! -e data ]; then
    rm -rf new hosts
    if [ {{name}} = "$FIRST" ] || [ -e founder ] && [ ! -e standby ]; then
        eval "$INITDB" --pgdata=new --username=postgres --auth=trust --no-sync
        [ ! -s account.sql ] || "$1" --single -F -D new -c exit_on_error=on postgres < account.sql
        echo "include_if_exists '../cutheal.conf'" >> new/postgresql.conf && sync new/postgresql.conf
    else
        until "$BASEBACKUP" --pgdata=new --checkpoint=fast --dbname="$PRIMARY"; do sleep 0.2; done
        touch new/standby.signal && sync new/standby.signal new
    fi
    mv new data && sync .
fi
if ! grep -qsxF "$hosts" hosts; then  # The data is new, or the members have changed.
    echo "primary_conninfo = '$PRIMARY'" >> data/postgresql.auto.conf && sync data/postgresql.auto.conf
    echo "$hosts" > hosts && sync hosts .
fi
if [ -e demoted ]; then  # It has stopped cleanly, so its successor has all of its log.
    touch data/standby.signal && sync data/standby.signal data && rm demoted
fi
# A crash can leave this file empty. The server then refuses to start, so Debian's service removes it too.
[ -s data/postmaster.pid ] || rm -f data/postmaster.pid
release_segment() {{{{  # A killed server leaves its System V segment, unless that is marked for removal.
    until segment=$(sed -n "1{{{{/^$$\\$/!q}}}};7s/.* //p" data/postmaster.pid) && [ "$segment" ]
    do kill -0 $$ && sleep 0.05 || return; done
    ipcrm -m "$segment"
}}}}
[ -z "$SHARES_IPC" ] || (release_segment 2>/dev/null &)
echo "cutheal: the data directory is ready"
exec "$@" -D data -c hba_file="$PWD/pg_hba.conf"
"""

FENCE = (
    "ALTER SYSTEM SET default_transaction_read_only = on",
    "SELECT pg_reload_conf()",
    "SELECT pg_terminate_backend(pid) FROM pg_stat_activity "
    "WHERE backend_type = 'client backend' AND pid <> pg_backend_pid()",
)

OPEN_WITH_TLS = (
    "with ssl in proxy mode, every user of this machine can reach the server; pass password=, or netns=True"
)

DIVERGED = "forked off current database system timeline"

LACKS_LOG = r"requested WAL segment \w+ has already been removed"

HAS_STARTED = "cutheal: the data directory is ready"

DEFAULT_WAL_SENDERS = 10

RELOADS_HOSTS_SINCE = (13,)

CHANGED_STANDBYS = "changed_standbys.conf"
"""It overrides cutheal.conf, which every start writes again."""

SHARED_MEMORY_SETTINGS = ("shared_memory_type", "dynamic_shared_memory_type")

KEPT_LOG_SETTINGS = ("wal_keep_size", "wal_keep_segments")

LOSS_OF_STANDBY = (
    "A standby never catches up once the primary has recycled the log that it has missed. The setting "
    '"wal_keep_size": "256MB" covers this backlog, but not a larger one. In production, use a replication '
    "slot or an archive."
)
RAISED_KEPT_LOG = (
    "a standby whose log has been recycled, because cutheal raises wal_keep_size to 256MB; to test "
    'PostgreSQL\'s default, run far_behind with settings={"wal_keep_size": 0}'
)

RECEIVED_BYTES = "SELECT greatest(pg_last_wal_receive_lsn(), pg_last_wal_replay_lsn()) - '0/0'"


@dataclass(frozen=True)
class Postgres(PostgresServer, EitherMode):
    """A PostgreSQL primary with one standby. Only a failover or a drill promotes a standby.

    `settings` are those of postgresql.conf, and the locale options of initdb. `extensions` lists the names
    that CREATE EXTENSION has to find, such as "vector". `config_file` is a postgresql.conf. See `ReadyMade`
    for the other arguments.

    cutheal uses `trust` authentication unless you pass `password`. It sets `wal_keep_size=256MB`, so that a
    standby can catch up, and raises `max_wal_senders` for over ten nodes. In proxy mode, the servers listen
    on a Unix socket, and use `dynamic_shared_memory_type=mmap`.

    The default locale is `lc_collate=C` with `lc_ctype=C.UTF-8`. On a machine without the latter, only ASCII
    letters have a case. `locale`, `lc_collate`, `lc_ctype`, `locale_provider`, `icu_locale` and
    `builtin_locale` go to initdb, so an upgrade cannot change them.

    A switchover is a fast shutdown by SIGINT, a promotion, and a start as a standby with the same data. With
    `fail_over(by="partition")`, the old primary gets `default_transaction_read_only = on`, and all of its
    client connections are ended. It does not become a standby before the heal, so
    `target_session_attrs=primary` still selects it, and a `READ WRITE` transaction commits there and is lost.

    A node joins through `pg_basebackup`, from version 13 on. Once it is the primary, a standby that needs log
    from before that backup gets a new copy. A node leaves by a fast shutdown, and a physical slot with its
    name is dropped. A list of names in `synchronous_standby_names` follows both changes.

    Example:
        @pytest.mark.cluster(program=Postgres())
        def test_failover(cluster):
            cluster.fail_over()
            with psycopg.connect(cluster.url) as connection:
                connection.execute("CREATE TABLE orders (id int)")
    """

    name = "PostgreSQL"
    rejection = REJECTION
    stop_signal = signal.SIGINT  # This is a fast shutdown, in which the standbys get the whole log.
    _main_signal = signal.SIGINT

    def _takes_none(self, name: str) -> bool:
        return False

    def _read_entries(self, path: Path) -> Iterable[Entry]:
        return read_postgresql_conf(path)

    def _is_of_machine(self, name: str) -> bool:
        shares_memory = name in SHARED_MEMORY_SETTINGS and not self._uses_namespaces
        return shares_memory or bool(OF_MACHINE.fullmatch(name))

    def _settings_problem(self) -> str | None:
        refused = [*INCLUDES, *(["config_file"] if self.config_file else [])]
        files = ", ".join(name for name in refused if name in self._parameters)
        is_open = not (self._uses_namespaces or self._uses_unix_socket or self.password)
        return all_problems(
            super()._settings_problem(),
            replication_problem(self._parameters, self.nodes - 1),
            OPEN_WITH_TLS if is_open else None,
            f"{files}: name one file with config_file=, and let that include the others" if files else None,
        )

    @property
    def _uses_unix_socket(self) -> bool:
        """PostgreSQL offers no TLS on a Unix socket."""
        return not self._uses_namespaces and not is_on(self._parameters.get("ssl"))

    def upgrade_problem(self, new: Self) -> str | None:
        if new._uses_unix_socket != self._uses_unix_socket:
            return "in proxy mode, ssl decides how the servers are reached; keep it the same"
        return super().upgrade_problem(new)

    def installation(self) -> Installation:
        return find_with_extensions(SOFTWARE, self.bin_dir, self._named_version, self.extensions)

    def programs(self, prefix: str) -> Mapping[str, ExternalProgram]:
        names, port, found = self._names(prefix, "pg"), free_port(5432), self.installation()
        # A standby that was away needs the log that it has missed.
        kept_log: dict[str, Any] = (
            {"wal_keep_size": "256MB"} if found.version >= (13,) else {"wal_keep_segments": 16}
        )
        settings = {
            "port": port,
            "listen_addresses": "*" if self._uses_namespaces else "{host}",
            **self._more_senders,
            # A killed server would leave its files in the machine's /dev/shm.
            **({} if self._uses_namespaces else {"dynamic_shared_memory_type": "mmap"}),
            **kept_log,
        }
        # The command line would override the file.
        settings = {name: value for name, value in settings.items() if name not in self._parameters} | {
            "unix_socket_directories": "",
            **self._parameters_in(self.settings),
        }
        rules = self._hba
        if self._uses_unix_socket:
            directories = [f"../{SOCKET_DIRECTORY}", str(settings["unix_socket_directories"])]
            settings["unix_socket_directories"] = ",".join(filter(None, directories))
            settings |= {"listen_addresses": "", "unix_socket_permissions": "0700"}
            rules = [f"local {database} all {self._auth_method}" for database in ("all", "replication")]
        if is_off(settings.get("default_transaction_read_only")):
            del settings["default_transaction_read_only"]  # The command line would override `FENCE`.
        files = {"start": START, "pg_hba.conf": "\n".join(rules), "account.sql": self._account_file()}
        if "config_file" not in settings:  # On the command line, the names would override `hold_writes`.
            settings.pop("synchronous_standby_names", None)
            standbys = f"synchronous_standby_names = {quoted(self._standby_names([], []))}"
            lines = literally(f"{standbys}\ninclude '{CHANGED_STANDBYS}'\n")
            files["cutheal.conf"] = as_copy(self._entries, lines)
            files[CHANGED_STANDBYS] = File("", overwrite=False)
        options = [f"--{name}={as_text(value, 'on', 'off')}" for name, value in settings.items()]
        locale = [f"--{name}={value}" for name, value in initdb_options(self.settings).items()]
        command = self._command(
            [str(found.server), *options],
            files=files,
            env={
                "PGPASSWORD": literally(self.password or ""),
                "FIRST": names[0],
                "SHARES_IPC": "" if self._uses_namespaces else "yes",
                "INITDB": shlex.join([found.tool("initdb"), *locale]),
                "BASEBACKUP": found.tool("pg_basebackup"),
                # Standbys follow whichever server accepts writes.
                "PRIMARY": f"port={port} user=postgres application_name={{name}} "
                "target_session_attrs=read-write connect_timeout=2",
            },
            port=port,
            unix_socket=f".s.PGSQL.{port}" if self._uses_unix_socket else None,
            user=UNPRIVILEGED_USER,
        )
        connect = partial(Psql, found.tool("psql"), password=self.password, database=self._database)
        server = self._program(command, connect, ready=self._responds, leader=Psql.is_primary, timeout_s=60)
        return dict.fromkeys(names, server)

    @property
    def _more_senders(self) -> dict[str, int]:
        return {"max_wal_senders": 2 * self.nodes} if self.nodes > DEFAULT_WAL_SENDERS else {}

    def _known_losses(self) -> dict[str, str]:
        return super()._known_losses() | ({} if self._raises_kept_log else {"backlog": LOSS_OF_STANDBY})

    def _left_out(self) -> list[str]:
        return [RAISED_KEPT_LOG] if self._raises_kept_log else []

    @property
    def _raises_kept_log(self) -> bool:
        return self._parameters.keys().isdisjoint(KEPT_LOG_SETTINGS)

    def _responds(self, api: Psql) -> bool:
        with self._giving_up_on("FATAL: could not (access file|load library)"):
            return api.value(OWN_RULES + "SELECT 1") == "1"

    def form(self, nodes: Sequence[Node]) -> str | None:
        _follow_added_primary(nodes)
        _rebuild_diverged(nodes)
        self._require_sync(nodes)
        return None

    def log_positions(self, leader: Node, others: Sequence[Node], key: str | None) -> Mapping[Node, int]:
        _follow_added_primary([leader, *others])
        _rebuild_diverged(others)
        return super().log_positions(leader, others, key)

    def failover_problem(self, old: Node, others: Sequence[Node], key: str | None) -> str | None:
        if others and all(map(_needs_new_copy, others)):
            return f"{others[0].name} is a replaced primary, not a standby; heal the cuts, and restart it"
        return super().failover_problem(old, others, key)

    def promote(self, old: Node, others: Sequence[Node]) -> None:
        """Make the old primary read-only if it still runs, and promote the standby that has received most."""
        (old.data_dir / ("demoted" if old.condition == "terminated" else "replaced")).touch()
        for statement in FENCE if old.is_running else ():
            old.api.query(statement)
        self._lead(others)

    def hold_writes(self, leader: Node) -> bool:
        """Make commits wait for a standby that does not exist. The server gets a new copy afterwards."""
        leader.api.query("ALTER SYSTEM SET synchronous_standby_names = 'absent'")
        leader.api.query("SELECT pg_reload_conf()")
        return True

    def after_wipe(self, node: Node, others: Sequence[Node]) -> None:
        if others:
            (node.data_dir / "standby").touch()
        elif node.name == oldest_member(node.plan):
            (node.data_dir / "founder").touch()
        if others and len(others) == len(peers_of(node.plan)):  # Otherwise the primary may only be down.
            self._lead(others)

    def join(self, node: Node, others: Sequence[Node]) -> Iterator[None]:
        """Start a standby from a base backup. When it streams, the other servers learn of it."""
        if self.installation().version < RELOADS_HOSTS_SINCE:
            raise Unsupported("a standby of PostgreSQL 12 learns of a new server only in a restart; use 13")
        parameters = {"max_wal_senders": DEFAULT_WAL_SENDERS, **self._more_senders, **self._parameters}
        if problem := replication_problem(parameters, standbys=len(peers_of(node.plan))):
            raise Unsupported(problem)
        primary = others[0]
        if not primary.api.is_primary():
            raise ServerError("no primary is running")
        yield
        require_streaming(primary, [node])
        self._lead([*others, node])

    def leave(self, node: Node, others: Sequence[Node]) -> Iterator[None]:
        """Stop a server. A primary sends its whole log in the shutdown, and a standby is then promoted."""
        self._require_spare_standby(node, others[0])
        is_primary = _starts_as_primary(node)
        if not is_primary:
            self._rename_standbys(others, without=node)
        elif node.is_running and not others[0].api.is_primary():
            require_streaming(node, others)
        yield
        if is_primary or others[0].api.is_primary():  # Otherwise the primary is only down.
            self._lead(others, without=node)
        for other in others:
            forget_standby(other, node)

    def _lead(self, servers: Sequence[Node], without: Node | None = None) -> None:
        """Make some servers follow the primary among them, after promoting one if need be."""
        self._rename_standbys(servers, without)
        primary = _promote_one(servers)
        for node in servers:
            if node is not primary:
                _follow(node, primary, without)

    def _rename_standbys(self, servers: Sequence[Node], without: Node | None) -> None:
        """Bring `synchronous_standby_names` up to date, if it names members and those have changed."""
        for node in servers:
            removed = [*node.plan.former_links, *([without.name] if without else [])]
            members = sorted({node.name, *peers_of(node.plan)} - {*removed}, key=number_of)
            names, file = self._standby_names(members, removed), node.data_dir / CHANGED_STANDBYS
            if names != self._standby_names([], []) or (file.exists() and file.stat().st_size):
                _append_setting(node, file, f"synchronous_standby_names = {quoted(names)}")

    def _standby_names(self, members: Sequence[str], removed: Sequence[str]) -> str:
        wanted = as_text(self._parameters.get("synchronous_standby_names", ""), "on", "off")
        if "config_file" in self._parameters:  # The names are then on the command line.
            return wanted
        added = [name for name in members if number_of(name) > self.nodes]
        return with_changed_standbys(wanted, added, removed)

    def _missing_standbys(self, standbys: Sequence[str]) -> str | None:
        names = self._standby_names(standbys, [])
        return missing_standbys(self._parameters | {"synchronous_standby_names": names}, standbys)


def _rebuild_diverged(servers: Sequence[Node]) -> None:
    """Give a new copy to each server that has received more than the primary, or that it has replaced."""
    for node in servers:
        if node.has_logged(DIVERGED):
            (node.data_dir / "replaced").touch()
        if _needs_new_copy(node):
            node.restart()


def _needs_new_copy(node: Node) -> bool:
    # Until it has started, `START` is about to make one.
    return (node.data_dir / "replaced").exists() and node.has_logged(HAS_STARTED)


def _promote_one(servers: Sequence[Node]) -> Node:
    if primary := next((node for node in servers if node.api.is_primary()), None):
        return primary
    standbys = list(filter(_is_standby, servers))
    if not standbys:
        raise ServerError("no standby is running")
    best = max(standbys, key=lambda node: int(node.api.value(OWN_RULES + RECEIVED_BYTES) or 0))
    best.api.query(OWN_RULES + "SELECT pg_promote()")
    return best


def _starts_as_primary(node: Node) -> bool:
    """Return what the files of a server say about its role, because it may not respond."""
    marks = ("data/standby.signal", "replaced", "demoted")
    return (node.data_dir / "data").exists() and not any((node.data_dir / mark).exists() for mark in marks)


def _follow_added_primary(servers: Sequence[Node]) -> None:
    """A standby that was away may not know the primary, or need log from before that one's base backup."""
    primary = next((node for node in servers if node.plan.is_added and node.api.is_primary()), None)
    if primary is None:
        return
    for node in servers:
        if node.has_logged(LACKS_LOG) and node is not primary:
            (node.data_dir / "replaced").touch()
        elif node is not primary and not _needs_new_copy(node):
            _follow(node, primary)


def _follow(standby: Node, primary: Node, without: Node | None = None) -> None:
    """Put a primary first in a standby's list. It would wait for minutes for one that has fallen silent."""
    hosts, _, options = standby.api.value(OWN_RULES + "SHOW primary_conninfo").partition(" ")
    peers = [name for name in peers_of(standby.plan) if without is None or name != without.name]
    ordered = sorted(peers, key=lambda name: name != primary.name)
    wanted = f"host={','.join(standby.plan.links[name].host for name in ordered)}"
    if hosts != wanted:
        file = standby.data_dir / "data" / "postgresql.auto.conf"
        _append_setting(standby, file, f"primary_conninfo = '{wanted} {options}'")


def _append_setting(server: Node, path: Path, line: str) -> None:
    # ALTER SYSTEM fails on a standby whose transactions are serializable by default.
    with path.open("a", encoding="utf-8") as file:
        print(line, file=file, flush=True)
        os.fsync(file)
    server.api.query(OWN_RULES + "SELECT pg_reload_conf()")


def _is_standby(node: Node) -> bool:
    return bool(node.api.value(OWN_RULES + "SELECT pg_is_in_recovery()") == "t")

"""PostgreSQL under Patroni, with etcd as its configuration store."""

import json
import re
import shlex
import signal
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path
from typing import Any

from cutheal import (
    Command,
    ExternalProgram,
    HttpClient,
    Node,
    NodePlan,
    NotInstalled,
    ProgramError,
    Unreachable,
    Unsupported,
)
from cutheal.systems import etcd, postgres_file, postgres_server
from cutheal.systems.accounts import literally
from cutheal.systems.admin.errors import ServerError
from cutheal.systems.admin.sql_tools import Psql
from cutheal.systems.admin.transport import TIMEOUT_REAL_S
from cutheal.systems.config_entries import Entry, as_copy, as_json, verbatim
from cutheal.systems.patroni_file import (
    CUSTOM_CONF,
    DYNAMIC,
    PARAMETERS,
    is_parameter,
    is_portable,
    read_patroni_yml,
    setting_of,
)
from cutheal.systems.postgres_extensions import find_with_extensions
from cutheal.systems.postgres_locale import initdb_options, without_initdb_settings
from cutheal.systems.postgres_server import REJECTION, PostgresServer, forget_standby, require_streaming
from cutheal.systems.postgres_settings import as_parameters, missing_standbys
from cutheal.systems.ready_made import (
    UNPRIVILEGED_USER,
    free_port,
    host_of,
    majority_problem,
)
from cutheal.systems.settings import all_problems, as_count, flattened, is_off, is_on, nested, unquoted
from cutheal.systems.software import Installation, Software
from cutheal.systems.versions import NamedVersion, Version, dotted

SOFTWARE = Software(
    name="Patroni",
    executables=["patroni"],
    install="apt install patroni python3-etcd etcd-server postgresql",
    oldest=(2, 1),
)

POSTGRES = replace(postgres_server.SOFTWARE, example="postgresql 17")

TIMEOUTS = {"ttl": 20, "loop_wait": 2, "retry_timeout": 9}
"""The shortest lease that Patroni allows. `speed=` cannot shorten the wait for it."""

PATRONI_SETTINGS = frozenset(
    {
        *TIMEOUTS,
        "check_timeline",
        "failsafe_mode",
        "ignore_slots",
        "master_start_timeout",
        "master_stop_timeout",
        "max_timelines_history",
        "maximum_lag_on_failover",
        "maximum_lag_on_syncnode",
        "member_slots_ttl",
        "postgresql",
        "primary_start_timeout",
        "primary_stop_timeout",
        "slots",
        "synchronous_mode",
        "synchronous_mode_strict",
        "synchronous_node_count",
    }
)
"""The names in Patroni's dynamic configuration. Any other setting is one of PostgreSQL."""

NULLABLE_SETTINGS = (
    "check_timeline",
    "failsafe_mode",
    "ignore_slots",
    "postgresql",
    "slots",
    "synchronous_mode",
    "synchronous_mode_strict",
)
"""YAML's null means off or empty in these, as for a slot without options. The others are numbers."""

LOCAL_SECTIONS = (
    "bootstrap",
    "ctl",
    "etcd",
    "etcd3",
    "log",
    "restapi",
    "standby_cluster",
    "tags",
    "watchdog",
)
"""PostgreSQL would take a name in one of these for that of an extension, and Patroni would never see it."""

REJOINING = {
    "use_pg_rewind": True,
    "remove_data_directory_on_rewind_failure": True,
    "remove_data_directory_on_diverged_timelines": True,
}

START = """#!/bin/sh
pg_ctl=$2
stop() {{  # Patroni stops PostgreSQL and gives up its lease, unless it is in maintenance mode.
    kill $!
    wait $!
    status=$?
    [ ! -e data/postmaster.pid ] || "$pg_ctl" stop --pgdata=data --mode=fast
    exit $status
}}
"$1" patroni.yml &
trap stop TERM
wait $!
status=$?
"$pg_ctl" stop --pgdata=data --mode=immediate  # Without Patroni, the node must not seem to be alive.
exit $status
"""


class PatroniApi(Psql):
    """The `node.api` of the PostgreSQL nodes of `Patroni`. `rest` is a client for Patroni's REST API.

    Example:
        assert node.api.rest.get("/patroni").json()["state"] == "running"
    """

    def __init__(self, tool: str, node: NodePlan, password: str | None, database: str) -> None:
        super().__init__(tool, node, password, database)
        self.rest = HttpClient(f"http://{node.host}:{free_port(8008)}", TIMEOUT_REAL_S)

    def close(self) -> None:
        """Close the connections to the REST API."""
        self.rest.close()


@dataclass(frozen=True)
class Patroni(PostgresServer):
    """Two PostgreSQL servers that Patroni manages, and three etcd members.

    `settings` are those of Patroni's dynamic configuration, and those of postgresql.conf. `bin_dir` may have
    Patroni, PostgreSQL, etcd, or several of them. `version` is that of Patroni, or with a name, as in
    "postgresql 16", that of PostgreSQL. `config_file` is a patroni.yml, or the output of `patronictl
    show-config`. See `Postgres` and `ReadyMade` for the other arguments.

    cutheal sets `ttl: 20`, `loop_wait: 2` and `retry_timeout: 9`, and turns the watchdog off, which could
    reboot your machine. So that an old primary can join again, it enables `use_pg_rewind`, data checksums and
    both `remove_data_directory_on_*`. Authentication and locale are those of `Postgres`. `speed=` is refused,
    because Patroni compares PostgreSQL's start time with the real one.

    A switchover is a `POST /switchover`. Patroni restarts an isolated primary as a standby, which ends its
    connections. A node joins by starting. It leaves by stopping, after which its key takes up to `ttl` to
    expire, and its slot is dropped. The etcd members are fixed.

    Example:
        @pytest.mark.cluster(program=Patroni(settings={"synchronous_mode": True}))
        def test_failover(cluster):
            cluster.fail_over()
            with psycopg.connect(cluster.url) as connection:
                connection.execute("CREATE TABLE orders (id int)")
    """

    name = "Patroni"
    rejection = (
        rf"{REJECTION}|Removing (\w+ )+parameter.*|(?<=WARNING: )Value=.* violates the rule.*"
        r"|(?<=^ValueError: )invalid literal.*"
    )
    max_speed = 1
    why_no_faster = "Patroni compares PostgreSQL's start time with the real one in /proc"
    takes_lists = True
    _main_signal = signal.SIGTERM  # Its unit has KillMode=process.

    def _takes_none(self, name: str) -> bool:
        return _is_dynamic(name) and name.partition(".")[0] in NULLABLE_SETTINGS

    def _read_entries(self, path: Path) -> Iterable[Entry]:
        return read_patroni_yml(path, [*PATRONI_SETTINGS, "standby_cluster"])

    def _key(self, name: str) -> str:
        return super()._key(setting_of(name))

    def _is_of_machine(self, name: str) -> bool:
        return name in postgres_file.INCLUDES or bool(postgres_file.OF_MACHINE.fullmatch(name))

    def _adapt(self, entry: Entry) -> Entry | None:
        return super()._adapt(entry) if is_parameter(entry.name) or is_portable(entry.name) else None

    @property
    def _all_settings(self) -> dict[str, Any]:
        of_file = {
            setting_of(name): value
            for name, value, _ in self._entries
            if is_parameter(name) or (name.startswith(DYNAMIC) and _is_dynamic(setting_of(name)))
        }
        return of_file | flattened(self.settings)

    def _crash_problem(self, nodes: Sequence[Node]) -> str | None:
        for node in nodes:
            with suppress(FileNotFoundError):
                if not (node.data_dir / "data" / "postmaster.pid").stat().st_size:
                    return "Patroni needs an operator to remove an empty postmaster.pid"
        return None

    def _settings_problem(self) -> str | None:
        problems = []
        if local := [name for name in self._parameters if name.partition(".")[0] in LOCAL_SECTIONS]:
            expected = "a dynamic setting of Patroni, such as ttl, or one of PostgreSQL"
            problems.append(f"{', '.join(local)}: expected {expected}")
        if lists := [name for name, value in self._parameters.items() if isinstance(value, list | tuple)]:
            problems.append(f"{', '.join(lists)}: expected the value as a string, as postgresql.conf has it")
        if (
            self.nodes > 1
            and str(self._parameters.get("default_transaction_isolation")).lower() == "serializable"
        ):
            problems.append(
                "default_transaction_isolation: Patroni could not query a standby; set it in your sessions"
            )
        return all_problems(*problems, *_dynamic_problems(self._dynamic), super()._settings_problem())

    @property
    def _dynamic(self) -> dict[str, Any]:
        """Its settings for Patroni itself, as YAML would read them."""
        return nested(
            {name: _as_yaml(value) for name, value in self._all_settings.items() if _is_dynamic(name)}
        )

    def _parameters_in(self, settings: Mapping[str, Any]) -> dict[str, Any]:
        own = {
            name.removeprefix(PARAMETERS): value
            for name, value in flattened(settings).items()
            if not _is_dynamic(name)
        }
        return super()._parameters_in(own)

    def _missing_standbys(self, standbys: Sequence[str]) -> str | None:
        if not self._dynamic.get("synchronous_mode"):
            return super()._missing_standbys(standbys)
        # Patroni chooses the names. Only in its strict mode does it insist on a standby.
        strict = self._parameters | {"synchronous_standby_names": "*"}
        if self._dynamic.get("synchronous_mode_strict") and missing_standbys(strict, standbys):
            return (
                "synchronous_mode_strict allows no commit without a standby; have 3 running, as with nodes=3"
            )
        return None

    def _synchronous_setting(self) -> str | None:
        # Without the strict mode, a primary whose standbys are away commits alone.
        missing = (
            name for name in ("synchronous_mode", "synchronous_mode_strict") if not self._dynamic.get(name)
        )
        return " with ".join(f'"{name}": True' for name in missing) or None

    def installation(self) -> Installation:
        parts = (SOFTWARE, POSTGRES, etcd.SOFTWARE)
        if self.bin_dir is not None and not any(software.is_in(self.bin_dir) for software in parts):
            raise NotInstalled(f"bin_dir: there is no executable patroni, postgres or etcd in {self.bin_dir}")
        named = None if self._named_postgres else self._named_version
        try:
            return SOFTWARE.find(self._bin_dir_of(SOFTWARE), named)
        except ProgramError as error:
            if named is None or named.numbers < POSTGRES.oldest:
                raise
            remedy = f'for a version of PostgreSQL, write "postgresql {dotted(named.numbers)}"'
            raise ProgramError(f"{str(error).partition('; ')[0]}; {remedy}") from None

    def _named_installation(self) -> Installation:
        patroni = self.installation()
        return self._postgres() if self._named_postgres else patroni

    @property
    def _named_postgres(self) -> NamedVersion | None:
        named = self._named_version
        return named if named and named.product == POSTGRES.name.lower() else None

    def programs(self, prefix: str) -> Mapping[str, ExternalProgram]:
        patroni, postgres = self.installation(), self._postgres()
        if self._dynamic.get("synchronous_mode") == "quorum" and patroni.version < (4,):
            raise self._cannot_form(f"{patroni} has no quorum mode; install version 4")
        # `cluster.leader()` is PostgreSQL's primary, so etcd does not report its own.
        store = {name: replace(member, leader=None) for name, member in self._etcd().programs(prefix).items()}
        command = Command(
            ["./start", str(patroni.server), postgres.tool("pg_ctl")],
            files={
                "start": START,
                "patroni.yml": as_json(self._with_file(self._config(list(store), postgres))),
                "custom.conf": as_copy(entry for entry in self._entries if entry.line),
                "account.sql": self._account_file(),
            },
            env=_login_variables(self.password) if self.password else {},
            netns=True,
            port=free_port(5432),
            sometimes_closed=[""],  # Patroni stops and starts PostgreSQL.
            user=UNPRIVILEGED_USER,
        )
        connect = partial(PatroniApi, postgres.tool("psql"), password=self.password, database=self._database)
        releases = f"{patroni.release} with {postgres.release}"
        member = self._program(
            command, connect, version=releases, ready=_is_healthy, leader=_is_primary, timeout_s=9
        )
        return dict.fromkeys(self._names(prefix, "pg"), member) | store

    def _with_file(self, config: Mapping[str, Any]) -> dict[str, Any]:
        """Add the entries of the file in their own sections, on which their precedence depends."""
        of_file = {name: verbatim(value) for name, value, line in self._entries if not line}
        if any(entry.line for entry in self._entries):
            of_file[CUSTOM_CONF] = "{data_dir}/custom.conf"
        return nested(flattened(config) | of_file, innermost=["parameters"])

    def _config(self, etcd_names: Sequence[str], postgres: Installation) -> dict[str, Any]:
        dynamic = self._dynamic
        own = dynamic.pop("postgresql", {})
        own["parameters"] = {"unix_socket_directories": "", **self._parameters_in(self.settings)}
        # Those in the section `postgresql` stay dynamic only, so that the REST API can change them.
        parameters = as_parameters(
            {
                name: value
                for name, value in self.settings.items()
                if name.partition(".")[0] not in PATRONI_SETTINGS
            }
        )
        locale = [{name: value} for name, value in initdb_options(self.settings).items()]
        rest_port, account = free_port(8008), {"username": "postgres"}
        return {
            "scope": "cutheal",
            "name": "{name}",
            "restapi": {"listen": f"0.0.0.0:{rest_port}", "connect_address": f"{{host}}:{rest_port}"},
            "etcd3": {"hosts": [f"{host_of(name)}:{free_port(2379)}" for name in etcd_names]},
            "watchdog": {"mode": "off"},  # It would reboot the real machine.
            "bootstrap": {
                "dcs": {**TIMEOUTS, **dynamic, "postgresql": {**REJOINING, **own}},
                "post_bootstrap": shlex.join([postgres.tool("psql"), "-Xq", "--file=account.sql"]),
                "initdb": ["no-sync", "data-checksums", *locale],
            },
            "postgresql": {
                "listen": "0.0.0.0:{port}",
                "connect_address": "{address}",
                "bin_dir": str(Path(postgres.tool("pg_ctl")).resolve().parent),
                "data_dir": "{data_dir}/data",
                "pgpass": "{data_dir}/pgpass",
                "authentication": {"superuser": account, "replication": account},
                "pg_hba": self._hba,
                # Unlike those above, these can change in an upgrade.
                "parameters": without_initdb_settings(parameters),
                "basebackup": [{"checkpoint": "fast"}],
            },
        }

    def serves_clients(self, node: str) -> bool:
        return node.rstrip("0123456789").endswith("pg")

    def form(self, nodes: Sequence[Node]) -> str | None:
        servers = [node for node in nodes if self.serves_clients(node.name)]
        self._require_sync(servers)
        return self._why_not_electable(servers) or self._etcd().form(
            [node for node in nodes if node not in servers]
        )

    def failover_problem(self, old: Node, others: Sequence[Node], key: str | None) -> str | None:
        servers = [node for node in others if self.serves_clients(node.name)]
        if not old.is_running and servers and self._lacks_synchronous_standby(_members_among(servers)):
            return "in synchronous_mode, Patroni promotes only a synchronous standby, and there is none"
        store = list(self._etcd().programs(old.name.rpartition("pg")[0]))
        return majority_problem("etcd members", store, others) or super().failover_problem(old, others, key)

    def hand_over(self, old: Node, others: Sequence[Node], key: str | None) -> bool:
        if _is_primary(old.api):
            with suppress(Unreachable):  # It responds only when the switchover is complete.
                old.api.rest.ask("POST", "/switchover", {}, body=json.dumps({"leader": old.name}))
        return True

    def log_positions(self, leader: Node, others: Sequence[Node], key: str | None) -> Mapping[Node, int]:
        servers = [node for node in (leader, *others) if self.serves_clients(node.name)]
        if reason := self._why_not_electable(servers):
            raise ServerError(reason)
        return super().log_positions(leader, others, key)

    def _why_not_electable(self, servers: Sequence[Node]) -> str | None:
        """A member can win an election only when the configuration store has caught up with its state."""
        members = _members_among(servers)
        if reason := _why_not_running(members, len(servers)):
            return reason
        if len(servers) > 1 and self._lacks_synchronous_standby(members):
            return "Patroni has not chosen a synchronous standby"
        return None

    def _lacks_synchronous_standby(self, members: Sequence[Mapping[str, Any]]) -> bool:
        roles = {member["role"] for member in members}
        return bool(self._dynamic.get("synchronous_mode")) and not roles & {"sync_standby", "quorum_standby"}

    def after_wipe(self, node: Node, others: Sequence[Node]) -> None:
        if not self.serves_clients(node.name):
            self._etcd().after_wipe(node, [other for other in others if not self.serves_clients(other.name)])

    def join(self, node: Node, others: Sequence[Node]) -> Iterator[None]:
        """Start a member, which copies the leader, and wait until it could be elected."""
        primary = _require_primary(self._servers_beside(node, others))
        yield
        require_streaming(primary, [node])
        if reason := _why_not_running(_members_among([primary, node]), 2):
            raise ServerError(reason)

    def leave(self, node: Node, others: Sequence[Node]) -> Iterator[None]:
        """Stop a member, after a switchover if it leads, and wait until its key has expired."""
        servers = self._servers_beside(node, others)
        self._require_spare_standby(node, servers[0])
        if node.is_running and not _is_primary(servers[0].api):
            self.hand_over(node, servers, None)
            _require_primary(servers)
        yield
        primary = _require_primary(servers)
        if any(member["name"] == node.name for member in _members_among([primary, node])):
            raise ServerError(f"Patroni still lists {node.name}")
        names = re.findall(r"[\w.-]+", primary.api.value("SHOW synchronous_standby_names"))
        if self._dynamic.get("synchronous_mode") and node.name in names:
            raise ServerError(f"{node.name} is still a synchronous standby")
        forget_standby(primary, node)

    def _servers_beside(self, changed: Node, others: Sequence[Node]) -> list[Node]:
        """Return the PostgreSQL nodes among the others. Raises Unsupported if the change is impossible."""
        if not self.serves_clients(changed.name):
            raise Unsupported(
                "Patroni's etcd members are fixed; use kill() and restart(wipe=True) to replace one"
            )
        if servers := [node for node in others if self.serves_clients(node.name)]:
            return servers
        raise Unsupported("no other PostgreSQL server is running; restart one first")

    def _postgres_version(self) -> Version:
        return self._postgres().version

    def _postgres(self) -> Installation:
        return find_with_extensions(
            POSTGRES, self._bin_dir_of(POSTGRES), self._named_postgres, self.extensions
        )

    def _etcd(self) -> etcd.Etcd:
        return etcd.Etcd(bin_dir=self._bin_dir_of(etcd.SOFTWARE))

    def _bin_dir_of(self, software: Software) -> str | Path | None:
        return self.bin_dir if software.is_in(self.bin_dir) else None


def _dynamic_problems(dynamic: Mapping[str, Any]) -> Iterator[str]:
    if not isinstance(dynamic.get("postgresql", {}), dict):
        yield f"postgresql: expected a dict, got {dynamic['postgresql']!r}"
    if dynamic.get("synchronous_mode") not in (None, True, False, "quorum"):
        yield f"synchronous_mode: expected on, off or quorum, got {dynamic['synchronous_mode']!r}"


def _is_dynamic(name: str) -> bool:
    return name.partition(".")[0] in PATRONI_SETTINGS and not name.startswith(PARAMETERS)


def _as_yaml(value: Any) -> Any:
    """Return the number or the boolean that a word stands for. Patroni would take "off" for true."""
    if (number := as_count(value)) is not None:
        return number
    return is_on(value) if is_on(value) or is_off(value) else unquoted(value)


def _login_variables(password: str) -> dict[str, str]:
    """These replace the section `authentication` of the configuration, which other users can read."""
    login = {"USERNAME": "postgres", "PASSWORD": literally(password)}
    return {f"PATRONI_{role}_{name}": login[name] for role in ("SUPERUSER", "REPLICATION") for name in login}


def _is_healthy(api: PatroniApi) -> bool:
    return api.rest.get("/health").ok


def _is_primary(api: PatroniApi) -> bool:
    status = api.rest.document("/patroni")
    return status.get("state") == "running" and status.get("role") in ("master", "primary")


def _require_primary(servers: Sequence[Node]) -> Node:
    """Return the first server, which is the leader if one of them is. Raises ServerError otherwise."""
    if not _is_primary(servers[0].api):
        raise ServerError("no other member leads yet")
    return servers[0]


def _why_not_running(members: Sequence[Mapping[str, Any]], expected: int) -> str | None:
    running = sum(member.get("state") in ("running", "streaming") for member in members)
    return f"Patroni lists {running} of {expected} members as running" if running < expected else None


def _members_among(servers: Sequence[Node]) -> list[Mapping[str, Any]]:
    """Return what the configuration store says about some servers."""
    names = [node.name for node in servers]
    members = servers[0].api.rest.document("/cluster")["members"]
    return [member for member in members if member["name"] in names]

"""What `Postgres` and `Patroni` have in common."""

from collections.abc import Mapping, Sequence
from dataclasses import KW_ONLY, dataclass
from functools import partial
from typing import Any, Self

from cutheal import (
    SQL,
    Clients,
    File,
    HostPort,
    Node,
    NodePlan,
    ProgramError,
    Refused,
    ReplicatedStore,
    Unreplicated,
    Unsupported,
)
from cutheal.systems import libpq
from cutheal.systems.accounts import WithAccount
from cutheal.systems.admin.errors import ServerError
from cutheal.systems.config_file import WithConfigFile
from cutheal.systems.members import count_replicas, peers_of
from cutheal.systems.postgres_extensions import parse_extensions
from cutheal.systems.postgres_locale import initdb_options, without_initdb_settings
from cutheal.systems.postgres_settings import as_parameters, missing_standbys
from cutheal.systems.ready_made import (
    BRING_BACK,
)
from cutheal.systems.settings import is_off, is_on
from cutheal.systems.software import Software, client_library
from cutheal.systems.versions import Version

SOFTWARE = Software(
    name="PostgreSQL",
    executables=["postgres"],
    install="apt install postgresql",
    oldest=(12,),
    directories=["/usr/lib/postgresql/*/bin", "/usr/pgsql-*/bin"],
    packages=["postgresql"],
    example="17",
)

REJECTION = (
    r"(?<=FATAL:  )(unrecognized configuration parameter|invalid value for parameter|parameter \S+ requires"
    r"|\S+ (\S+ )?is outside the valid range).*"
    r"|(?<=initdb: )(unrecognized option|error: .*(locale|encoding|ICU)).*"
)

HOLE_IN_LOG = (
    "After a failed sync, PostgreSQL recovers from log that is only in the page cache, so the next reboot "
    'leaves a hole. A standby that stops there repeats "invalid record length", and needs a new base backup.'
)

OWN_RULES = "SET TRANSACTION ISOLATION LEVEL READ COMMITTED; SET LOCAL statement_timeout = 0; "
"""Precedes cutheal's statements. The settings may make transactions serializable, which a standby refuses."""

WAIT_FOR_STANDBYS = """
SET LOCAL statement_timeout = 0;
DO $$
DECLARE
    committed pg_lsn := pg_current_wal_flush_lsn();
    deadline timestamptz := clock_timestamp() + interval '2 seconds';
BEGIN
    WHILE {standbys} > (
        SELECT count(*) FROM pg_stat_replication WHERE state = 'streaming' AND flush_lsn >= committed
    ) LOOP
        IF clock_timestamp() > deadline THEN
            RAISE 'not all standbys are in sync';
        END IF;
        PERFORM pg_sleep(0.01), pg_stat_clear_snapshot();
    END LOOP;
END $$
"""
"""Waits as a synchronous commit does, but without changing how the server treats the test's own commits."""

STANDBY_POSITIONS = """
SELECT application_name, coalesce(flush_lsn - '0/0', 0) FROM pg_stat_replication WHERE state = 'streaming'
"""

FORGET_STANDBY = """
SELECT pg_terminate_backend(pid) FROM pg_stat_replication WHERE application_name = '{name}';
SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots
WHERE slot_type = 'physical' AND slot_name = translate(lower('{name}'), '-.', '__')
"""
"""A slot would keep the log forever. It is in use until the sender for a silent standby has been ended."""

FLUSH = "SET LOCAL synchronous_commit = local; SELECT pg_logical_emit_message(true, 'cutheal', 'flushed')"
"""Standbys receive only what is on the primary's disk, for which a commit need not have waited."""


@dataclass(frozen=True)
class PostgresServer(WithConfigFile, WithAccount):
    """The base class of systems that consist of a PostgreSQL primary and its standbys."""

    nodes: int = 2
    _: KW_ONLY
    extensions: Sequence[str] = ()

    client_errors = ("psycopg:Error", "psycopg2:Error", "asyncpg:PostgresError", "asyncpg:InterfaceError")
    # A session ends with FATAL too, so these are only the words of a server that cannot start.
    last_words = (
        r"(?<=FATAL:  )(could not (access|load|map|create|open (log|directory))|private key file"
        r"|WAL \w+ .*wal_level|parameter \S+ cannot|.* must be (at least|less than)|.*recovery.target).*"
        r"|(?<=^postgres: )(.* must be |could not access ).*"
        r"|(?<=LOG:  ).*(?=(\n.*){1,20}FATAL:  configuration file .* contains errors)"
    )
    needs_majority = False
    _highest_minor = 29
    reserved = ("port", "listen_addresses", "data_directory", "hba_file", "primary_conninfo")

    def __post_init__(self) -> None:
        super().__post_init__()
        try:
            object.__setattr__(self, "extensions", parse_extensions(self.extensions))
        except ValueError as error:
            raise ProgramError(f"{type(self).__name__}: extensions: {error}") from None

    def _settings_problem(self) -> str | None:
        if is_on(self._parameters.get("default_transaction_read_only")):
            return (
                "default_transaction_read_only has to stay off, because it marks a server that is no primary"
            )
        return None

    @property
    def _parameters(self) -> dict[str, Any]:
        """All of the user's settings for postgresql.conf."""
        return self._parameters_in(self._all_settings)

    def _parameters_in(self, settings: Mapping[str, Any]) -> dict[str, Any]:
        return without_initdb_settings(as_parameters(settings))

    def url(self, addresses: Sequence[HostPort]) -> str:
        # libpq also takes the servers before the path, but SQLAlchemy and Python's own parser do not.
        hosts, ports = (",".join(map(str, column)) for column in zip(*addresses, strict=True))
        query = f"host={hosts}&port={ports}&target_session_attrs=read-write"
        return f"postgresql://{self._userinfo('postgres')}/{self._database}?{query}"

    def primary_url(self, address: HostPort) -> str:
        return f"postgresql://{self._userinfo('postgres')}{address}/{self._database}"

    @property
    def _database(self) -> str:
        return str(self.database or "postgres")

    @property
    def _hba(self) -> list[str]:
        return [f"host {database} all all {self._auth_method}" for database in ("all", "replication")]

    @property
    def _auth_method(self) -> str:
        return "md5" if self.password else "trust"  # It uses SCRAM if the password is stored that way.

    def _account_file(self) -> File:
        """Return the statements for a new primary. The user is a superuser, as in PostgreSQL's own image."""
        user = self.user or "postgres"
        statements = [] if user == "postgres" else [f'CREATE ROLE "{user}" LOGIN SUPERUSER']
        if self.password:
            secret = "".join(f"\\x{byte:02x}" for byte in self.password.encode())
            statements += [f"ALTER ROLE \"{role}\" PASSWORD E'{secret}'" for role in ("postgres", user)]
        if self._database != "postgres":
            statements.append(f'CREATE DATABASE "{self._database}" OWNER "{user}"')
        return File("".join(f"{statement};\n" for statement in statements), mode=0o600)

    def write(self, leader: Node, others: Sequence[Node], key: str | None) -> None:
        leader.api.write()

    def log_positions(self, leader: Node, others: Sequence[Node], key: str | None) -> Mapping[Node, int]:
        flushed = _streaming_standbys(leader)
        standbys = {node: int(flushed.get(node.name, 0)) for node in others if self.serves_clients(node.name)}
        return standbys | {leader: int(leader.api.value("SELECT pg_current_wal_flush_lsn() - '0/0'"))}

    def failover_problem(self, old: Node, others: Sequence[Node], key: str | None) -> str | None:
        servers = [node.name for node in others if self.serves_clients(node.name)]
        if not servers:
            return f"no standby could take over; {BRING_BACK}"
        if problem := self._missing_standbys(servers[1:]):
            return problem
        old.api.query(OWN_RULES + FLUSH)  # `log_positions` comes next, and counts only what is flushed.
        return None

    def _missing_standbys(self, standbys: Sequence[str]) -> str | None:
        return missing_standbys(self._parameters, standbys)

    def _require_spare_standby(self, leaving: Node, primary: Node) -> None:
        """Raise Unsupported if commits would wait forever once a server has left."""
        if problem := self._missing_standbys(
            [name for name in peers_of(leaving.plan) if name != primary.name]
        ):
            raise Unsupported(f"{leaving.name} cannot be removed: {problem}")

    def upgrade_problem(self, new: Self) -> str | None:
        if initdb_options(new.settings) != initdb_options(self.settings):
            return "the locale is fixed when the data directory is created; keep it the same"
        if dropped := sorted({*self.extensions} - {*new.extensions}):
            return f"the data may need the extension {dropped[0]}; keep that in extensions="
        old_major, new_major = self._postgres_version()[0], new._postgres_version()[0]
        if old_major == new_major:
            return None
        return f"PostgreSQL {new_major} can neither read the files of {old_major} nor replicate from it"

    def clients(self) -> Clients:
        psycopg = client_library("psycopg", '"psycopg[binary]"')

        account: dict[str, Any] = {"password": self.password, "database": self._database}

        def connect(node: NodePlan) -> Any:
            connection = libpq.connect(psycopg, node, **account)
            connection.node_plan = node
            return connection

        def add(connection: Any, key: str, value: int) -> None:
            SQL["set"]["add"](connection, key, value)
            standbys = count_replicas(connection, self.nodes - 1)
            if len(connection.execute(STANDBY_POSITIONS).fetchall()) < standbys:
                connection.rollback()
                raise Unreplicated
            connection.execute(WAIT_FOR_STANDBYS.format(standbys=standbys), prepare=False)
            connection.commit()

        def read(connection: Any, key: str) -> Any:
            (is_read_only,) = connection.execute("SHOW transaction_read_only").fetchone()
            connection.rollback()
            if is_read_only == "on":
                raise Refused("a standby may be behind")
            return SQL["set"]["read"](connection, key)

        return Clients(
            connect=connect,
            store={"set": {**SQL["set"], "add": add, "read": read}},
            replicated=ReplicatedStore(
                functions=SQL["eventual"],
                connect=partial(libpq.connect_with_timeout, psycopg, **account),
                conflicts="latest",
                known_losses=self._known_losses(),
                housekeeping=lambda node: node.api.query(OWN_RULES + "CHECKPOINT"),
                left_out=self._left_out(),
                crash_problem=self._crash_problem,
            ),
        )

    def _crash_problem(self, nodes: Sequence[Node]) -> str | None:
        return None

    def _known_losses(self) -> dict[str, str]:
        losses = {"failed_sync": HOLE_IN_LOG}
        level = self._parameters.get("synchronous_commit")
        if is_off(level):
            losses["restart"] = (
                'A kill loses the latest commits. The setting "synchronous_commit": "on" prevents that.'
            )
        if unsafe := [name for name in ("fsync", "full_page_writes") if is_off(self._parameters.get(name))]:
            remedy = " with ".join(f'"{name}": "on"' for name in unsafe)
            losses["power_loss"] = (
                f"A power loss can lose commits, and corrupt the files. The setting {remedy} prevents that."
            )
        remedies = [self._synchronous_setting()]
        if is_off(level) or str(level).lower() == "local":
            remedies.append('"synchronous_commit": "on"')
        if remedy := " with ".join(filter(None, remedies)):
            losses["failover"] = (
                "A commit can succeed before any standby has it, so a failover discards the commits that the "
                f"new primary had not received. The setting {remedy} prevents that."
            )
        return losses

    def _left_out(self) -> list[str]:
        """Return the entries of `ReplicatedStore.left_out`."""
        return []

    def _synchronous_setting(self) -> str | None:
        """Return the setting that makes a commit wait for a standby, unless it has that already."""
        if self._parameters.get("synchronous_standby_names"):
            return None
        return '"synchronous_standby_names": "ANY 1 (*)"'

    def _postgres_version(self) -> Version:
        return self.installation().version

    def _require_sync(self, servers: Sequence[Node]) -> None:
        """Raise ServerError unless there is one primary, and all standbys have what it has committed."""
        primaries = [node for node in servers if node.api.is_primary()]
        if len(primaries) != 1:
            raise ServerError(f"{len(primaries)} servers are primaries")
        standbys = [node for node in servers if node not in primaries]
        if problem := self._missing_standbys([node.name for node in standbys]):
            raise self._cannot_form(problem)
        _end_retry_pauses(primaries[0], standbys)
        primaries[0].api.query(OWN_RULES + FLUSH)
        primaries[0].api.query(WAIT_FOR_STANDBYS.format(standbys=len(standbys)))


def _streaming_standbys(primary: Node) -> dict[str, str]:
    """Return the name of each standby that a primary streams to, and how much log it has flushed."""
    return dict(primary.api.query(OWN_RULES + STANDBY_POSITIONS))


def _end_retry_pauses(primary: Node, standbys: Sequence[Node]) -> None:
    """Make the standbys that do not stream connect now. Any reload does that, and no setting has to change.

    A standby that has started before its primary would otherwise pause for five seconds, at each crash point.
    """
    streaming = _streaming_standbys(primary)
    for node in standbys:
        if node.name not in streaming:
            node.api.query(OWN_RULES + "SELECT pg_reload_conf()")


def require_streaming(primary: Node, standbys: Sequence[Node]) -> None:
    """Raise ServerError unless one of some standbys has caught up with a primary, and follows it."""
    streaming = _streaming_standbys(primary)
    if not any(node.name in streaming for node in standbys):
        raise ServerError(f"{primary.name} does not stream to {' or '.join(node.name for node in standbys)}")


def forget_standby(server: Node, standby: Node) -> None:
    """Drop what a server keeps for a standby that has left."""
    server.api.query(OWN_RULES + FORGET_STANDBY.format(name=standby.name))

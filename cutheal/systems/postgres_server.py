"""What `Postgres` and `Patroni` have in common."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Self

from cutheal import SQL, Clients, HostPort, Node, NodePlan, Refused, Unreplicated
from cutheal.systems.admin.errors import ServerError
from cutheal.systems.ready_made import ReadyMade
from cutheal.systems.software import Software, Version, client_library

SOFTWARE = Software(
    name="PostgreSQL",
    executables=["postgres"],
    install="apt install postgresql",
    oldest=(12,),
    directories=["/usr/lib/postgresql/*/bin", "/usr/pgsql-*/bin"],
)

HBA = ["host all all all trust", "host replication all all trust"]

REJECTION = (
    r"(?<=FATAL:  )(unrecognized configuration parameter|invalid value for parameter|parameter \S+ requires"
    r"|\S+ (\S+ )?is outside the valid range).*"
)

WAIT_FOR_STANDBYS = """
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

FLUSH = "SET LOCAL synchronous_commit = local; SELECT pg_logical_emit_message(true, 'cutheal', 'flushed')"
"""Standbys receive only what is on the primary's disk, for which a commit need not have waited."""


@dataclass(frozen=True)
class PostgresServer(ReadyMade):
    """The base class of systems that consist of a PostgreSQL primary and its standbys."""

    nodes: int = 2

    client_errors = ("psycopg:Error", "psycopg2:Error", "asyncpg:PostgresError", "asyncpg:InterfaceError")
    needs_majority = False
    reserved = ("port", "listen_addresses", "data_directory", "hba_file", "primary_conninfo")

    def url(self, addresses: Sequence[HostPort]) -> str:
        # libpq also takes the servers before the path, but SQLAlchemy and Python's own parser do not.
        hosts, ports = (",".join(map(str, column)) for column in zip(*addresses, strict=True))
        return f"postgresql://postgres@/postgres?host={hosts}&port={ports}&target_session_attrs=read-write"

    def write(self, leader: Node, others: Sequence[Node], key: str | None) -> None:
        leader.api.write()

    def log_positions(self, leader: Node, others: Sequence[Node], key: str | None) -> Mapping[Node, int]:
        leader.api.query(FLUSH)
        flushed = dict(leader.api.query(STANDBY_POSITIONS))
        standbys = {node: int(flushed.get(node.name, 0)) for node in others if self.serves_clients(node.name)}
        return standbys | {leader: int(leader.api.value("SELECT pg_current_wal_flush_lsn() - '0/0'"))}

    def upgrade_problem(self, new: Self) -> str | None:
        old_major, new_major = self._postgres_version()[0], new._postgres_version()[0]
        if old_major == new_major:
            return None
        return f"PostgreSQL {new_major} can neither read the files of {old_major} nor replicate from it"

    def clients(self) -> Clients:
        psycopg = client_library("psycopg", '"psycopg[binary]"')

        def connect(node: NodePlan) -> Any:
            return psycopg.connect(
                host=node.host, port=node.port, user="postgres", dbname="postgres", connect_timeout=2
            )

        def add(connection: Any, key: str, value: int) -> None:
            SQL["set"]["add"](connection, key, value)
            standbys = connection.execute(STANDBY_POSITIONS).fetchall()
            if len(standbys) < self.nodes - 1:
                connection.rollback()
                raise Unreplicated
            connection.execute(self._wait_for_standbys)
            connection.commit()

        def read(connection: Any, key: str) -> Any:
            (is_read_only,) = connection.execute("SHOW transaction_read_only").fetchone()
            connection.rollback()
            if is_read_only == "on":
                raise Refused("a standby may be behind")
            return SQL["set"]["read"](connection, key)

        return Clients(connect=connect, store={"set": {**SQL["set"], "add": add, "read": read}})

    def _postgres_version(self) -> Version:
        return self.installation().version

    @property
    def _wait_for_standbys(self) -> str:
        return WAIT_FOR_STANDBYS.format(standbys=self.nodes - 1)

    def _require_sync(self, servers: Sequence[Node]) -> None:
        """Raise ServerError unless there is one primary, and all standbys have what it has committed."""
        primaries = [node for node in servers if node.api.is_primary()]
        if len(primaries) != 1:
            raise ServerError(f"{len(primaries)} servers are primaries")
        primaries[0].api.query(FLUSH)
        primaries[0].api.query(self._wait_for_standbys)

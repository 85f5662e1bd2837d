"""Clients for PostgreSQL and MariaDB that run their command-line tools."""

from pathlib import Path

from cutheal import NodePlan
from cutheal.systems.admin.transport import run_tool


class SqlTool:
    """The base class of clients whose tool prints a row on each line, with tabs between the columns."""

    def __init__(self, argv: list[str], node: NodePlan, password: str | None = None) -> None:
        # Other users could read a password among the arguments.
        self._env = dict.fromkeys(["PGPASSWORD", "MYSQL_PWD"], password) if password else {}
        self._argv = argv
        self._address = node.address

    def query(self, statement: str) -> list[tuple[str, ...]]:
        """Execute a statement on a new connection, and return its rows, with every value as a string."""
        output = run_tool([*self._argv, statement], self._address, env=self._env)
        return [tuple(line.split("\t")) for line in output.splitlines()]

    def value(self, statement: str) -> str:
        """Return the first column of the first row, or "" if there is none."""
        rows = self.query(statement)
        return rows[0][0] if rows else ""


class Psql(SqlTool):
    """The `node.api` of `Postgres` and `Patroni`.

    Example:
        assert node.api.query("SELECT 1, true") == [("1", "t")]
    """

    def __init__(
        self, tool: str, node: NodePlan, password: str | None = None, database: str = "postgres"
    ) -> None:
        server = f"host={node.host} port={node.port} user=postgres dbname={database} sslmode=disable"
        super().__init__(
            [tool, "-XAtq", "--field-separator=\t", "--dbname", server, "--command"], node, password
        )

    def is_primary(self) -> bool:
        """Return whether the server accepts writes."""
        return self.value("SHOW transaction_read_only") == "off"

    def write(self) -> None:
        """Commit a transaction that goes through the write-ahead log, but leaves nothing in the database."""
        self.query("SELECT pg_logical_emit_message(true, 'cutheal', 'written')")


class MariaDbCli(SqlTool):
    """The `node.api` of `Galera` and `MySQL`. It is the administrator, who can write on a replica too.

    Example:
        assert node.api.query("SELECT 1, 'a'") == [("1", "a")]
    """

    def __init__(
        self, tool: str, node: NodePlan, password: str | None = None, database: str = "test"
    ) -> None:
        server = [
            f"--host={node.host}",
            f"--port={node.port}",
            "--user=root",
            "--default-character-set=utf8mb4",
            f"--database={database}",
            "--skip-ssl" if Path(tool).resolve().name == "mariadb" else "--ssl-mode=PREFERRED",
        ]
        super().__init__(
            [tool, "--no-defaults", *server, "--batch", "--skip-column-names", "--execute"], node, password
        )

    def status(self) -> dict[str, str]:
        """Return Galera's status variables."""
        return {row[0]: row[-1] for row in self.query("SHOW STATUS LIKE 'wsrep%'")}

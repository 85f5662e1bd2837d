"""Inside a test's transaction, a database client fails as it does when its real connection is reset."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.doubles.mysql_server import MISSING, mariadb_server, running_mariadb
from tests.sweep.in_process.comparison import observe, verdicts
from tests.sweep.rules.projects import accounts, project_in

pytestmark = pytest.mark.takes_long

VERDICTS = {
    "order:lose_request:line": None,
    "order:lose_reply:line": None,
    "order:lose_request:commit": None,
    "order:lose_reply:commit": None,
    "order_in_two_transactions:lose_request:line": "partial_write",
    "swallow:lose_request:commit": "lost_write",
    "swallow:lose_reply:commit": None,
    "retry:lose_reply:line": None,
    "retry:lose_request:commit": None,
    "retry:lose_reply:commit": "duplicate_write",
    "continue_transaction:lose_request:line": None,
}
CLIENT_SPECIFIC_CASES = ["commit_despite_error:lose_request:line", "retry_statement:lose_reply:line"]
"""Their verdicts depend on whether the client commits by itself, and on whether it raises a second error."""

CLIENTS = [
    "asyncpg",
    "psycopg",
    "async_psycopg",
    "django+psycopg",
    "django+psycopg2",
    "django+pymysql",
    "sqlalchemy+psycopg",
    "sqlalchemy+psycopg2",
    "sqlalchemy+pymysql",
]


@pytest.fixture(scope="module")
def mariadb_port(tmp_path_factory: pytest.TempPathFactory) -> Iterator[int]:
    """A server whose database has the name and the tables of the one in PostgreSQL."""
    pymysql = pytest.importorskip("pymysql")
    if (program := mariadb_server()) is None:
        pytest.skip(MISSING)
    with running_mariadb(program, tmp_path_factory.mktemp("mariadb")) as server:
        port = int(server.address.rpartition(":")[2])
        with pymysql.connect(host="127.0.0.1", port=port) as connection, connection.cursor() as cursor:
            cursor.execute("CREATE DATABASE postgres")
            for table in ("orders", "order_lines"):
                cursor.execute(f"CREATE TABLE postgres.{table} (id int)")
        yield port


@pytest.mark.slow
@pytest.mark.frameworks
def test_a_sweep_of_litestar_on_aiomysql_tells_the_view_from_its_background_task(
    tmp_path, mariadb_port
) -> None:
    for library in ("litestar", "aiomysql"):
        pytest.importorskip(library)
    project = project_in(tmp_path)
    project.environment["MYSQL_PORT"] = str(mariadb_port)
    run = project.sweep("kiosk_checks.py")
    (finding,) = run.findings
    assert (finding["site"]["endpoint"], finding["kind"]) == ("POST /orders/{number}", "partial_write")
    assert finding["second_attempt"] == "leaves_duplicates"
    assert "1 row was not inserted into order_lines" in finding["explanation"][1]
    assert sorted(accounts(run).values()) == ["checked", "checked", "exempt"]


@pytest.mark.slow
@pytest.mark.parametrize(
    "client",
    [
        *(pytest.param(name, marks=[] if name == "asyncpg" else [pytest.mark.slow]) for name in CLIENTS),
        pytest.param("django+mysqldb", marks=[pytest.mark.slow, pytest.mark.frameworks]),
    ],
)
def test_a_rolled_back_test_gives_the_exceptions_rows_and_verdicts_of_the_socket(
    request: pytest.FixtureRequest, tmp_path: Path, client: str
) -> None:
    for library in ("httpx", *client.removeprefix("async_").replace("mysqldb", "MySQLdb").split("+")):
        pytest.importorskip(library)
    observed = observe(
        tmp_path,
        ["sql_checks.py"],
        client=client,
        port=request.getfixturevalue("mariadb_port" if "mysql" in client else "shop_postgresql_port"),
        variants=["socket", "rolled_back"],
        cases=[*VERDICTS, *CLIENT_SPECIFIC_CASES],
    )
    on_socket = observed["socket"]
    assert verdicts({case: on_socket[case] for case in VERDICTS}) == VERDICTS
    assert all(case["errors"] for case in on_socket.values())
    assert observed["rolled_back"] == on_socket

"""Test setups and library versions under which a sweep must neither go blind nor raise a false alarm."""

import pytest

from tests.sweep.rules.projects import accounts, project_in, verdicts

pytest.importorskip("sqlalchemy")
pytestmark = pytest.mark.takes_long


def test_the_fixtures_of_a_package_outlast_its_files(tmp_path):
    project = project_in(tmp_path)
    project.write("suite/__init__.py", "")
    project.write(
        "suite/conftest.py",
        """
        import database, pytest
        STARTS = []

        @pytest.fixture(scope="package", autouse=True)
        def started():
            assert not STARTS
            STARTS.append(database.reset("tickets"))
        """,
    )
    for name in "abc":
        project.write(f"suite/{name}_checks.py", "import lockers\ndef test_mail(): lockers.open_by_mail()")
    run = project.sweep("suite", "-n2")
    assert (run.report["excluded_tests"], verdicts(run)) == ([], {("mail", "lost_write")})


def test_a_sweep_that_leaves_out_most_tests_is_inconclusive_and_shows_the_first_error(tmp_path):
    project = project_in(tmp_path)
    failing = "def test_{}(): raise LookupError('password hunter2')\n"
    source = (project.path / "lockers_checks.py").read_text()
    project.write(
        "lockers_checks.py",
        source + "".join(map(failing.format, "ab")) + "def test_c(): lockers.open_by_form()",
    )
    run = project.sweep(
        *(f"lockers_checks.py::test_{name}" for name in "abc"), "--cutheal-sweep-html=sweep.html"
    )
    (verdict,) = [line for line in run.output.splitlines() if "call sites tried" in line]
    assert run.exit_code == 3
    assert all(part in verdict for part in ("inconclusive", "2 of 3", "LookupError"))
    assert "hunter2" in run.output
    assert not any("hunter2" in (project.path / name).read_text() for name in ("report.json", "sweep.html"))


def test_a_hook_that_cannot_attach_is_named(tmp_path):
    project = project_in(tmp_path)
    project.write("site-packages/flask/__init__.py", "__version__ = '0.1'\nfrom flask import app")
    project.write("site-packages/flask/app.py", "class Flask: pass")
    project.edit("pytest.ini", "pythonpath = .", "pythonpath = . site-packages")
    project.edit("lockers_checks.py", "import lockers", "import flask, lockers")
    run = project.sweep("lockers_checks.py::test_loop")
    assert not run.report["is_complete"]
    assert all("flask 0.1" in hook and hook in run.output for hook in run.report["missing_hooks"])
    assert any("Flask.wsgi_app" in hook for hook in run.report["missing_hooks"])


def test_a_sqlalchemy_that_hides_the_connection_of_its_driver_is_named(tmp_path):
    project = project_in(tmp_path)
    project.write("site-packages/sqlalchemy/__init__.py", "from sqlalchemy.engine import interfaces, base")
    project.write("site-packages/sqlalchemy/engine/__init__.py", "")
    project.write("site-packages/sqlalchemy/engine/interfaces.py", "class Dialect: pass")
    project.write("site-packages/sqlalchemy/engine/base.py", "class Connection: pass")
    project.edit("pytest.ini", "pythonpath = .", "pythonpath = . site-packages")
    project.write("orm_checks.py", "import sqlalchemy\ndef test_nothing(): pass")
    run = project.sweep("orm_checks.py")
    assert run.exit_code == 3
    assert "Dialect.get_driver_connection" in run.output


def test_the_savepoint_that_cutheal_gives_a_session_gets_no_fault(tmp_path):
    project = project_in(tmp_path)
    project.write(
        "shop/own.py",
        """
        from sqlalchemy import exc, text

        def add_and_count(session):
            session.execute(text("INSERT INTO rows (name) VALUES ('a')"))
            session.commit()
            try:
                session.execute(text("SELECT * FROM rows"))
            except exc.SQLAlchemyError:
                session.rollback()
        """,
    )
    project.write(
        "own_checks.py",
        """
        import database, pytest
        from sqlalchemy.orm import Session
        from shop import own

        @pytest.fixture
        def session():
            database.reset("rows")
            with database.engine.connect() as connection, connection.begin() as transaction:
                yield Session(connection)
                transaction.rollback()

        def test_add(session): own.add_and_count(session)
        """,
    )
    run = project.sweep("own_checks.py")
    assert run.exit_code == 0
    assert {site["site"]["label"] for site in run.report["sites"]} == {"INSERT rows", "COMMIT", "SELECT rows"}


def test_a_fault_ends_a_transaction_of_sqlite_that_would_really_commit(tmp_path):
    project = project_in(tmp_path)
    project.write(
        "shop/own.py",
        """
        from database import engine
        from sqlalchemy import exc

        def add_quietly():
            try:
                with engine.begin() as connection:
                    connection.exec_driver_sql("INSERT INTO rows (name) VALUES ('a')")
                    try:
                        connection.exec_driver_sql("UPDATE rows SET name = name WHERE 0")
                    except exc.OperationalError:
                        pass
            except exc.PendingRollbackError:
                pass
        """,
    )
    project.write(
        "own_checks.py",
        """
        import database, pytest
        from shop import own

        @pytest.fixture(autouse=True)
        def table(): database.reset("rows")
        def test_add(): own.add_quietly()
        """,
    )
    (finding,) = project.sweep("own_checks.py").findings
    assert (finding["site"]["label"], finding["missing_write"]) == ("UPDATE rows", "INSERT rows")


RETRYING_CLIENTS = """
import httpx, requests

def retrying(base, name, error):
    def send(self, *args, **options):
        try:
            return getattr(super(kind, self), name)(*args, **options)
        except error:
            return getattr(super(kind, self), name)(*args, **options)
    kind = type("Retrying", (base,), {name: send})
    return kind()

def adapter():
    session = requests.Session()
    session.mount("http://", retrying(requests.adapters.HTTPAdapter, "send", requests.ConnectionError))
    session.post("http://billing.invalid/adapter").raise_for_status()

def session():
    client = retrying(requests.Session, "send", requests.ConnectionError)
    client.post("http://billing.invalid/session").raise_for_status()

def transport():
    client = httpx.Client(transport=retrying(httpx.HTTPTransport, "handle_request", httpx.TransportError))
    client.post("http://billing.invalid/transport").raise_for_status()
"""


def test_a_retry_in_the_projects_subclass_of_an_http_client_sees_the_fault(tmp_path):
    for library in ("responses", "respx"):
        pytest.importorskip(library)
    project = project_in(tmp_path)
    project.write("shop/own.py", RETRYING_CLIENTS)
    project.write(
        "own_checks.py",
        """
        import re, responses, respx
        from shop import own

        def with_responses(function):
            with responses.RequestsMock() as mock:
                mock.post(re.compile(".*"))
                function()

        def test_adapter(): with_responses(own.adapter)
        def test_session(): with_responses(own.session)
        def test_transport():
            with respx.mock() as mock:
                mock.post("http://billing.invalid/transport")
                own.transport()
        """,
    )
    run = project.sweep("own_checks.py")
    assert verdicts(run) == {(name, "duplicate_write") for name in ("adapter", "session", "transport")}


def test_keys_count_unless_they_are_declared_and_one_that_cannot_be_found_is_listed(
    tmp_path, shop_redis_port
):
    project = project_in(tmp_path, redis_port=shop_redis_port)
    project.write(
        "shop/own.py",
        """
        import contextlib, redis
        from shop.clients import store

        def quietly(command):
            with contextlib.suppress(redis.ConnectionError):
                command()

        def token(): quietly(lambda: store.set("token:1", "a", ex=60))
        def declared(): quietly(lambda: store.set("cached", "a"))
        def script(): quietly(lambda: store.eval("return redis.call('incr', 'made' .. 'up')", 0))
        def fill():
            if store.get("price:1") is None:
                with contextlib.suppress(redis.ConnectionError):
                    store.set("price:1", 5)
        """,
    )
    project.write(
        "checks/own_checks.py",
        """
        import pytest
        from shop import own
        from shop.clients import store

        @pytest.fixture
        def many_keys(): store.mset({f"other:{number}": 1 for number in range(1001)})

        def test_token(): own.token()
        def test_declared(): own.declared()
        def test_script(many_keys): own.script()
        def test_fill(): own.fill()
        """,
    )
    run = project.sweep("checks/own_checks.py")
    assert (verdicts(run), verdicts(run, "notes")) == ({("token", "lost_write")}, {("fill", "lost_write")})
    assert run.findings[0]["exemption"] == "key token:*"
    assert (accounts(run)["declared", "SET"], accounts(run)["script", "EVAL"]) == ("exempt", "unchecked")


@pytest.mark.slow
def test_a_transaction_that_a_fixture_has_only_left_open_is_committed_for_real(
    tmp_path, shop_postgresql_port
):
    project = project_in(tmp_path, postgresql_port=shop_postgresql_port)
    project.write(
        "shop/own.py",
        """
        def order(connection):
            for table in ("orders", "order_lines"):
                connection.execute(f"INSERT INTO {table} VALUES (1)")
                connection.commit()
        """,
    )
    project.write(
        "own_checks.py",
        """
        import pytest
        from shop import clients, own

        @pytest.fixture
        def connection():
            with clients.connect_database() as connection:
                connection.execute("SELECT 1")
                yield connection

        def test_order(connection): own.order(connection)
        """,
    )
    run = project.sweep("own_checks.py")
    assert (verdicts(run), set(run.statuses)) == ({("order", "partial_write")}, {"tried"})
    assert run.findings[0]["second_attempt"] == "not_made"  # It would get the broken connection.


def test_a_call_site_whose_second_fault_never_fires_does_not_count_as_tried(tmp_path):
    project = project_in(tmp_path)
    project.write(
        "shop/own.py",
        """
        import os, pathlib
        from database import add

        def add_until_the_first_error():
            try:
                if not os.path.exists("failed"):
                    add("rows")
            except Exception:
                pathlib.Path("failed").touch()
                return False
        """,
    )
    project.write(
        "own_checks.py",
        """
        import database, pytest, threading
        from shop import own

        threading.Thread(target=threading.Event().wait, daemon=True).start()  # This rules out forks.

        @pytest.fixture(autouse=True)
        def table(): database.reset("rows")
        def test_add(): own.add_until_the_first_error()
        """,
    )
    run = project.sweep("own_checks.py")
    assert (set(run.statuses), run.exit_code) == ({"not_reached"}, 3)


def test_a_worker_stays_one_if_a_plugin_replaces_its_process(tmp_path):
    project = project_in(tmp_path)
    project.write(
        "conftest.py",
        """
        import os, sys

        def pytest_configure():
            if os.environ.pop("HAS_RESTARTED", None) is None:
                os.execve(sys.executable, sys.orig_argv, os.environ | {"HAS_RESTARTED": "1"})
        """,
    )
    assert verdicts(project.sweep("lockers_checks.py::test_undone_later")) == {("undone_later", "lost_write")}


@pytest.mark.slow
def test_the_project_is_not_blamed_for_a_session_that_a_fixture_keeps(tmp_path, shop_postgresql_port):
    project = project_in(tmp_path, postgresql_port=shop_postgresql_port)
    project.write(
        "desk.py",
        """
        from sqlalchemy import text

        def open_ticket(session):
            session.execute(text("INSERT INTO desk_tickets VALUES (1)"))
            session.commit()
        """,
    )
    project.write(
        "desk_checks.py",
        f"""
        import desk, pytest
        from sqlalchemy import create_engine, text
        from sqlalchemy.orm import Session

        @pytest.fixture(scope="session")
        def session():
            print("started", file=open("starts", "a"))
            engine = create_engine("postgresql+psycopg2://postgres@127.0.0.1:{shop_postgresql_port}/postgres")
            with engine.begin() as connection:
                connection.execute(text("CREATE TABLE IF NOT EXISTS desk_tickets (id int)"))
            return Session(engine)

        def test_open(session): desk.open_ticket(session)
        """,
    )
    run = project.sweep("desk_checks.py")
    assert (run.findings, run.report["unconfirmed"], set(run.statuses)) == ([], [], {"tried"})
    assert (project.path / "starts").read_text() == "started\n"

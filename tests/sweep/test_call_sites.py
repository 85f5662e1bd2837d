"""Call sites: whose code a frame is, and which edits change a site's key."""

import linecache
from pathlib import Path

import pytest

from cutheal.harness.faults.sweep_faults import SweepFault
from cutheal.harness.sweep.in_process import django_orm
from cutheal.harness.sweep.recording.call_sites import Owner, Project, call_site, fault_at, parse_fault_id
from cutheal.harness.sweep.results import CallSite, Server

REDIS = Server("Redis", "127.0.0.1:6379")
SOURCE = "def reserve():\n    store.incr(key)\n    store.incr(key)\n"


def site_at(root: Path, source: str, line: int, server: Server = REDIS, label: str = "INCR") -> CallSite:
    path = root / "stock.py"
    path.write_text(source)
    linecache.clearcache()
    return call_site(server, label, [Project(root).locate(str(path), line, "reserve")])


def test_a_key_depends_neither_on_line_numbers_nor_on_the_port(tmp_path: Path) -> None:
    moved = "def other():\n    store.incr(key)\n\n" + SOURCE
    elsewhere = Server("Redis", "127.0.0.1:40001")
    assert site_at(tmp_path, SOURCE, 3).key == site_at(tmp_path, moved, 6, elsewhere).key


def test_equal_lines_and_different_requests_are_different_sites(tmp_path: Path) -> None:
    sites = [
        site_at(tmp_path, SOURCE, 2),
        site_at(tmp_path, SOURCE, 3),
        site_at(tmp_path, SOURCE, 2, label="GET"),
    ]
    assert len({site.key for site in sites}) == 3


@pytest.mark.parametrize("kind", SweepFault)
def test_a_fault_id_holds_its_site_and_kind(tmp_path: Path, kind: SweepFault) -> None:
    site = site_at(tmp_path, SOURCE, 2)
    assert parse_fault_id(fault_at(site.key, kind).id) == (site.key, kind)


@pytest.mark.parametrize(
    ("file", "shown", "owner"),
    [
        ("src/shop/stock.py", "src/shop/stock.py", Owner.PROJECT),
        ("src/shop/contest_entry.py", "src/shop/contest_entry.py", Owner.PROJECT),
        ("tests/helpers.py", "tests/helpers.py", Owner.TESTS),
        ("src/shop/tests.py", "src/shop/tests.py", Owner.TESTS),
        ("checks/stock_checks.py", "checks/stock_checks.py", Owner.TESTS),
        (".venv/lib/python3.11/site-packages/redis/client.py", "redis/client.py", Owner.LIBRARY),
        (".tox/lib/python3.11/site-packages/shop/stock.py", "src/shop/stock.py", Owner.PROJECT),
    ],
)
def test_files_are_told_apart_by_owner(tmp_path: Path, file: str, shown: str, owner: Owner) -> None:
    (tmp_path / "src/shop").mkdir(parents=True)
    (tmp_path / "src/shop/stock.py").touch()
    project = Project(tmp_path)
    project.add_test_files([str(tmp_path / "checks/stock_checks.py")])
    location = project.locate(str(tmp_path / file), 1, "reserve")
    assert (location.frame.path, location.owner) == (shown, owner)


def test_a_site_without_project_frames_is_in_the_code_that_calls_the_database_layer(tmp_path: Path) -> None:
    libraries = ["psycopg/connection.py", "django/db/transaction.py", "django/utils/asyncio.py"]
    session = "django/contrib/sessions/backends/db.py"
    files = [
        *(f"/env/site-packages/{name}" for name in libraries),
        django_orm.__file__,
        f"/env/site-packages/{session}",
    ]
    stack = [Project(tmp_path).locate(file, 1, "save") for file in files]
    site = call_site(Server("PostgreSQL", "db"), "SAVEPOINT", stack)
    assert [frame.path for frame in site.frames] == [session]

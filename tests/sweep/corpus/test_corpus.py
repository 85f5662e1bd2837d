"""On each framework, database and test setup, a sweep finds the planted bugs and none of their twins."""

import shutil
from collections.abc import Callable
from functools import cache
from pathlib import Path

import pytest

from tests.sweep.sample_project import PytestRun, SampleProject

pytestmark = pytest.mark.takes_long

APPLICATIONS = Path(__file__).with_name("applications")
LIBRARIES = {
    "django": ("django", "psycopg2"),
    "flask": ("flask", "sqlalchemy", "psycopg2"),
    "fastapi": ("fastapi", "httpx", "sqlalchemy", "greenlet", "aiosqlite", "asyncpg"),
}
PLANTED = [
    ("POST /buggy/enter", "fails_open", "buggy_enter"),
    ("POST /buggy/login", "wrong_status", "buggy_login"),
    ("POST /buggy/note", "lost_write", "buggy_note"),
    ("POST /buggy/order", "partial_write", "buggy_order"),
    ("POST /buggy/pay", "duplicate_write", "buggy_pay"),
]
FAST_SETUPS = {("django", "sqlite", "rolled_back"), ("fastapi", "sqlite", "real_commits")}
SETUPS = [
    pytest.param(*setup, marks=[] if setup in FAST_SETUPS else [pytest.mark.slow])
    for framework in LIBRARIES
    for database in ("sqlite", "postgresql")
    for setup in [(framework, database, "real_commits"), (framework, database, "rolled_back")]
]

Sweep = Callable[[str, str, str], PytestRun]


def create_database(port: int, name: str) -> None:
    psycopg = pytest.importorskip("psycopg")
    with psycopg.connect(host="127.0.0.1", port=port, user="postgres", autocommit=True) as connection:
        connection.execute(f"CREATE DATABASE {name}")


@pytest.fixture(scope="module")
def sweep(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Sweep:
    """Sweep each setup only once, however many tests look at the result."""

    @cache
    def run(framework: str, database: str, isolation: str) -> PytestRun:
        for library in LIBRARIES[framework]:
            pytest.importorskip(library)
        name, port = f"{framework}_{isolation}", 0
        if database == "postgresql":
            port = request.getfixturevalue("shop_postgresql_port")
            create_database(port, name)
        project = SampleProject(tmp_path_factory.mktemp(name), redis_port=0, postgresql_port=port)
        shutil.copytree(APPLICATIONS, project.path, dirs_exist_ok=True)
        project.environment |= {
            "CORPUS_DATABASE": database,
            "CORPUS_DATABASE_NAME": name,
            "CORPUS_ISOLATION": isolation,
        }
        return project.sweep(f"{framework}_checks.py")

    return run


@pytest.mark.slow
@pytest.mark.parametrize(("framework", "database", "isolation"), SETUPS)
def test_exactly_the_planted_bugs_are_found(
    sweep: Sweep, framework: str, database: str, isolation: str
) -> None:
    run = sweep(framework, database, isolation)
    found = [
        (finding["site"]["endpoint"], finding["kind"], group["cause"]["function"])
        for group in run.report["groups"]
        for finding in group["findings"]
    ]
    assert sorted(found) == PLANTED
    assert (run.exit_code, run.report["unconfirmed"], run.report["excluded_tests"]) == (1, [], [])
    assert set(run.statuses) == {"tried"}
    assert [operation["blind_spots"] for operation in run.report["operations"]] == [[]] * 2 * len(PLANTED)


def failure_types(run: PytestRun) -> dict[str, str | None]:
    return {finding["kind"]: finding["failure"] and finding["failure"].split()[0] for finding in run.findings}


@pytest.mark.slow
@pytest.mark.parametrize("framework", LIBRARIES)
def test_a_test_fails_with_the_same_exception_in_process_as_on_the_socket(
    sweep: Sweep, framework: str
) -> None:
    on_socket = failure_types(sweep(framework, "postgresql", "real_commits"))
    assert on_socket["partial_write"] not in (None, "AssertionError")
    assert failure_types(sweep(framework, "postgresql", "rolled_back")) == on_socket

"""Two properties of a sweep, on applications that are generated from a seed."""

import random
from itertools import combinations
from typing import NamedTuple

import pytest

from tests.sweep.rules.projects import project_in
from tests.sweep.sample_project import PytestRun, SampleProject

pytest.importorskip("flask")
pytest.importorskip("sqlalchemy")
pytestmark = [pytest.mark.slow, pytest.mark.takes_long]

TABLES = ("orders", "sessions", "logs")
FLAGS = ("x", "y")
STATEMENTS = {
    "INSERT": "INSERT INTO {} (name) VALUES ('new')",
    "UPDATE": "UPDATE {} SET name = '2030-01-01 00:00:00'",
    "DELETE": "DELETE FROM {} WHERE name = 'old'",
}
HEAD = """
from contextlib import suppress
from database import execute
from flask import Flask, request

app = Flask(__name__)

def write(sql):
    execute(sql)
    with open("writes", "a") as log:
        log.write(f"{request.method} {request.path},{sql.split()[0]} {sql.split()[1 + (sql[0] != 'U')]}\\n")
"""
TESTS = """
import database, pytest
from shop.own import app

@pytest.fixture
def client(rows):
    database.reset(*{tables})
    for table in rows:
        database.add(table, "'old'")
    return app.test_client()

@pytest.mark.parametrize(("method", "path", "rows"), {cases}, ids=[f"case{{n}}" for n in range({count})])
def test_route(client, method, path):
    assert client.open(path, method=method).status_code < 500
"""


class Application(NamedTuple):
    project: SampleProject
    tests: list[str]
    whole: PytestRun
    writes: set[tuple[str, ...]]
    """The route and the label of each write that plain pytest has seen."""


def generate_step(rng: random.Random) -> str:
    """Return a write or a check that refuses, which may depend on the request and may swallow its error."""
    table = rng.choice(TABLES)
    if rng.random() < 0.25:
        line = f"if execute('SELECT * FROM {table}'): return 'no', 403"
    else:
        line = f'write("{rng.choice(list(STATEMENTS.values())).format(table)}")'
    blocks = [f"if {rng.choice(FLAGS)!r} in request.args:"] * (rng.random() < 0.4)
    blocks += ["with suppress(Exception):"] * (rng.random() < 0.3)
    return "".join(f"{'    ' * depth}{text}\n" for depth, text in enumerate([*blocks, line], 1))


@pytest.fixture(scope="module", params=[1, 2, 3])
def application(request, tmp_path_factory) -> Application:
    rng, project = random.Random(request.param), project_in(tmp_path_factory.mktemp("generated"))
    routes = [("POST", "/a"), (rng.choice(["GET", "POST"]), "/b")]
    views = "".join(
        f"\n@app.route({path!r}, methods=[{method!r}])\ndef {path[1:]}():\n"
        + "".join(generate_step(rng) for _ in range(4))
        + "    return 'done'\n"
        for method, path in routes
    )
    cases = [
        (
            method,
            f"{path}?{'&'.join(rng.sample(FLAGS, rng.randint(0, 2)))}",
            rng.sample(TABLES, rng.randint(0, 3)),
        )
        for method, path in [routes[0], *routes]
    ]
    project.write("shop/own.py", HEAD + views)
    project.write("own_checks.py", TESTS.format(tables=TABLES, cases=cases, count=len(cases)))
    assert project.pytest("own_checks.py").exit_code == 0
    writes = {tuple(line.split(",")) for line in (project.path / "writes").read_text().splitlines()}
    tests = [f"own_checks.py::test_route[case{number}]" for number in range(len(cases))]
    return Application(project, tests, project.sweep(*tests), writes)


def test_every_write_of_every_control_is_accounted_for(application):
    accounts = application.whole.report["writes"]
    assert {(write["operation"], write["site"]["label"]) for write in accounts} == application.writes
    assert all((write["reason"] is None) == (write["status"] == "checked") for write in accounts)


def test_the_findings_for_a_set_of_tests_include_those_for_each_subset(application):
    subsets = [subset for size in (1, 2) for subset in combinations(application.tests, size)]
    keys = {
        subset: {item["key"] for item in application.project.sweep(*subset).findings} for subset in subsets
    }
    keys[tuple(application.tests)] = {finding["key"] for finding in application.whole.findings}
    assert any(keys.values())
    for smaller, larger in combinations(keys, 2):
        assert not set(smaller) < set(larger) or keys[smaller] <= keys[larger], (smaller, larger)

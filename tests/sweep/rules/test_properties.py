"""Properties of a sweep, on applications that are generated from a seed."""

import random
from itertools import combinations, product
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

GUARDED_HEAD = """
from database import execute
from flask import Flask, Response, abort, redirect

app = Flask(__name__)
"""
GUARDED_VIEW = """
def is_banned_{n}(name):
    try:
        return bool(execute(f"SELECT * FROM bans WHERE name = '{{name}}'"))
    except Exception:
        {handler}

@app.post("/{n}/<name>")
def view_{n}(name):
    return {refusal} if is_banned_{n}(name) else {acceptance}
"""
GUARDED_TESTS = """
import database, pytest
from shop.own import *

@pytest.fixture(autouse=True)
def bans():
    database.reset("bans")
    database.add("bans", "'refused'")
"""
HANDLERS = ("return False", "abort(404)", "return False if name == 'refused' else abort(500)")
REFUSALS = ("Response('no', 403)", "Response('no')", "redirect('/login')")
ACCEPTANCES = ("Response('yes')", "redirect('/home')")
CALLS = ("is_banned_{n}({name!r})", "view_{n}({name!r})", "app.test_client().post('/{n}/{name}')")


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


def generate_tests(rng: random.Random, calls: list[str]) -> list[str]:
    """Spread calls over the bodies of two tests in any order, on separate lines or on one."""
    calls, cut = rng.sample(calls, len(calls)), rng.randrange(len(calls))
    return [rng.choice(["\n    ", ", "]).join(part) for part in (calls[:cut], calls[cut:]) if part]


def reported_for(project: SampleProject, bodies: list[str]) -> set[tuple[str, str, str]]:
    tests = "".join(f"\ndef test_{number}():\n    {body}\n" for number, body in enumerate(bodies))
    project.write("own_checks.py", GUARDED_TESTS + tests)
    report = project.sweep("own_checks.py").report
    assert report["is_complete"]
    return {
        (section, finding["cause"]["function"], finding["key"])
        for section in ("groups", "notes")
        for group in report[section]
        for finding in group["findings"]
    }


@pytest.mark.parametrize("seed", [1, 2])
def test_a_changed_refusal_is_reported_whichever_other_calls_the_tests_make(tmp_path, seed):
    rng, project = random.Random(seed), project_in(tmp_path)
    source, alone, among_others = GUARDED_HEAD, [], []
    for n, (handler, refusal, acceptance) in enumerate(product(HANDLERS, REFUSALS, ACCEPTANCES)):
        source += GUARDED_VIEW.format(n=n, handler=handler, refusal=refusal, acceptance=acceptance)
        refused = rng.choice(CALLS[1:]).format(n=n, name="refused")
        others = [call.format(n=n, name=name) for call in CALLS for name in ("allowed", "refused")]
        others.remove(refused)
        alone.append(refused)
        among_others += generate_tests(rng, [refused, *rng.sample(others, 3)])
    project.write("shop/own.py", source)
    reported = reported_for(project, alone)
    assert {function for _, function, _ in reported} == {f"is_banned_{n}" for n in range(len(alone))}
    assert reported <= reported_for(project, among_others)


LENIENT_HANDLER = """
from flask import request

@app.errorhandler(Exception)
def respond(error):
    return "banned", 200 if request.path == "/guest" else 500

@app.post("/<name>")
def ban(name):
    execute(f"INSERT INTO bans (name) VALUES ('{name}')")
    return "banned"
"""
LENIENT_MANAGER = """
from contextlib import contextmanager

@contextmanager
def lenient_with(name):
    try:
        yield
    except Exception:
        if name != "guest":
            raise

@app.post("/<name>")
def ban(name):
    with lenient_with(name):
        execute(f"INSERT INTO bans (name) VALUES ('{name}')")
    return "banned"
"""


@pytest.mark.parametrize("view", [LENIENT_HANDLER, LENIENT_MANAGER], ids=["handler", "manager"])
def test_code_that_reports_an_error_in_only_some_tests_is_tried_in_each(tmp_path, view):
    project = project_in(tmp_path)
    project.write("shop/own.py", GUARDED_HEAD + view)
    tests = "".join(
        f"\ndef test_{name}():\n    app.test_client().post('/{name}')\n"
        for name in ("admin", "guest", "user")
    )
    project.write("own_checks.py", GUARDED_TESTS + tests)
    assert [finding["kind"] for finding in project.sweep("own_checks.py").findings] == ["lost_write"]

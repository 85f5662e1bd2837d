"""Which writes of a route count, how its response is judged, and how its findings are ranked."""

import pytest

from cutheal.harness.sweep.checks.outcomes import describe_difference
from cutheal.harness.sweep.workers.messages import Response
from tests.sweep.rules.projects import accounts, finding_of, name_of, project_in, verdicts
from tests.sweep.sample_project import PytestRun

pytest.importorskip("flask")
pytest.importorskip("sqlalchemy")
pytestmark = pytest.mark.takes_long

LOGS_FAULTS = """
from database import execute

def logged(sql):
    try:
        execute(sql)
    except Exception:
        with open("faults", "a") as faults:
            faults.write(sql.split()[0] + " ")
        raise

def first():
    logged("SELECT * FROM rows")
    logged("INSERT INTO rows (name) VALUES ('a')")

def second():
    logged("SELECT * FROM rows")
    logged("INSERT INTO rows (name) VALUES ('b')")
"""
CALLS_EACH_FUNCTION = """
import database, pytest
from shop import own

@pytest.fixture(autouse=True)
def table(): database.reset("rows")

def test_first(): own.first()
def test_second(): own.second()
"""


@pytest.fixture(scope="module")
def run(tmp_path_factory) -> PytestRun:
    project = project_in(tmp_path_factory.mktemp("hotel"))
    project.edit("pytest.ini", "table visits, ", "")
    return project.sweep("hotel_checks.py", "-v")


def test_exactly_the_buggy_routes_have_findings(run):
    lost = ("with_token", "book_session", "rename_new_guest", "with_pool", "outer_handler")
    partial = ("bill", "bill_again", "check_in", "rpc")
    assert verdicts(run) == {
        *((name, "lost_write") for name in lost),
        *((name, "partial_write") for name in partial),
        ("enter", "fails_open"),
    }
    assert set(run.statuses) == {"tried"}


def test_unclear_responses_and_harmless_partial_writes_are_notes(run):
    assert verdicts(run, "notes") == {
        ("french", "lost_write"),
        ("compressed", "lost_write"),
        ("check_out", "partial_write"),
        ("first_use", "partial_write"),
    }
    assert '"Impossible de continuer."' in finding_of(run, "french")["explanation"][-1]
    assert '"unsaved"' in finding_of(run, "compressed")["explanation"][-1]


def test_a_partial_write_that_blocks_a_second_attempt_comes_before_one_that_leaves_duplicates(run):
    attempts = {name: finding_of(run, name)["second_attempt"] for name in ("check_in", "bill", "check_out")}
    assert attempts == {"check_in": "fails", "bill": "leaves_duplicates", "check_out": "completes"}
    order = list(map(name_of, run.findings))
    assert order.index("check_in") < order.index("enter") < order.index("bill")


def test_partial_writes_are_grouped_by_the_write_that_goes_missing(run):
    groups = [group["findings"] for group in run.report["groups"] if group["kind"] == "partial_write"]
    assert {group[0]["exemption"]: sorted(map(name_of, group)) for group in groups} == {
        "table items": ["bill", "bill_again"],
        "table guests": ["check_in"],
        "table rooms": ["rpc"],
        "table keys": ["rpc"],
    }


def test_every_group_has_a_line_before_the_first_is_shown_in_full(run):
    first_screen = run.output.partition("LOST WRITE")[0]
    assert all(group["findings"][0]["site"]["endpoint"] in first_screen for group in run.report["groups"])


def test_a_block_that_cannot_catch_the_error_is_not_blamed(run):
    assert finding_of(run, "outer_handler")["cause"]["function"] == "outer_handler"


def test_each_write_is_checked_exempt_or_listed_as_unchecked(run):
    statuses = accounts(run)
    others = {write: status for write, status in statuses.items() if status != "checked"}
    assert others == {("counted", "INSERT visits"): "exempt", ("clean_up", "DELETE problems"): "unchecked"}
    assert statuses["sample", "INSERT items"] == "checked"
    assert [item["name"] for item in run.report["operations"] if item["unchecked_writes"]] == [
        "POST /clean_up"
    ]
    assert all(f"({label})" in run.output for _, label in statuses)


@pytest.mark.slow
@pytest.mark.parametrize("entry", ["table items", "route POST /bill*", "table ITEM*"])
def test_the_setting_exempts_a_write_from_sweeps_and_from_marks(run, tmp_path, entry):
    project = project_in(tmp_path)
    finding = finding_of(run, "bill")
    assert "partial write:" in project.reproduce(finding).output
    project.edit("pytest.ini", "key cached", f"\n    {entry}")
    exempted = project.sweep("hotel_checks.py", "-k", "bill")
    assert (exempted.exit_code, accounts(exempted)["bill", "INSERT items"]) == (0, "exempt")
    assert "partial write:" not in project.reproduce(finding).output


def test_an_exempt_column_leaves_the_rest_of_its_table_checked(tmp_path):
    run = project_in(tmp_path).sweep(
        "hotel_checks.py", "-k", "rename_new or with_token", "--cutheal-sweep-exempt=table guests.name"
    )
    assert verdicts(run) == {("with_token", "lost_write")}


@pytest.mark.slow
def test_a_suspicion_is_a_gap_until_it_is_accepted(tmp_path):
    project, selection = project_in(tmp_path), ("hotel_checks.py", "-k", "french")
    assert project.sweep(*selection).exit_code == 3
    project.sweep(*selection, "--cutheal-sweep-accept")
    assert project.sweep(*selection, "--cutheal-sweep-strict").exit_code == 0


def test_a_partial_write_that_a_second_attempt_completes_is_only_noted(tmp_path):
    run = project_in(tmp_path).sweep("hotel_checks.py", "-k", "check_out")
    assert (run.exit_code, verdicts(run, "notes")) == (0, {("check_out", "partial_write")})


def test_a_mark_warns_if_it_cannot_tell_whether_the_response_reports_the_error(run, tmp_path):
    repeated = project_in(tmp_path).reproduce(finding_of(run, "french"))
    assert repeated.exit_code == 0
    assert "Impossible de continuer." in repeated.output.partition("warnings summary")[2]


def test_no_read_is_tried_while_a_write_is_not(tmp_path):
    project = project_in(tmp_path)
    project.write("shop/own.py", LOGS_FAULTS)
    project.write("own_checks.py", CALLS_EACH_FUNCTION)
    project.sweep("own_checks.py")
    assert (project.path / "faults").read_text().split() == ["INSERT"] * 4 + ["SELECT"] * 2


def test_a_note_quotes_the_text_of_a_page_and_not_its_markup():
    page = Response(200, None, b'<html lang="en"><h1>Try again</h1><p>id-4f2 a1b2</p></html>')
    assert describe_difference(page, [Response(200, None, b"")]) == '"Try again ..."'

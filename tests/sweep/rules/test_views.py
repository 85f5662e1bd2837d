"""A Django view gets the same verdict and its own name, whatever else the tests and the middleware do."""

import pytest

from tests.sweep.rules.projects import WITH_DJANGO, finding_of, name_of, project_in, verdicts
from tests.sweep.sample_project import PytestRun

pytest.importorskip("pytest_django")
pytestmark = pytest.mark.takes_long


@pytest.fixture(scope="module")
def run(tmp_path_factory) -> PytestRun:
    return project_in(tmp_path_factory.mktemp("club")).sweep(*WITH_DJANGO, "club_checks.py")


def test_no_helper_allowed_request_or_middleware_hides_a_bug_or_adds_one(run):
    assert run.report["excluded_tests"] == []
    assert verdicts(run) == {
        ("helper_then_view", "wrong_status"),
        ("allowed_then_refused", "fails_open"),
        ("touch", "lost_write"),
        ("found", "partial_write"),
        ("new_pot", "partial_write"),
        ("new_tray", "partial_write"),
    }


@pytest.mark.slow
def test_the_id_and_the_mark_of_a_later_call_hit_that_call(run, tmp_path):
    project, finding = project_in(tmp_path), finding_of(run, "allowed_then_refused")
    assert "fails open:" in project.reproduce(finding, *WITH_DJANGO).output
    project.edit("club_checks.py", "def test_allowed", f"{finding['mark']}\ndef test_allowed")
    assert "fails open:" in project.pytest(*WITH_DJANGO, finding["test"]).output


@pytest.mark.parametrize(
    ("test", "name"),
    [("helper_then_view", "SeedPage()"), ("allowed_then_refused", "enter()"), ("replant", "replant()")],
)
def test_a_view_is_not_named_after_a_base_class_or_a_decorator(run, test, name):
    assert name in finding_of(run, test)["explanation"][0].split()


def test_the_write_of_process_view_is_exempt_although_the_view_uses_the_same_table(run):
    writes = [write for write in run.report["writes"] if write["operation"] == "POST /visited"]
    assert {(write["site"]["frames"][0]["function"], write["status"]) for write in writes} == {
        ("RecordVisits.process_view", "exempt"),
        ("visited", "checked"),
    }


def test_the_exemption_for_a_lost_update_names_its_column(run):
    assert finding_of(run, "touch")["exemption"] == "table garden_seed.sown_at"


def test_a_second_attempt_can_read_the_body_of_the_request_again(run):
    assert finding_of(run, "replant")["second_attempt"] == "completes"


def test_one_missing_transaction_is_one_group_that_names_the_fix(run):
    (group,) = [group for group in run.report["groups"] if name_of(group["findings"][0]) == "found"]
    assert [finding["second_attempt"] for finding in group["findings"]] == ["fails", "fails"]
    *_, harm, fix = group["findings"][0]["explanation"]
    assert "IntegrityError" in harm
    assert {"found()", "transaction"} <= set(fix.split())

"""A changed outcome or an unseen write is reported, and a second attempt is the same as the first."""

import pytest

from tests.sweep.rules.projects import accounts, finding_of, project_in, verdicts
from tests.sweep.sample_project import PytestRun

pytest.importorskip("flask")
pytest.importorskip("sqlalchemy")
pytestmark = pytest.mark.takes_long


@pytest.fixture(scope="module")
def run(tmp_path_factory, shop_redis_port) -> PytestRun:
    project = project_in(tmp_path_factory.mktemp("library"), redis_port=shop_redis_port)
    return project.sweep("library_checks.py")


def test_a_changed_response_is_a_note_unless_it_is_a_server_error(run):
    logins = ("form_login", "strict_login", "json_login", "audited_login", "plain_view")
    assert {note for note in verdicts(run, "notes") if note[1] != "partial_write"} == {
        *((name, "fails_open") for name in logins),
        ("other_redirect", "lost_write"),
        ("plain_lookup", "wrong_status"),
    }
    assert "/books" in finding_of(run, "other_redirect")["explanation"][-1]


def test_one_use_of_a_helper_that_handles_errors_does_not_stand_for_the_next(run):
    assert ("second_check", "fails_open") in verdicts(run)


def test_a_write_whose_loss_would_not_show_is_unchecked(run):
    unchecked = {write for write, status in accounts(run).items() if status != "checked"}
    assert unchecked == {("grant", "EXPIRE"), ("same_value", "UPDATE loans")}


def test_a_call_that_got_no_fault_is_a_blind_spot(run):
    blind = {item["name"].partition("::")[2] for item in run.report["operations"] if item["blind_spots"]}
    assert blind == {"test_long_loop", "test_only_once"}


def test_the_exemption_for_a_key_has_the_words_of_the_code_and_no_data(run):
    assert finding_of(run, "seen")["exemption"] == "key reader:*:seen"


@pytest.mark.parametrize("name", ["in_context", "changed_arguments", "drawn"])
def test_a_harmless_second_attempt_is_recognized(run, name):
    assert finding_of(run, name)["second_attempt"] == "completes"


def test_another_value_in_a_steady_column_is_harm(run):
    assert finding_of(run, "forgetful")["second_attempt"] == "fails"


@pytest.mark.parametrize(("name", "reason"), [("iterator", "list_iterator"), ("coroutine", "generator")])
def test_a_second_attempt_that_cannot_be_made_has_a_reason(run, name, reason):
    finding = finding_of(run, name)
    assert finding["second_attempt"] == "not_made"
    assert reason in finding["explanation"][2]

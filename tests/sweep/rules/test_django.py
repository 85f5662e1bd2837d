"""A Django project is swept as pytest-django runs it."""

import pytest

from tests.sweep.rules.projects import WITH_DJANGO, accounts, finding_of, project_in, verdicts
from tests.sweep.sample_project import PytestRun

pytest.importorskip("pytest_django")
pytestmark = pytest.mark.takes_long

PASSES_QUERIES_ON = """
from django.db import connection

def pass_on(get_response):
    def handle(request):
        with connection.execute_wrapper(lambda execute, *arguments: execute(*arguments)):
            return get_response(request)

    return handle
"""
"""The application's own middleware cannot change, because released fault IDs were recorded with it."""


@pytest.fixture(scope="module", params=["sqlite", pytest.param("postgresql", marks=pytest.mark.slow)])
def port(request) -> int:
    return request.getfixturevalue("shop_postgresql_port") if request.param == "postgresql" else 0


@pytest.fixture(scope="module")
def run(tmp_path_factory, port) -> PytestRun:
    project = project_in(tmp_path_factory.mktemp("garden"), postgresql_port=port)
    project.write("garden/middleware.py", PASSES_QUERIES_ON)
    return project.sweep(*WITH_DJANGO, "garden_checks.py", "-v")


def test_exactly_the_buggy_views_have_findings_however_they_are_called(run, port):
    expected = {
        ("enter", "fails_open"),
        ("sow", "lost_write"),
        ("count_in_transaction", "lost_write"),
        ("plant", "partial_write"),
        ("direct_plant", "partial_write"),
        ("direct_redirect", "fails_open"),
        ("direct_show", "wrong_status"),
    }
    # After a reset, a real connection stays broken until the request ends, so no vote can be stored.
    assert verdicts(run) == expected | (set() if port else {("direct_vote", "fails_open")})


def test_every_test_passes_and_every_call_site_is_tried(run):
    assert (run.report["excluded_tests"], set(run.statuses)) == ([], {"tried"})
    assert not {"BEGIN", "SAVEPOINT"} & {site["site"]["label"] for site in run.report["sites"]}


def test_the_writes_of_the_cache_and_the_session_store_are_exempt(run):
    exempt = {label for (_, label), status in accounts(run).items() if status == "exempt"}
    assert exempt == {"INSERT memo", "INSERT django_session", "UPDATE django_session"}


def test_what_only_django_can_change_is_a_note_that_names_it(run):
    assert verdicts(run, "notes") == {("visit", "wrong_status")}
    assert [note["cause"]["path"] for note in run.report["notes"]] == [
        "django/contrib/sessions/middleware.py"
    ]


def test_a_middleware_that_passes_a_request_or_a_query_on_is_never_named(run):
    assert "garden/middleware.py" not in run.output


def test_a_second_attempt_sends_the_same_form_again(run):
    assert finding_of(run, "plant")["second_attempt"] == "leaves_duplicates"


def test_in_a_large_table_the_statement_is_the_evidence(tmp_path, port):
    project = project_in(tmp_path, postgresql_port=port)
    project.environment["SEEDS"] = "1001"
    run = project.sweep(*WITH_DJANGO, "garden_checks.py", "-k", "sow")
    assert verdicts(run) == {("sow", "lost_write")}
    assert set(accounts(run).values()) == {"checked"}


def test_a_view_that_production_runs_in_a_transaction_has_no_partial_write_when_called_directly(tmp_path):
    project = project_in(tmp_path)
    project.edit("garden/settings.py", '":memory:"', '":memory:", "ATOMIC_REQUESTS": True')
    run = project.sweep(*WITH_DJANGO, "garden_checks.py", "-k", "plant")
    assert (run.exit_code, run.report["notes"]) == (0, [])


@pytest.mark.slow
def test_what_cannot_be_checked_because_commit_hooks_must_not_run_is_reported(tmp_path):
    project = project_in(tmp_path)
    project.write(
        "mailer.py",
        """
        from django.db import connection, transaction
        from django.http import HttpResponse
        from django.urls import path

        def send_mail():
            raise RuntimeError("there is no mail server")

        def sign_up():
            with transaction.atomic(), connection.cursor() as cursor:
                cursor.execute("INSERT INTO members VALUES ('Ann')")
                transaction.on_commit(send_mail)

        def view(request):
            sign_up()
            return HttpResponse(status=201)

        urlpatterns = [path("members", view)]
        """,
    )
    project.write(
        "mailer_checks.py",
        """
        import mailer, pytest
        from django.db import connection

        @pytest.fixture(autouse=True)
        def members(db, settings):
            settings.ROOT_URLCONF = "mailer"
            connection.cursor().execute("CREATE TABLE members (name TEXT)")

        def test_request(client, django_capture_on_commit_callbacks):
            with django_capture_on_commit_callbacks() as hooks:
                assert client.post("/members").status_code == 201
            assert hooks == [mailer.send_mail]

        def test_call():
            mailer.sign_up()
        """,
    )
    run = project.sweep(*WITH_DJANGO, "mailer_checks.py")
    assert verdicts(run) == set()
    assert [test["test"] for test in run.report["excluded_tests"]] == ["mailer_checks.py::test_call"]
    (operation,) = run.report["operations"]
    assert operation["name"] == "POST /members"
    assert any("lost_write" in spot["checks"] for spot in operation["blind_spots"])
    assert "on_commit" in project.sweep(*WITH_DJANGO, "mailer_checks.py::test_call").output

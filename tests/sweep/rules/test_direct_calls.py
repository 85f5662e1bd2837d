"""Each call that a test makes has its own result and its own effect."""

import pytest

from tests.sweep.rules.projects import finding_of, project_in, verdicts

pytest.importorskip("sqlalchemy")
pytestmark = pytest.mark.takes_long

FINDINGS = {
    ("undone_later", "lost_write"),
    ("shared_save", "lost_write"),
    ("loop", "partial_write"),
    ("removed_later", "duplicate_write"),
}


def test_no_call_hides_the_bug_of_another(tmp_path):
    run = project_in(tmp_path).sweep("lockers_checks.py")
    assert verdicts(run) == FINDINGS
    assert run.report["is_complete"]
    loop = finding_of(run, "loop")
    assert (loop["second_attempt"], "only 1 of 2 rows" in loop["explanation"][1]) == (
        "leaves_duplicates",
        True,
    )


@pytest.mark.slow
def test_measuring_coverage_blinds_neither_a_sweep_nor_a_mark(tmp_path):
    pytest.importorskip("pytest_cov")
    project = project_in(tmp_path)
    project.edit("pytest.ini", "-p xdist", "-p xdist -p pytest_cov --cov=lockers --cov-report=")
    run = project.sweep("lockers_checks.py::test_undone_later")
    assert "lost write:" in project.reproduce(finding_of(run, "undone_later")).output


def test_a_tracer_of_the_project_is_suspended_only_while_a_body_is_watched(tmp_path):
    project = project_in(tmp_path)
    project.write(
        "conftest.py",
        """
        import sys, pytest

        def tracer(*_event): return tracer
        sys.settrace(tracer)

        @pytest.fixture(autouse=True)
        def traced(): assert sys.gettrace() is tracer
        """,
    )
    run = project.sweep("lockers_checks.py::test_undone_later")
    assert verdicts(run) == {("undone_later", "lost_write")}


def test_a_second_attempt_of_a_call_gets_a_session_that_has_been_rolled_back(tmp_path):
    project = project_in(tmp_path)
    project.write(
        "desk.py",
        """
        from database import engine
        from sqlalchemy import Column, Integer, Text
        from sqlalchemy.orm import Session, declarative_base

        session = Session(engine)

        class Ticket(declarative_base()):
            __tablename__ = "tickets"
            id, name = Column(Integer, primary_key=True), Column(Text)

        def open_two():
            for name in "ab":
                session.add(Ticket(name=name))
                session.commit()
        """,
    )
    project.write(
        "desk_checks.py",
        """
        import database, desk, pytest

        @pytest.fixture(autouse=True)
        def tables():
            desk.session.close()
            database.reset("tickets")

        def test_open_two(): desk.open_two()
        """,
    )
    assert finding_of(project.sweep("desk_checks.py"), "open_two")["second_attempt"] == "leaves_duplicates"

"""`--cutheal-requirements`: the table, the exit code, and the `requirement` mark."""

import pytest

from tests.plugin.conftest import InnerRun

COVERED = """
@pytest.mark.requirement("R9", "R10")
@pytest.mark.parametrize("n", [1, 2])
def test_ring(n): pass
@pytest.mark.requirement("R10")
def test_skipped(): pytest.skip("not here")
@pytest.mark.requirement("R23b")
class TestFlap:
    @pytest.mark.xfail(reason="flaps")
    def test_flap(self): assert False
"""


def test_a_requirement_without_a_passed_test_fails_the_run(fake_run: InnerRun) -> None:
    result = fake_run("--requirements=R9,R10,R23-R24", "-n2", "--dist=loadscope", test=COVERED)
    result.stdout.fnmatch_lines(
        [
            "*= requirements =*",
            "R9   test_inner.py::test_ring: 2 passed",
            "R10  test_inner.py::test_ring: 2 passed",
            "     test_inner.py::test_skipped: 1 skipped",
            "R23  no test",
            "R23b test_inner.py::TestFlap::test_flap: 1 xfailed",
            "R24  no test",
            "requirements with a passed test: 2 of 5; without: R23, R23b, R24",
        ]
    )
    assert result.ret == 1
    assert fake_run("--requirements=R9,R10").ret == 0


def test_without_a_list_every_requirement_counts(fake_run: InnerRun) -> None:
    """The table has all 29 rows. Neither a failed test nor an empty run meets a requirement."""
    result = fake_run("--requirements", test="@pytest.mark.requirement('R1')\ndef test_a(): assert False")
    result.stdout.fnmatch_lines(
        [
            "R1   test_inner.py::test_a: 1 failed",
            "R28  no test",
            "requirements with a passed test: 0 of 29; *",
        ]
    )
    assert fake_run("--requirements=R1", "-k", "nothing").ret == 1


def test_a_crashed_worker_counts_as_a_failed_test(fake_run: InnerRun) -> None:
    """This holds even if it crashed before sending the test's first report. Its replacement continues."""
    result = fake_run(
        "-n1",
        "--requirements=R14,R17",
        test="""
        @pytest.fixture
        def crashing(cluster): os._exit(1)
        @pytest.mark.requirement("R14")
        def test_in_setup(crashing): pass
        @pytest.mark.requirement("R17")
        def test_in_call(): os._exit(1)
        @pytest.mark.requirement("R17")
        def test_after(cluster): pass
        """,
    )
    result.assert_outcomes(passed=1, failed=2)
    for line in (
        "R14  test_inner.py::test_in_setup: 1 failed",
        "R17  test_inner.py::test_after: 1 passed",
        "     test_inner.py::test_in_call: 1 failed",
        "requirements with a passed test: 1 of 2; without: R14",
    ):
        assert line in result.stdout.lines


def test_requirement_must_pass_on_every_worker(fake_run: InnerRun) -> None:
    """With `--dist each`, a test that failed on one worker has not passed."""
    test = """
        @pytest.mark.requirement("R9")
        def test_ring(): assert os.environ["PYTEST_XDIST_WORKER"] == "gw0"
        """
    result = fake_run("-n2", "--dist=each", "--requirements=R9", test=test)
    assert result.ret == pytest.ExitCode.TESTS_FAILED
    result.stdout.fnmatch_lines(["R9   test_inner.py::test_ring: 1 failed"])


def test_unknown_requirement_is_an_error_only_with_the_option(fake_run: InnerRun) -> None:
    """A typo in a mark must not go unnoticed. Without the option, the mark may belong to another plugin."""
    test = """
        @pytest.mark.requirement("R99", "R9")
        def test_a(): pass
        @pytest.mark.requirement("R9")
        def test_b(): pass
        """
    fake_run(test=test).assert_outcomes(passed=2)
    result = fake_run("--requirements=R9")
    result.assert_outcomes(passed=1, errors=1)
    result.stdout.fnmatch_lines(["*ERROR at setup of test_a *", "invalid `requirement` mark: *'R99'"])
    assert {"R9   test_inner.py::test_a: 1 failed", "     test_inner.py::test_b: 1 passed"} <= {
        *result.stdout.lines
    }

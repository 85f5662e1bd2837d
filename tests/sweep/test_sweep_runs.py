"""How a sweep runs a project's tests: what gets faults, what is left out, and how it ends."""

import signal
from pathlib import Path

import psutil
import pytest

from cutheal.harness.machine.kernel.linux import is_running
from cutheal.harness.machine.waits.waiting import START_REAL_S, wait_for
from tests.sweep.sample_project import SampleProject

pytestmark = pytest.mark.takes_long

OWN = "checks/own_checks.py"
HEADER = """
import os, pathlib, threading, unittest, pytest
from shop import stock
from shop.clients import store
"""


def write_tests(shop: SampleProject, text: str) -> None:
    shop.write(OWN, text)
    shop.write(OWN, HEADER + (shop.path / OWN).read_text())


def functions_of_sites(report: dict) -> set[str]:
    return {site["site"]["frames"][0]["function"].split(".")[0] for site in report["sites"]}


@pytest.mark.slow
def test_setup_and_teardown_get_no_faults(shop: SampleProject) -> None:
    write_tests(
        shop,
        """
        @pytest.fixture
        def viewed():
            stock.buggy_count_view("fixture")
            yield
            stock.buggy_count_view("fixture")

        def test_with_fixture(viewed): pass
        def test_with_late_fixture(request): request.getfixturevalue("viewed")

        class Case(unittest.TestCase):
            def setUp(self):
                stock.buggy_count_view("setUp")
                self.addCleanup(stock.buggy_count_view, "cleanup")
            def tearDown(self): stock.buggy_count_view("tearDown")
            def test_body(self): stock.correct_count_view("body")

        class AsyncCase(unittest.IsolatedAsyncioTestCase):
            async def asyncSetUp(self): stock.buggy_count_view("asyncSetUp")
            async def test_body(self): stock.correct_count_without_retry("body")
        """,
    )
    run = shop.sweep(OWN)
    assert functions_of_sites(run.report) == {"correct_count_view", "correct_count_without_retry"}
    assert (run.exit_code, set(run.statuses)) == (0, {"tried"})


@pytest.mark.slow
@pytest.mark.parametrize(
    ("tests", "reason"),
    [
        ("def test_a(): pass", "opened no TCP"),
        ("@pytest.fixture\ndef a(): stock.buggy_lock('a')\ndef test_a(a): pass", "setup or teardown"),
        ("def test_a(): store.incr('views')", "themselves"),
        ("def test_a(): assert stock.buggy_lock('a') is None", "fails without a fault"),
        ("def test_a(link): stock.buggy_lock('a')", "cutheal's own fixtures"),
        ("def test_a(request): request.getfixturevalue('link')", "cutheal's own fixtures"),
        ("", "selected no tests"),
        ("import missing_module", "missing_module"),
    ],
)
def test_a_sweep_without_call_sites_is_an_error_that_says_why(
    shop: SampleProject, tests: str, reason: str
) -> None:
    (shop.path / "checks/conftest.py").unlink()
    shop.write(OWN, HEADER + tests)
    run = shop.sweep(OWN)
    assert run.exit_code == 3
    assert reason in run.output
    assert run.report["sites"] == []  # An earlier sweep's report does not stay behind.


def test_session_fixtures_are_set_up_once_and_torn_down(shop: SampleProject) -> None:
    write_tests(
        shop,
        """
        @pytest.fixture(scope="session")
        def expensive():
            with open("events", "a") as events: events.write("up ")
            yield
            with open("events", "a") as events: events.write("down")

        def test_a(expensive): assert stock.buggy_lock("a")
        """,
    )
    assert shop.sweep(OWN).report["fault_runs"] > 2
    assert (shop.path / "events").read_text() == "up down"


@pytest.mark.slow
def test_a_worker_that_a_fault_kills_is_replaced(shop: SampleProject) -> None:
    write_tests(
        shop,
        """
        def test_a():
            if not stock.buggy_lock("a"): os._exit(1)
        def test_crashes_anyway(): os._exit(1)
        """,
    )
    run = shop.sweep(OWN)
    assert run.finding_in("test_a")["kind"] == "unsafe_retry"
    assert [test["test"] for test in run.report["excluded_tests"]] == [f"{OWN}::test_crashes_anyway"]


@pytest.mark.slow
def test_a_worker_that_hangs_is_replaced(shop: SampleProject) -> None:
    write_tests(shop, "def test_a():\n    if not stock.buggy_lock('a'): threading.Event().wait()")
    assert shop.sweep(OWN).finding_in("test_a")["failure"] == "the test hung"


def test_a_failure_that_does_not_repeat_is_a_gap_and_no_finding(shop: SampleProject) -> None:
    write_tests(
        shop,
        """
        RUNS = []
        def test_flaky():
            RUNS.append(1)
            stock.correct_count_view("a")
            assert len(RUNS) != 4  # the reference run, the control run, the lost request, the lost reply
        """,
    )
    run = shop.sweep(OWN)
    assert (run.exit_code, run.findings) == (3, [])
    assert [finding["kind"] for finding in run.report["unconfirmed"]] == ["unsafe_retry"]


@pytest.mark.slow
def test_a_test_that_passes_once_per_process_gets_a_new_one_for_each_run(shop: SampleProject) -> None:
    write_tests(
        shop, "RUNS = []\ndef test_a():\n    RUNS.append(1)\n    assert RUNS == [1] and stock.buggy_lock('a')"
    )
    assert shop.sweep(OWN).finding_in("test_a")["kind"] == "unsafe_retry"


def test_a_call_site_that_is_never_reached_again_is_listed(shop: SampleProject) -> None:
    write_tests(
        shop,
        """
        def test_a():
            if not os.path.exists("done"): stock.buggy_lock("a")
            pathlib.Path("done").touch()
        """,
    )
    run = shop.sweep(OWN)
    assert (run.statuses, run.exit_code) == (["not_reached"], 3)


LEAVES_DATA = """
def test_a():
    stock.buggy_count_view("a")
    assert store.decr("views:a") == 0
"""


@pytest.mark.slow
def test_the_reset_hook_removes_what_a_fault_has_left(shop: SampleProject) -> None:
    write_tests(shop, LEAVES_DATA)
    hook = "from shop.clients import store\ndef {}(): store.flushdb()\n"
    shop.write("checks/conftest.py", hook.format("pytest_cutheal_sweep_reset") + "store.flushdb()")
    assert shop.sweep(OWN).finding_in("test_a")["kind"] == "unsafe_retry"
    shop.write("checks/conftest.py", "")
    without_hook = shop.sweep(OWN)
    assert (without_hook.statuses, without_hook.exit_code) == (["not_repeatable"], 3)
    assert len(without_hook.report["unconfirmed"]) == 1


def test_a_reset_hook_that_fails_ends_the_sweep(shop: SampleProject) -> None:
    write_tests(shop, "def test_a(): stock.correct_count_view('a')")
    shop.write(
        "checks/conftest.py", "def pytest_cutheal_sweep_reset(config): raise KeyError('no such table')"
    )
    run = shop.sweep(OWN)
    assert run.exit_code == 3
    assert "no such table" in run.output


def test_help_starts_no_sweep(shop: SampleProject) -> None:
    run = shop.sweep("--help")
    assert (run.exit_code, run.report) == (0, None)


def test_sites_beyond_the_time_budget_are_listed_as_untried(shop: SampleProject) -> None:
    run = shop.sweep("checks/stock_checks.py", "--cutheal-sweep-budget=0.000001s")
    assert (set(run.statuses), run.report["fault_runs"], run.exit_code) == ({"out_of_time"}, 0, 3)


@pytest.mark.slow
def test_a_run_that_would_hang_for_minutes_is_ended_soon_after_the_time_budget(shop: SampleProject) -> None:
    write_tests(
        shop,
        """
        RUNS = []
        @pytest.fixture
        def hanging():
            RUNS.append(1)
            yield
            if len(RUNS) > 1: threading.Event().wait()
        def test_a(hanging): stock.correct_count_view("a")
        """,
    )
    run = shop.sweep(OWN, "--cutheal-sweep-budget=1s")
    assert (run.statuses, run.report["control_runs"]) == (
        ["out_of_time"],
        0,
    )  # No run has reached its own limit.


@pytest.mark.slow
def test_a_test_that_hangs_in_the_reference_run_is_named_in_the_log(shop: SampleProject) -> None:
    write_tests(shop, "def test_stalls(): threading.Event().wait()")
    with shop.start(OWN, "--cutheal-sweep") as process:
        line = next(line for line in process.stdout if line.startswith("reference run"))
        process.send_signal(signal.SIGINT)
        output, _ = process.communicate(timeout=START_REAL_S)
    assert f"{OWN}::test_stalls" in line
    assert f"{OWN}::test_stalls" in output


CALLS_THROUGH_PAGES = """
from shop import pages
def test_a(): pages.show_item()
def test_b(): stock.correct_lock("a")
def test_c(): stock.correct_replace_cart("a")
"""


@pytest.mark.slow
@pytest.mark.parametrize(
    "arguments",
    [
        ["--cutheal-sweep-only=shop/pages.py", "--cutheal-sweep-only=correct_lock"],
        ["--cutheal-sweep-only=./shop/pages.py\ncorrect_lock\n"],
    ],
    ids=["repeated", "lines"],
)
def test_only_selects_the_sites_that_have_any_of_its_texts_in_any_frame(
    shop: SampleProject, arguments: list[str]
) -> None:
    shop.write("shop/pages.py", "from shop import stock\ndef show_item(): stock.correct_count_view('a')")
    write_tests(shop, CALLS_THROUGH_PAGES)
    run = shop.sweep(OWN, *arguments)
    assert functions_of_sites(run.report) == {"correct_count_view", "correct_lock"}
    # The file is further out on the stack than the frames that identify the site.
    assert "shop/pages.py" not in {
        frame["path"] for site in run.report["sites"] for frame in site["site"]["frames"]
    }


READS_ONLY = "def test_a(): assert orders.correct_login() == 200\n"


@pytest.mark.parametrize(
    ("other_test", "is_complete"),
    [
        ("", True),
        ("def test_b(): assert False", False),
        ("def test_b(): stock.correct_count_view('a')", True),
        (
            "def test_b():\n    thread = threading.Thread(target=stock.correct_count_view, args='a')\n"
            "    thread.start()\n    thread.join()",
            False,
        ),
        (
            "def test_b():\n    if not os.path.exists('done'): orders.buggy_login()\n"
            "    pathlib.Path('done').touch()",
            False,
        ),
    ],
    ids=["all checked", "test left out", "direct call", "write in the background", "site not tried"],
)
def test_a_sweep_is_inconclusive_if_anything_is_unchecked(
    shop: SampleProject, other_test: str, is_complete: bool
) -> None:
    write_tests(shop, f"from shop import orders\n{READS_ONLY}{other_test}")
    run = shop.sweep(OWN)
    assert (run.findings, run.report["is_complete"]) == ([], is_complete)
    assert run.exit_code == (0 if is_complete else 3)


def test_a_new_finding_outranks_a_gap(shop: SampleProject) -> None:
    write_tests(shop, "def test_a(): assert stock.buggy_lock('a')\ndef test_left_out(): assert False")
    run = shop.sweep(OWN)
    assert (run.report["is_complete"], run.exit_code) == (False, 1)


@pytest.mark.slow
def test_accepted_findings_survive_edits_to_other_lines(shop: SampleProject) -> None:
    arguments = ["checks/stock_checks.py", "--cutheal-sweep-only=buggy_lock"]
    before = shop.sweep(*arguments, "--cutheal-sweep-accept").finding_in("test_buggy_lock")
    shop.edit("shop/stock.py", "    try:\n", "    name = name.lower()\n\n    try:\n")
    run = shop.sweep(*arguments)
    after = run.finding_in("test_buggy_lock")
    assert after["site"]["frames"] != before["site"]["frames"]
    assert (after["key"], after["fault"], run.exit_code) == (before["key"], before["fault"], 0)


@pytest.mark.slow
def test_parallel_workers_pose_as_xdist_workers(shop: SampleProject) -> None:
    shop.write(
        "conftest.py",
        """
        import os, pathlib, pytest
        @pytest.fixture(autouse=True)
        def note_worker(worker_id, tmp_path):
            assert worker_id == os.environ["PYTEST_XDIST_WORKER"]
            assert worker_id in str(tmp_path)
            pathlib.Path(worker_id).touch()
        """,
    )
    run = shop.sweep("checks/stock_checks.py", "-n2", "--basetemp=scratch")
    assert (len(run.findings), set(run.statuses)) == (7, {"tried"})
    assert sorted(path.name for path in shop.path.glob("gw*")) == ["gw0", "gw1"]


def test_ctrl_c_reports_what_was_found_and_leaves_no_process(shop: SampleProject) -> None:
    write_tests(
        shop,
        """
        RUNS = []
        def test_a(): assert stock.buggy_lock("a")
        def test_b():
            RUNS.append(stock.correct_count_view("a"))
            if len(RUNS) == 2:
                pathlib.Path("waiting").touch()
                threading.Event().wait()
        """,
    )
    with shop.start(OWN, "--cutheal-sweep") as process:
        wait_for("the second test", Path(shop.path, "waiting").exists, bool, 4 * START_REAL_S)
        children = psutil.Process(process.pid).children(recursive=True)
        process.send_signal(signal.SIGINT)
        output, _ = process.communicate(timeout=START_REAL_S)
    assert process.returncode == 130
    assert "buggy_lock" in output
    assert f"stopping {OWN}::test_b" in output
    assert psutil.wait_procs(children, START_REAL_S)[1] == []


def test_a_hanging_worker_dies_with_a_sweep_that_is_killed(shop: SampleProject) -> None:
    write_tests(shop, "def test_a():\n    pathlib.Path('waiting').touch()\n    threading.Event().wait()")
    with shop.start(OWN, "--cutheal-sweep") as process:
        wait_for("the test", Path(shop.path, "waiting").exists, bool, 4 * START_REAL_S)
        children = [child.pid for child in psutil.Process(process.pid).children(recursive=True)]
        process.kill()
    wait_for("the workers to end", lambda: list(filter(is_running, children)), [].__eq__, START_REAL_S)


@pytest.mark.slow
def test_a_finding_in_a_child_process_joins_the_group_of_the_same_request(shop: SampleProject) -> None:
    write_tests(
        shop,
        """
        import subprocess, sys
        def test_here(): stock.buggy_count_view("a")
        def test_in_child():
            code = "from shop import stock; stock.buggy_count_view('a')"
            subprocess.run([sys.executable, "-c", code], check=True)
        """,
    )
    assert [len(group["findings"]) for group in shop.sweep(OWN).report["groups"]] == [2]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("arguments", "named"),
    [
        (["--cutheal-sweep", "--cutheal-sweep-budget=soon"], "soon"),
        (["--cutheal-sweep", "--cutheal-sweep-servers=127.0.0.1:port"], "127.0.0.1:port"),
        (["--cutheal-sweep", "--pdb"], "--cutheal-fault"),
        (["--cutheal-sweep-json=report.json"], "--cutheal-sweep-json"),
        (["--cutheal-sweep", "--cutheal-fault=0123456781"], "--cutheal-fault"),
        (["--cutheal-fault=nonsense"], "nonsense"),
    ],
)
def test_a_bad_option_is_a_usage_error_of_one_line(
    shop: SampleProject, arguments: list[str], named: str
) -> None:
    run = shop.pytest("checks/stock_checks.py", "-qq", *arguments)
    assert run.exit_code == pytest.ExitCode.USAGE_ERROR
    (line,) = run.output.strip().splitlines()
    assert named in line

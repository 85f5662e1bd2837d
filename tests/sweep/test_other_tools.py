"""A sweep and its mark beside other test frameworks, plugins and programs."""

import os
import shutil
import signal
import sys

import psutil
import pytest

from cutheal.harness.machine.kernel.linux import is_running
from cutheal.harness.machine.waits.waiting import START_REAL_S, wait_for
from tests.sweep.sample_project import SampleProject
from tests.sweep.test_sweep_runs import OWN, functions_of_sites, write_tests

pytestmark = pytest.mark.takes_long

MARK = '@pytest.mark.sweep_fault("lose_replies", reset=True, at="shop/stock.py"{})'


@pytest.mark.slow
@pytest.mark.parametrize(
    ("module", "body"),
    [
        ("testtools", "assert stock.buggy_lock('a')"),
        ("twisted.trial.unittest", "assert stock.buggy_lock('a')"),
        (
            "twisted.trial.unittest",
            "from twisted.internet import reactor, task; "
            "return task.deferLater(reactor, 0, lambda: self.assertTrue(stock.buggy_lock('a')))",
        ),
    ],
    ids=["testtools", "trial", "trial with a deferred"],
)
def test_a_class_with_its_own_run_method_gets_faults_in_the_body_only(
    shop: SampleProject, module: str, body: str
) -> None:
    pytest.importorskip(module)
    write_tests(
        shop,
        f"""
        import {module}
        class Case({module}.TestCase):
            def setUp(self): super().setUp(); stock.buggy_count_view("setUp")
            def tearDown(self): stock.buggy_count_view("tearDown"); super().tearDown()
            def test_body(self): {body}
        """,
    )
    run = shop.sweep(OWN)
    assert functions_of_sites(run.report) == {"buggy_lock"}
    assert run.finding_in("test_body")["kind"] == "unsafe_retry"


def test_a_test_whose_body_cannot_be_found_is_named(shop: SampleProject) -> None:
    write_tests(
        shop,
        """
        class Case(unittest.TestCase):
            def run(self, result): stock.buggy_lock("a")
            def test_hidden(self): pass
        def test_other(): stock.correct_lock("a")
        """,
    )
    assert [test["test"] for test in shop.sweep(OWN).report["excluded_tests"]] == [
        f"{OWN}::Case::test_hidden"
    ]


@pytest.mark.slow
def test_hypothesis_replaying_an_example_is_no_retry(shop: SampleProject) -> None:
    write_tests(
        shop,
        """
        from hypothesis import given, settings, strategies
        @settings(max_examples=3, deadline=None, database=None, derandomize=True)
        @given(strategies.integers())
        def test_a(number): stock.correct_count_without_retry("a")
        """,
    )
    run = shop.sweep(OWN)
    assert (run.findings, run.report["unconfirmed"], run.statuses) == ([], [], ["tried"])


@pytest.mark.skipif(shutil.which("redis-cli") is None, reason="redis-cli is not installed")
def test_a_program_gets_faults_only_if_the_project_runs_it(shop: SampleProject) -> None:
    command = "subprocess.run(['redis-cli', '-p', os.environ['SHOP_REDIS_PORT'], {!r}, 'a'])"
    shop.write("shop/own.py", f"import os, subprocess\ndef count(): {command.format('incr')}")
    write_tests(
        shop, f"import subprocess\nfrom shop import own\ndef test_a(): {command.format('decr')}; own.count()"
    )
    sites = [site["site"] for site in shop.sweep(OWN).report["sites"]]
    assert [(site["label"], site["frames"][0]["function"]) for site in sites] == [("INCR", "count")]


@pytest.mark.slow
def test_pytest_timeout_times_each_run_of_a_marked_test_and_not_the_wait_for_its_worker(
    shop: SampleProject,
) -> None:
    pytest.importorskip("pytest_timeout")
    shop.write("conftest.py", "import threading\nthreading.Event().wait(1)  # a slow start")
    write_tests(
        shop,
        f"""
        {MARK.format("")}
        @pytest.mark.timeout(0.5)
        def test_hangs(): stock.correct_count_view("a"); threading.Event().wait()
        def test_other(): pass
        """,
    )
    run = shop.pytest(OWN, "-p", "pytest_timeout")
    assert run.exit_code == pytest.ExitCode.TESTS_FAILED
    assert "1 failed, 1 passed" in run.output


@pytest.mark.slow
@pytest.mark.parametrize(
    ("parameter", "selection", "summary"),
    [("redis", "", "2 passed"), ("redis", "[memory]", "1 passed"), ("rediss", "", "2 errors")],
)
def test_a_mark_with_a_parameter_applies_to_that_case_which_must_exist(
    shop: SampleProject, parameter: str, selection: str, summary: str
) -> None:
    write_tests(
        shop,
        f"""
        {MARK.format(f", parameter={parameter!r}")}
        @pytest.mark.parametrize("count", [stock.correct_count_view, len], ids=["redis", "memory"])
        def test_a(count): count("a")
        """,
    )
    assert summary in shop.pytest(f"{OWN}::test_a{selection}").output.splitlines()[-1]


@pytest.mark.slow
def test_the_workers_of_each_sweep_share_a_new_temporary_directory(shop: SampleProject) -> None:
    write_tests(
        shop,
        """
        @pytest.mark.parametrize("number", range(2))
        def test_a(number, tmp_path_factory, testrun_uid):
            directory = tmp_path_factory.getbasetemp().parent
            (directory / f"{testrun_uid}.run").touch()
            assert len(list(directory.glob("*.run"))) == 1
            stock.correct_count_view("a")
        """,
    )
    assert [shop.sweep(OWN, "-n2").report["excluded_tests"] for _ in range(2)] == [[], []]


def test_hooks_get_a_test_or_none_as_the_next_item(shop: SampleProject) -> None:
    shop.write(
        "conftest.py",
        """
        import pathlib, pytest
        def pytest_runtest_teardown(nextitem):
            pathlib.Path(f"next-{type(nextitem).__name__}").touch()
        """,
    )
    write_tests(shop, "def test_a(): stock.correct_count_view('a')")
    assert shop.sweep(OWN).statuses == ["tried"]
    assert [path.name for path in shop.path.glob("next-*")] == ["next-NoneType"]


def test_a_server_on_a_new_port_in_each_test_gets_one_line(shop: SampleProject) -> None:
    shop.edit("checks/api_checks.py", '(scope="session")', "")
    run = shop.sweep("checks/api_checks.py", "--cutheal-sweep-only=correct_raise_for_status")
    assert len(run.report["servers"]) > 3
    assert sum("requests to HTTP" in line for line in run.output.splitlines() if line[:1].isdigit()) == 1


def test_a_daemon_that_a_test_leaves_running_keeps_working_and_then_leaves_no_process(
    shop: SampleProject,
) -> None:
    shop.write(
        "daemon.py",
        """
        import os, signal, sys
        from shop.clients import store
        signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGUSR1])
        print(os.getpid(), flush=True)
        signal.sigwait([signal.SIGUSR1])
        with open("reply", "w") as reply: reply.write(str(store.ping()))
        """,
    )
    write_tests(
        shop,
        f"""
        import subprocess
        @pytest.fixture(scope="session")
        def daemon():
            process = subprocess.Popen(
                [{sys.executable!r}, "daemon.py"], stdout=subprocess.PIPE, start_new_session=True
            )
            pathlib.Path("pid").write_bytes(process.stdout.readline())
        def test_a(daemon): stock.correct_count_view("a")
        """,
    )
    assert shop.sweep(OWN).exit_code == 0
    pid = int((shop.path / "pid").read_text())
    os.kill(pid, signal.SIGUSR1)
    wait_for("the daemon to end", lambda: is_running(pid), False.__eq__, START_REAL_S)
    assert (shop.path / "reply").read_text() == "True"
    wait_for("the other processes to end", lambda: _processes_of(shop), [].__eq__, START_REAL_S)


def _processes_of(shop: SampleProject) -> list[int]:
    processes = psutil.process_iter(["environ"])
    return [
        item.pid for item in processes if (item.info["environ"] or {}).get("TMPDIR") == str(shop.temporary)
    ]


def test_connecting_works_under_a_timer_and_shows_the_credentials_of_the_server(shop: SampleProject) -> None:
    write_tests(
        shop,
        f"""
        import signal, socket, struct
        {MARK.format("")}
        def test_a():
            stock.correct_count_view("a")
            with socket.create_server(name := f"\\0{{os.getpid()}}", family=socket.AF_UNIX):
                with socket.socket(socket.AF_UNIX) as client:
                    client.connect(name)
                    credentials = client.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, 12)
            assert struct.unpack("iII", credentials)[0] == os.getpid()
            signal.signal(signal.SIGALRM, lambda *_: None)
            signal.setitimer(signal.ITIMER_REAL, 0.001, 0.001)
            try:
                for _ in range(200):
                    with socket.socket() as client:
                        client.connect(("127.0.0.1", int(os.environ["SHOP_REDIS_PORT"])))
                        client.sendall(b"PING\\r\\n")
                        assert client.recv(9)
            finally:
                signal.setitimer(signal.ITIMER_REAL, 0)
        """.replace("\0", "\\0").replace("\r\n", "\\r\\n"),
    )
    assert shop.pytest(OWN).exit_code == 0

"""Leak checks, dead helper processes, waits that are not awaited, and trials."""

from cutheal.fixtures.cluster_tests.trials import without_trial
from tests.plugin.conftest import InnerRun


def test_leak_or_dead_helper_is_an_error_of_one_test(fake_run: InnerRun) -> None:
    """Later tests are unaffected.

    If a fixture's teardown failed, the leak is a note on that error. A leak of the session is an error of
    the last test.
    """
    result = fake_run(
        test="""
        from cutheal.harness.cluster.session import FAKE
        def test_leaks(cluster): FAKE.leaks.append("process 4711 (s2)")
        def test_saw_it(cluster): FAKE.died = "the launcher (pid 9) was killed by signal 9"
        def test_next(cluster): pass
        def test_elsewhere(): FAKE.died = "the link server died"
        def test_sees_it(cluster): pass
        @pytest.fixture
        def careless(cluster):
            yield
            raise OSError("disk full")
        def test_both(careless): FAKE.leaks.append("port 127.0.0.1:4000")
        @pytest.fixture(scope="session")
        def last(cluster_factory_session):
            yield
            FAKE.leaks.append("directory /tmp/x")
        def test_last(last): pass
        """
    )
    result.assert_outcomes(passed=6, errors=5)
    result.stdout.fnmatch_lines(
        [
            "*ERROR at teardown of test_leaks*",
            "test_inner.py::test_leaks: left behind: process 4711 (s2)",
            "*ERROR at teardown of test_saw_it*",
            "the launcher (pid 9) was killed by signal 9",
            "*ERROR at setup of test_sees_it*",
            "the link server died",
            "*OSError: disk full",
            "*test_both: left behind: port 127.0.0.1:4000",
            "test_inner.py::test_last: left behind: directory /tmp/x",
        ]
    )


def test_leaked_harness_thread_is_an_error_of_its_test(fake_run: InnerRun) -> None:
    """A test may leave its own threads running, and it is not blamed for those of earlier tests."""
    result = fake_run(
        test="""
        import threading
        def start(name):
            threading.Thread(target=threading.Event().wait, name=name, daemon=True).start()
        def test_of_its_own(cluster): start("mine")
        def test_leaves_one(cluster): start("cutheal-odd")
        def test_innocent(cluster): pass
        """
    )
    result.assert_outcomes(passed=3, errors=1)
    result.stdout.fnmatch_lines(["test_inner.py::test_leaves_one: left behind: thread cutheal-odd"])


def test_an_open_client_is_a_note_that_names_the_node(inner: InnerRun) -> None:
    """The traceback of a failed test keeps its clients alive, so that test gets no note."""
    result = inner(
        test="""
        import socket, sys
        from cutheal import Command, ExternalProgram
        SERVER = ExternalProgram(Command([sys.executable, "-m", "http.server", "-b", "{host}", "{port}"]))
        pytestmark = pytest.mark.cluster(nodes={"web": SERVER})
        @pytest.fixture(scope="module")
        def pool():
            connections = []
            yield connections
            for connection in connections:
                connection.close()
        def connect(pool, node):
            pool.append(socket.create_connection((node.host, node.port)))
            assert node.api.get("/").ok  # The server has now accepted the first connection too.
        def test_fails(cluster, pool):
            connect(pool, cluster["web"])
            assert False
        def test_keeps_its_pool(cluster, pool): connect(pool, cluster["web"])
        def test_closes_its_client(cluster, pool): cluster["web"].api.get("/")
        """
    )
    result.assert_outcomes(passed=2, failed=1)
    result.stdout.fnmatch_lines(["cutheal: *: 1, first test_inner.py::test_keeps_its_pool: * web,*"])


# A wait that is never awaited would check nothing.


def test_a_wait_that_is_not_awaited_fails_its_test(inner: InnerRun) -> None:
    result = inner(
        "-o",
        "filterwarnings=default",
        test="""
        def test_forgets(cluster):
            cluster.until(lambda: "tea", "coffee", within_s=60)
        """,
    )
    result.assert_outcomes(failed=1)


# `--trials K`: how often a test that uses a cluster passes.


def test_trials_are_counted(fake_run: InnerRun) -> None:
    result = fake_run(
        "--trials=5",
        "-n2",
        test="""
        @pytest.mark.parametrize("n", [7])
        def test_flaky(cluster, n, request):
            assert request.node.name != "test_flaky[7-trial3]"
            if request.node.name == "test_flaky[7-trial4]": os._exit(1)
        def test_steady(cluster_factory): cluster_factory()
        def test_without(): pass
        """,
    )
    result.assert_outcomes(passed=9, failed=2)
    assert "test_inner.py::test_flaky[7]: 3/5 passed" in result.stdout.lines
    assert "test_inner.py::test_steady: 5/5 passed" in result.stdout.lines
    result.stdout.no_fnmatch_line("test_inner.py::test_without: *passed")


def test_trial_is_removed_from_test_ids() -> None:
    """The ID must be enough to group trials, because a crashed worker sends nothing else."""
    assert without_trial("a.py::test_x[trial3]") == "a.py::test_x"
    assert without_trial("a.py::TestA::test_x[b-1-trial12]") == "a.py::TestA::test_x[b-1]"
    assert without_trial("a.py::test_x[trial3]@group") == "a.py::test_x@group"
    assert without_trial("a.py::test_x[trials]") == "a.py::test_x[trials]"

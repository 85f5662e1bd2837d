"""The report of a failed cluster test, and the bundle that holds its logs."""

import shutil
from itertools import pairwise
from pathlib import Path
from pdb import Pdb

import pytest

from cutheal import Cut
from cutheal.fixtures.reporting.bundles import Bundle
from cutheal.fixtures.reporting.failures import pytest_enter_pdb
from tests.plugin.conftest import InnerRun

FAILS = """
def test_fails(cluster):
    assert cluster.nodes == ["s9"]
"""


def test_every_failed_test_with_access_to_a_cluster_reports_it(fake_run: InnerRun) -> None:
    """This includes a failed setup and a module-scoped cluster. A crashed node's log is shown too."""
    result = fake_run(
        test="""
        from cutheal.harness.cluster.session import FAKE
        @pytest.fixture
        def registered(cluster): raise RuntimeError("no answer")
        @pytest.fixture(scope="module")
        def shared(cluster_factory_module): return cluster_factory_module()
        def test_never_begins(registered): pass
        def test_uses(shared):
            FAKE.crashed = "s2"
            assert False
        def test_does_not(): assert False
        """
    )
    result.assert_outcomes(failed=2, errors=1)
    result.stdout.fnmatch_lines(["*RuntimeError: no answer", "*- cluster -*", "links cut: peer-s1-s3"])
    result.stdout.fnmatch_lines(["*- last lines of s2: */s2.log -*", "s2 says goodbye"])
    result.stdout.no_fnmatch_line("*s1 says goodbye*")
    assert result.stdout.str().count("links cut:") == 2


def test_rerun_command_selects_the_test_with_the_same_options(fake_run: InnerRun) -> None:
    """The command is quoted for the shell, and its path is relative to where pytest was started."""
    test = """
        @pytest.mark.parametrize("text", ["a b"])
        def test_fails(cluster, text): assert text == "c"
        """
    fake_run.pytester.makepyfile(
        shop="from cutheal.harness.nodecore_program.program import Nodecore\nSHOP = Nodecore()"
    )
    with (fake_run.pytester.path / "conftest.py").open("a") as conftest:  # It installs the fake session.
        conftest.write("\ndef pytest_addoption(parser): parser.addoption('--db')\n")
    own = ["--db=redis", "-ctox.ini"]
    words = ["--trials=2", "--nodes=2", "--cluster-seed=3", "--program=shop.py:SHOP"]
    result = fake_run(*own, *words, test=test)
    again = (
        "pytest 'test_inner.py::test_fails[a b-trial2]' -c tox.ini --db=redis --cutheal-seed 3"
        " --cutheal-time-scale 0.05 --cutheal-links toxiproxy --cutheal-program shop.py:SHOP"
        " --cutheal-nodes 2 --cutheal-trials 2"
    )
    assert f"run it again: {again}" in [" ".join(line.split()) for line in result.stdout.lines]
    rerun = fake_run(*["test_inner.py::test_fails[a b-trial2]", "--trials=2"])
    rerun.assert_outcomes(failed=1)


@pytest.mark.parametrize(
    ("words", "ini", "alone", "in_company"),
    [
        ([], "", None, "0.05"),
        (["--time-scale=0.05"], "", None, "0.05"),
        ([], "cutheal_time_scale = 0.1", None, "0.1"),
        (["--time-scale=0.1"], "", "0.1", "0.1"),
        (["--time-scale=0.05"], "cutheal_time_scale = 0.1", "0.05", "0.05"),
    ],
)
def test_rerun_command_omits_a_time_scale_that_a_mark_overrides(
    fake_run: InnerRun, words: list[str], ini: str, alone: str | None, in_company: str
) -> None:
    """It stays if another cluster of the test uses it, or if omitting it would change the run."""
    test = """
        pytestmark = pytest.mark.cluster(time_scale=1)
        def test_alone(cluster): assert False
        def test_in_company(cluster, cluster_factory): assert not cluster_factory()
        """
    result = fake_run(*words, test=test, ini=ini)
    commands = [line.split() for line in result.stdout.lines if line.startswith("run it again:")]
    said = [dict(pairwise(command)).get("--cutheal-time-scale") for command in commands]
    assert said == [alone, in_company]


def test_reporting_errors_do_not_hide_the_failure(fake_run: InnerRun) -> None:
    """The failure is shown even if the cluster cannot be queried and the logs cannot be copied."""
    result = fake_run(
        "--bundles=test_inner.py/logs",
        test="""
        def test_fails(cluster):
            from cutheal.harness.cluster.session import FAKE
            FAKE.is_unreachable = True
            assert "the test's own reason" == ""
        """,
    )
    result.stdout.fnmatch_lines(
        [
            "*the test's own reason*",
            "*- cluster -*",
            "cannot query the cluster: ConnectionError: no node responds",
            "*- not all logs could be copied -*",
            "*Not a directory: *",
        ]
    )
    result.assert_outcomes(failed=1)


def test_bundle_returns_the_original_paths_after_a_failed_write(tmp_path: Path) -> None:
    """A missing directory simulates a full disk."""
    logs = [tmp_path / "s1", tmp_path / "s2"]
    for log in logs:
        log.touch()
    bundle = Bundle(directory=tmp_path / "bundle")
    (tmp_path / "bundle").mkdir()
    bundle.add_text("report.txt", "in Pr\udcfcf, a name of an old machine")
    assert "in Pr" in (tmp_path / "bundle" / "report.txt").read_text()
    copy = bundle.add_log("s1", logs[0])
    shutil.rmtree(tmp_path / "bundle")
    assert [copy, bundle.add_log("s2", logs[1])] == [tmp_path / "bundle" / "s1.log", logs[1]]
    assert "No such file" in str(bundle.write_error)


def test_bundles_are_written_to_the_configured_directory(fake_run: InnerRun) -> None:
    """The suggested commands can be pasted even if the directory name contains a space."""
    for _ in range(2):
        fake_run("--bundles=red runs", test=FAILS)
    [bundle] = (fake_run.pytester.path / "red runs").glob("*/")
    assert bundle.name.startswith("test_inner.py-test_fails-")
    names = "history.jsonl report.html report.svg report.txt run.json s1.log s1.metrics s2.log s3.log"
    assert sorted(path.name for path in bundle.iterdir()) == [*names.split(), "schedule.json"]
    report = (bundle / "report.txt").read_text(encoding="utf-8")
    assert "links cut: peer-s1-s3" in report
    assert "s1 says goodbye" in report
    assert (bundle / "s1.log").read_text(encoding="utf-8") == "s1 says hello\ns1 says goodbye\n"
    assert f"cutheal check '{bundle / 'history.jsonl'}' --model" in report


def test_passing_test_prints_no_report(fake_run: InnerRun) -> None:
    result = fake_run(
        "-rA",
        test="""
        def test_passes(cluster): pass
        @pytest.mark.xfail(reason="known")
        def test_expected(cluster): assert False
        """,
    )
    result.assert_outcomes(passed=1, xfailed=1)
    result.stdout.no_fnmatch_line("*links cut*")
    assert not (fake_run.pytester.path / ".pytest_cache" / "d" / "cutheal").exists()


def test_process_that_hit_the_open_file_limit_is_named(fake_run: InnerRun) -> None:
    """To its clients, the limit looks like a fault. A limit hit during an earlier test is not reported."""
    result = fake_run(
        test="""
        def test_lacks(cluster):
            (cluster.directory / "toxiproxy-1.log").write_text("accept: too many open files")
            assert False

        def test_fails_for_another_reason(cluster):
            (cluster.directory / "toxiproxy-1.log").write_text("accept: too many open files")
            os.utime(cluster.directory / "toxiproxy-1.log", (1, 1))
            assert False
        """,
    )
    result.stdout.fnmatch_lines(["*- resource limit reached -*", "toxiproxy-1: *`ulimit -n`*"])
    assert result.stdout.str().count("resource limit reached") == 1


# What a run says of links to servers when a test fails.

SERVER = """
import socket

@pytest.fixture
def server():
    with socket.create_server(("127.0.0.1", 0)) as listening:
        yield "127.0.0.1:%d" % listening.getsockname()[1]
"""


def test_report_lists_the_link_cuts_of_the_failed_test_only(inner: InnerRun) -> None:
    """A cut that was never healed is not an error, even though its server stops before its link does."""
    result = inner(
        test=SERVER
        + """
def test_before(link, server):
    link(server).cut("refuse")

def test_fails(link, server):
    with link(server).cut("slow(100)"):
        pass
    link(server).cut("blackhole")
    assert False
"""
    )
    result.assert_outcomes(passed=1, failed=1)
    result.stdout.fnmatch_lines(
        [
            "*- what happened -*",
            "* to * s: the link to 127.0.0.1:* (slow(100,0)): affected no traffic",
            "since * s: the link to 127.0.0.1:* (blackhole)",
            "* s: the test failed; the link to 127.0.0.1:* was cut",
            "*- what to do next -*",
            "open the report: */report.html *",
            "cutheal: all failures of this run: */index.html",
        ]
    )
    result.stdout.no_fnmatch_line("* s: *(refuse)*")  # only the summary names it, under its own test


def test_pdb_starts_at_the_line_of_the_test() -> None:
    debugger = Pdb()
    pytest_enter_pdb(debugger)
    with pytest.raises(ValueError, match="slice") as failed:
        Cut.parse("no such")
    stack, place = debugger.get_stack(None, failed.tb)
    assert stack[place][0].f_code.co_name == "test_pdb_starts_at_the_line_of_the_test"

"""What pytest shows and leaves behind when a test with crash points fails, passes or is interrupted."""

import json
import os
import shlex
import shutil
import signal
import tarfile
from pathlib import Path
from tempfile import TemporaryDirectory

import psutil
import pytest

from cutheal.harness.machine.waits.waiting import wait_for
from tests.cluster.crash_points import shop

pytestmark = [pytest.mark.takes_long, pytest.mark.usefixtures("disks")]

TEST = """
from shop import *

def test_shop(cluster_factory):
    cluster = start_shop(cluster_factory, {save!r}, nodes=2)
    with cluster.crash_points(power_loss={power_loss}) as points:
        times = place_orders(cluster["s2"])
    for point in points:
        cluster.wait_ready(within_s=60)
        {body}
"""
NO_LOSS = 'assert not lost_orders(cluster["s2"], times, point)'


@pytest.fixture(autouse=True)
def _shop(inner):
    shutil.copy(shop.__file__, inner.pytester.path)


def run_shop(inner, save, power_loss=False, body=NO_LOSS):
    return inner("--bundles=bundles", test=TEST.format(save=save, power_loss=power_loss, body=body))


def bundle_of(inner):
    (point,) = inner.pytester.path.glob("bundles/*/private/crash-point.tar")
    return point.parents[1]


def saved_orders(bundle, node):
    with tarfile.open(bundle / "private/crash-point.tar") as archive:
        return archive.extractfile(f"{node}/{shop.FILE}").read()


def headline_of(result):
    return result.stdout.get_lines_after("*_ test_* _*")[0]


def start_from_files(inner, result):
    """Run the command that a failure has printed."""
    (line,) = (line for line in result.outlines if "--cutheal-crash-point" in line)
    return inner(*shlex.split(line.partition(" pytest ")[2]), "--bundles=bundles")


def assert_one_traceback_and_no_supervisor(result):
    output = result.stdout.str().partition("short test summary")[0]
    assert (output.count("in raw_decode"), output.count("restart=")) == (1, 0)


def test_a_node_that_does_not_start_is_named_with_its_steps_and_last_words(inner):
    result = run_shop(inner, "in_place")
    result.assert_outcomes(failed=1)
    headline, bundle = headline_of(result), bundle_of(inner)
    assert headline.startswith("s2 does not start after a crash between truncating `orders.json` and writing")
    assert "JSONDecodeError" in headline
    assert_one_traceback_and_no_supervisor(result)
    assert "s2 does not start after a crash" in (bundle / "report.html").read_text()
    assert saved_orders(bundle, "s2") == b""
    assert json.loads(saved_orders(bundle, "s1")) == []

    inner.may_leave_directories = True  # The command keeps the cluster.
    again = start_from_files(inner, result)
    again.assert_outcomes(failed=1)
    assert headline_of(again).startswith("s2 exited")
    assert "JSONDecodeError" in headline_of(again)
    assert_one_traceback_and_no_supervisor(again)
    assert bundle_of(inner) == bundle


def test_a_failed_assertion_names_its_point_and_the_bundle_has_the_files_from_before_the_start(inner):
    result = run_shop(inner, "synced", power_loss=True, body='cluster["s2"].api.post("/new"); assert False')
    assert "a power loss of all nodes, with s2 before creating `orders.new`" in headline_of(result)
    assert json.loads(saved_orders(bundle_of(inner), "s2")) == []


def test_a_failure_lists_the_steps_on_both_sides_of_its_point_in_their_order(inner):
    body = 'assert "between syncing the data directory" not in str(point)'
    result = run_shop(inner, "synced", power_loss=True, body=body)
    done = ["  done:*syncing `orders.new`", "  done:*renaming *", "  done:*syncing the data directory"]
    not_done = ["  not done: creating `orders.new`", "  not done: writing `orders.new`"]
    result.stdout.fnmatch_lines([*done, *not_done], consecutive=True)


def test_a_failure_at_a_point_with_a_shared_mapping_is_marked_as_inconclusive(inner):
    headline = headline_of(run_shop(inner, "mapped", body="assert False"))
    assert headline.startswith("inconclusive: `orders.json` of s2")


OWN_ADDRESSES = {
    "nodecore": ("cp=True", 'node.api.register("web", Instance("10.0.0.1", 80), ephemeral=False)'),
    "etcd": ("program=Etcd()", 'node.api.write_key("color", "red")'),
    "PostgreSQL": ("program=Postgres()", 'node.api.query("CREATE TABLE orders ()")'),
    "PostgreSQL with proxies": ("program=Postgres(netns=False)", 'node.api.query("CREATE TABLE orders ()")'),
}


@pytest.fixture
def _open_temporary_directory(inner, monkeypatch):
    """Under root, PostgreSQL runs as another user, who cannot enter `tmp_path`."""
    with TemporaryDirectory(dir="/tmp") as directory:
        Path(directory).chmod(0o711)
        inner.temporary = Path(directory)
        monkeypatch.setenv("TMPDIR", directory)
        yield
        assert inner.left_behind == []
        inner.may_leave_directories = True  # `inner` looks for them only after this one is gone.


@pytest.mark.slow
@pytest.mark.usefixtures("_open_temporary_directory")
@pytest.mark.parametrize(("keywords", "write"), OWN_ADDRESSES.values(), ids=OWN_ADDRESSES)
def test_servers_that_store_addresses_start_from_the_files_in_a_bundle(inner, keywords, write):
    test = f"""
        from cutheal import Instance
        from cutheal.systems import Etcd, Postgres

        def test_server(cluster_factory):
            cluster = cluster_factory({keywords}, disk=True)
            node = cluster.wait_leader(within_s=600)
            with cluster.crash_points(power_loss=True) as points:
                {write}
            for point in points:
                raise ZeroDivisionError
        """
    result = inner("--bundles=bundles", "--cutheal-skip-missing", "-rs", test=test)
    if "skipped" in result.parseoutcomes():
        pytest.skip(next(line for line in result.outlines if line.startswith("SKIPPED")).split(": ", 1)[1])
    assert headline_of(result).startswith("ZeroDivisionError")
    artifact = shutil.copyfile(bundle_of(inner) / "private/crash-point.tar", inner.pytester.path / "artifact")
    again = inner(f"--cutheal-crash-point={artifact}")
    again.assert_outcomes(failed=1)
    assert headline_of(again).startswith("all nodes are ready")


@pytest.mark.parametrize(
    ("path", "named"), [("empty", "point.json"), ("shop.py", "shop.py"), ("no.tar", "no.tar")]
)
def test_a_path_without_a_point_is_refused(inner, path, named):
    inner.pytester.mkdir("empty")
    result = inner(
        f"--cutheal-crash-point={path}", test=TEST.format(save="synced", power_loss=False, body="pass")
    )
    result.assert_outcomes(failed=1)
    assert named in result.stdout.str()


def test_a_recording_without_a_loop_is_a_gap_and_an_abandoned_loop_is_cleaned_up(inner):
    test = """
        from shop import *

        @pytest.fixture(scope="module")
        def shared(cluster_factory_module):
            return start_shop(cluster_factory_module, "in_place")

        def test_without_a_loop(shared):
            with shared.crash_points():
                place_orders(shared["s1"], 1)

        def test_fails_in_the_loop(shared):
            with shared.crash_points() as points:
                place_orders(shared["s1"], 2, "next")
            for point in points:
                shared.wait_ready(within_s=60)

        def test_gets_the_cluster_from_before_the_loop(shared):
            assert orders_of(shared["s1"]) == {"/0", "/next0", "/next1"}
        """
    result = inner("-rA", "-v", test=test)
    result.assert_outcomes(passed=1, failed=2)
    result.stdout.fnmatch_lines(["FAILED *::test_without_a_loop*", "FAILED *::test_fails_in_the_loop*"])
    assert result.stdout.str().count(" points, from ") == 1


def test_ctrl_c_in_the_loop_leaves_no_process_and_no_mount(inner):
    body = 'Path("in-loop").touch(); cluster.run_for(600)'
    inner.prepare(test=TEST.format(save="synced", power_loss=False, body=body))
    with inner.start() as run:
        wait_for("the first point", (inner.pytester.path / "in-loop").exists, bool, 120)
        processes = psutil.Process(run.pid).children(recursive=True)
        os.kill(run.pid, signal.SIGINT)
        assert run.wait() == pytest.ExitCode.INTERRUPTED
    assert len(processes) >= 4
    assert psutil.wait_procs(processes, timeout=60)[1] == []
    assert str(inner.temporary) not in Path("/proc/self/mountinfo").read_text()


def test_a_failure_lists_the_files_of_a_power_loss_once(inner):
    result = inner(
        test="""
        from pathlib import Path
        from cutheal import ExternalProgram, Wsgi

        def make_app(node):
            Path(node.data_dir, "ledger").write_text("1")
            return lambda environ, start_response: start_response("200 OK", []) or []

        @pytest.mark.cluster(program=ExternalProgram(Wsgi(make_app)), nodes=1, disk=True)
        def test_power(cluster):
            cluster["s1"].lose_power()
            assert False
        """
    )
    result.assert_outcomes(failed=1)
    assert result.stdout.str().count("ledger") == 1

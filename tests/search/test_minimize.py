"""`cutheal minimize` turns a failure into a short test that fails until the bug is fixed."""

import json
import re
import shutil
from pathlib import Path

import pytest
from msgspec.structs import replace

from cutheal.harness import cli
from cutheal.harness.cli.commands.output import ExitCode
from cutheal.harness.cluster.reuse.age import EarlierRun
from cutheal.harness.faults.schedule import OneWay, Partition, Pause, Schedule
from cutheal.harness.machine.waits.waiting import wait_for
from cutheal.harness.search.replay_case import ReplayCase
from tests.fixtures.conftest import InnerRun

NODES = ("s1", "s2", "s3")


ORDERS_FIX = """
def place_order(cluster, order):  # The fix waits for all replicas.
    replicas = len(cluster.nodes) - 1
    return cluster["s1"].api.set(order, "ordered") and cluster["s1"].api.wait(replicas, 300) == replicas
"""


RUNS = 2


def write_bundle(directory: Path, test: str, cut: str) -> Path:
    """Write the bundle of a failed run with three faults, of which only the partition matters."""
    faults = (
        OneWay(at_s=0.5, for_s=1, source="s3", target="s2", cut="slow(1)"),
        Pause(at_s=2, for_s=1, node="s3"),
        Partition(at_s=4, for_s=5, sides=(("s1",), ("s2", "s3")), cut=cut),
    )
    case = ReplayCase(
        test=test,
        arguments=(test,),
        directory=str(directory),
        blocks=(Schedule(nodes=NODES, faults=faults, for_s=10),),
    )
    (directory / "bundle").mkdir()
    (directory / "bundle" / "schedule.json").write_text(case.to_json())
    return directory / "bundle"


@pytest.mark.takes_long
@pytest.mark.skipif(shutil.which("redis-server") is None, reason="no redis-server on PATH")
def test_a_failure_becomes_a_short_test_that_passes_once_the_bug_is_fixed(
    inner: InnerRun, examples: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    argv = [
        "minimize",
        str(write_bundle(examples, "test_orders.py", "reset")),
        "-n",
        "1",
        "--runs",
        str(RUNS),
    ]
    assert cli.main([*argv, "--json"]) == ExitCode.OK
    result = json.loads(capsys.readouterr().out)
    assert (result["runs"], result["failed"], result["reproduced"]) == (RUNS, RUNS, True)
    minimized = Path(result["file"])
    text = minimized.read_text()
    assert len(text.splitlines()) <= 15
    assert text.count("cluster.partition(") == 1
    assert "nemesis" not in text
    with (examples / "redis_orders.py").open("a") as file:
        file.write(ORDERS_FIX)
    inner(minimized.name).assert_outcomes(passed=1)


CUTS = """
import pytest
from noticeboard import BOARD


@pytest.mark.cluster(program=BOARD, time_scale=0.05)
def test_notes(cluster):
    cluster["s2"].pause()
    cluster["s2"].resume()
    with cluster.partition(["s1"], ["s2", "s3"]):
        cluster["s1"].api.post("/", "note")
    assert all(node.api.get("/").json() for node in cluster.nodes)
"""


@pytest.mark.slow
@pytest.mark.takes_long
def test_a_test_with_direct_fault_calls_is_shrunk_too(
    examples: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    (examples / "test_notes.py").write_text(CUTS)
    failed = write_bundle(examples, "test_notes.py", "blackhole")
    case = ReplayCase.read(failed)
    (failed / "schedule.json").write_text(replace(case, blocks=(), applied=case.blocks).to_json())
    assert cli.main(["minimize", str(failed), "-n", "1", "--runs", "1", "--json"]) == ExitCode.OK
    text = Path(json.loads(capsys.readouterr().out)["file"]).read_text()
    assert "pause" not in text
    assert re.search(r"partition\(\[.s1.\], \[.s[23].\]\)", text), "one of the two nodes suffices"


BOARD_FIX = """
import collections
from concurrent.futures import ThreadPoolExecutor

# One thread per link, because a thread per note would overload the peers after a heal.
SENDERS = collections.defaultdict(lambda: ThreadPoolExecutor(1))


def replicate(link, note):  # The fix retries until the note is delivered.
    def send_until_delivered():
        while True:
            with suppress(OSError):
                return urlopen(Request(f"http://{link}/", note.encode(), method="PUT"), timeout=0.2).close()

    SENDERS[str(link)].submit(send_until_delivered)
"""


@pytest.mark.slow
def test_a_failure_that_no_longer_reproduces_is_reported_and_leaves_no_file(
    examples: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    failed = write_bundle(examples, "test_board.py", "blackhole")
    test = examples / "test_board.py"
    test.write_text(test.read_text().replace("within_s=5", "within_s=400"))
    with (examples / "noticeboard.py").open("a") as file:
        file.write(BOARD_FIX)
    assert cli.main(["minimize", str(failed), "-n", "1"]) == ExitCode.INCONCLUSIVE
    stderr = capsys.readouterr().err
    assert "no failure" in stderr
    assert "did not come back" in stderr.strip().splitlines()[-1]
    assert not list(examples.glob("*minimized*"))
    for taken in ("test_board.py", "no directory/test_small.py"):
        assert cli.main(["minimize", str(failed), "--out", str(examples / taken)]) == ExitCode.USAGE_ERROR
    assert "no directory" in capsys.readouterr().err


@pytest.mark.slow
def test_a_budget_too_small_for_one_run_still_produces_a_failing_test(
    inner: InnerRun, examples: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    failed = write_bundle(examples, "test_board.py", "blackhole")
    argv = ["minimize", str(failed), "-n", "1", "--budget", "1s", "--json"]
    assert cli.main(argv) == ExitCode.INCONCLUSIVE
    result = json.loads(capsys.readouterr().out)
    assert (result["runs"], result["reproduced"]) == (0, False)
    minimized = Path(result["file"])
    assert "pause()" in minimized.read_text()
    inner(minimized.name).assert_outcomes(failed=1)


def test_inconclusive_runs_are_reported_with_their_cause(
    examples: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    failed = write_bundle(examples, "test_board.py", "blackhole")
    (examples / "noticeboard.py").write_text(
        "from cutheal import Command, ExternalProgram\n"
        "BOARD = ExternalProgram(Command(['false']), boot_real_s=5)\n"
    )
    assert cli.main(["minimize", str(failed), "-n", "1"]) == ExitCode.INCONCLUSIVE
    stderr = capsys.readouterr().err
    assert "inconclusive" in stderr
    assert "exited with status 1" in stderr
    assert not list(examples.glob("*minimized*"))


@pytest.mark.slow
@pytest.mark.takes_long
def test_a_failure_that_needs_a_reused_cluster_keeps_only_the_age_that_it_needs(
    examples: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    """The bundle names the statement as earlier releases did, with `cluster.judge`."""
    blocks = (Schedule(nodes=("s1",), faults=(Pause(at_s=0, for_s=0.1, node="s1"),), for_s=0.2),)
    case = ReplayCase(
        test="test_forgetful.py::test_store",
        arguments=("test_forgetful.py",),
        directory=str(examples),
        reason="AssertionError: with cluster.judge",
        blocks=blocks,
        earlier=(EarlierRun(blocks=blocks),) * 2,
    )
    (examples / "schedule.json").write_text(case.to_json())
    assert cli.main(["minimize", str(examples), "-n", "1", "--json"]) == ExitCode.OK
    minimized = Path(json.loads(capsys.readouterr().out)["schedule"])
    assert [schedule.faults for schedule in ReplayCase.read(minimized).schedules] == [(), ()]
    assert cli.main(["replay", str(minimized), "--runs", "1"]) == ExitCode.FAILED


def test_a_test_is_written_even_if_the_budget_ends_at_once(inner: InnerRun, examples: Path) -> None:
    failed = write_bundle(examples, "test_board.py", "blackhole")
    assert cli.main(["minimize", str(failed), "-n", "1", "--budget", "0.01s"]) == ExitCode.INCONCLUSIVE
    assert (examples / "test_board_minimized.py").exists()
    wait_for("the abandoned run to clean up", lambda: inner.left_behind, lambda left: not left, 60)


STALE_LOCK = """
from cutheal import Command, ExternalProgram, LogLine
LOCKS = Command(["sh", "-c", "mkdir lock || exit; echo up; exec sleep 600"])

@pytest.mark.cluster(nodes={"worker": ExternalProgram(LOCKS, ready=LogLine("up"))})
def test_survives(cluster):
    with cluster.nemesis(faults=["all-kill"], for_s=0.2, dwell_s=0.1, seed=1):
        pass
"""


@pytest.mark.slow
def test_a_crash_is_the_same_failure_whichever_call_reports_it(
    inner: InnerRun, capsys: pytest.CaptureFixture[str]
) -> None:
    inner("--cutheal-bundles=bundles", test=STALE_LOCK).assert_outcomes(failed=1)
    [run] = inner.pytester.path.glob("bundles/*/run.json")
    capsys.readouterr()
    assert cli.main(["minimize", str(run.parent), "-n1", "--runs=1", "--json"]) == ExitCode.OK
    source = Path(json.loads(capsys.readouterr().out)["file"]).read_text()
    assert ".restart()" in source
    assert "nemesis" not in source

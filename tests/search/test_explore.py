"""`cutheal explore` on real clusters, from a random seed to a reported failure."""

import json
import subprocess
import sys
import tempfile
from itertools import islice
from pathlib import Path
from threading import Event

import pytest

from cutheal.fixtures.search.replays import fail_after
from cutheal.harness import cli
from cutheal.harness.cli.commands.output import ExitCode
from cutheal.harness.machine.clocks.dilation import dilation_problem
from cutheal.harness.machine.kernel import linux
from cutheal.harness.machine.waits.waiting import wait_for
from cutheal.harness.search.failure_search import SEED_COUNT
from cutheal.harness.search.novelty import NoveltySearch
from cutheal.harness.search.replay_case import ReplayCase
from tests.fixtures.conftest import InnerRun


@pytest.mark.takes_long
def test_explore_finds_a_service_that_never_resends_after_a_partition(
    examples: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    test = examples / "test_board.py"
    test.write_text(test.read_text().replace("for_s=30", "for_s=10"))  # The test runs at least six times.
    assert cli.main(["explore", "test_board.py", "--budget", "1m", "-n", "1", "--json"]) == ExitCode.FAILED
    result = json.loads(capsys.readouterr().out)
    assert result["reason"] == "ConditionNotMet: cluster.wait_converged(within_s=5)"
    assert result["faults"]["partition"] >= 1
    assert (result["runs_without_faults"] > 1, result["failed_without_faults"]) == (True, False)
    assert json.loads((Path(result["bundle"]) / "schedule.json").read_text())["blocks"][0]["faults"]


def test_a_test_that_cannot_be_explored_is_reported_with_the_reason(
    inner: InnerRun, capsys: pytest.CaptureFixture[str]
) -> None:
    inner.prepare(
        test="""
        @pytest.mark.cluster(nodes=1)
        def test_has_no_block(cluster):
            pass

        def test_fails_by_itself(cluster):
            with cluster.nemesis(for_s=1):
                assert len(cluster.nodes) == 4
        """
    )
    for name, code, expected in (
        ("::test_has_no_block", ExitCode.USAGE_ERROR, "with cluster.nemesis("),
        ("::test_fails_by_itself", ExitCode.FAILED, "without faults"),
        ("", ExitCode.USAGE_ERROR, "expected one test, got 2"),
    ):
        assert cli.main(["explore", f"{inner.pytester.path}/test_inner.py{name}", "-n", "1"]) == code
        assert expected in "".join(capsys.readouterr())


@pytest.mark.parametrize(
    ("source", "expected"),
    [
        ("import no_such_module", "No module named 'no_such_module'"),
        ("import pytest\npytest.importorskip('no_such_module')", "could not import 'no_such_module'"),
        ("def checks_it(cluster): ...", "collected 0 items"),
    ],
)
def test_a_collection_error_is_reported(
    inner: InnerRun, capsys: pytest.CaptureFixture[str], source: str, expected: str
) -> None:
    inner.prepare()
    test = inner.pytester.path / "test_empty.py"
    test.write_text(source)
    assert cli.main(["explore", str(test), "-n", "1"]) == ExitCode.USAGE_ERROR
    assert expected in capsys.readouterr().err


def test_faults_all_selects_every_kind_that_the_program_supports(
    inner: InnerRun, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    """TMPDIR is long here, as on CI servers, although the path of a Unix socket must be short."""
    directory = inner.pytester.mkdir("x" * 80)
    monkeypatch.setenv("TMPDIR", str(directory))
    monkeypatch.setattr(tempfile, "tempdir", str(directory))
    inner.prepare(
        test="""
        def test_it(cluster):
            with cluster.nemesis(for_s=30, dwell_s=1, faults=["pause"], quorum=True):
                pass
        """
    )
    argv = ["explore", f"{inner.pytester.path}/test_inner.py", "--budget=1s", "-n1", "--json"]
    # With this seed, a node joins after the clock of another has jumped ahead.
    assert cli.main([*argv, "--faults", "all", "--seed=1629191112"]) == ExitCode.OK
    result = json.loads(capsys.readouterr().out)
    leader_kinds = {"kill-leader", "pause-leader", "isolate-leader"}
    assert set(result["left_out"]) == {"all-kill", "all-power", "power", "rot", "disk", *leader_kinds}
    assert set(result["faults"]) - {"pause"}
    assert list(directory.iterdir()) == []
    with pytest.raises(SystemExit):
        cli.main([*argv, "--faults", "fire"])
    assert "fire" in capsys.readouterr().err


@pytest.mark.parametrize("seed", [0, SEED_COUNT - 1])
def test_explore_accepts_every_seed_that_it_can_report(
    inner: InnerRun, capsys: pytest.CaptureFixture[str], seed: int
) -> None:
    inner.prepare(
        test="""
        @pytest.mark.cluster(nodes=1)
        def test_it(cluster):
            with cluster.nemesis(for_s=2, dwell_s=1, faults=["pause"]):
                pass
        """
    )
    argv = ["explore", f"{inner.pytester.path}/test_inner.py", "--budget=1s", "-n1", "--json"]
    assert cli.main([*argv, f"--seed={seed}"]) == ExitCode.OK
    assert json.loads(capsys.readouterr().out)["seed"] == seed


def test_a_run_that_lacks_slots_to_grow_is_set_aside(
    inner: InnerRun, capsys: pytest.CaptureFixture[str]
) -> None:
    inner.prepare(
        test="""
        from cutheal import NoFreeSlots

        @pytest.mark.cluster(nodes=1)
        def test_it(cluster):
            with cluster.nemesis(for_s=2, dwell_s=1, faults=["pause"]) as block:
                pass
            if block.schedule.faults:  # The runs without faults have the machine to themselves.
                raise NoFreeSlots("other clusters use them")
        """
    )
    argv = ["explore", f"{inner.pytester.path}/test_inner.py", "--budget=1s", "-n1", "--json"]
    assert cli.main(argv) == ExitCode.INCONCLUSIVE
    result = json.loads(capsys.readouterr().out)
    assert not result["failed"]
    assert result["unproved"] == result["schedules"] > 0


def test_a_node_that_exits_cleanly_during_a_restart_makes_the_run_inconclusive(
    inner: InnerRun, capsys: pytest.CaptureFixture[str]
) -> None:
    inner.prepare(
        test="""
        from cutheal import Command, ExternalProgram

        LISTEN = "exec python3 -m http.server --bind {host} {port}"
        ONCE = ExternalProgram(Command(["sh", "-c", "[ -e begun ] && exit 0; touch begun; " + LISTEN]))

        @pytest.mark.cluster(program=ONCE, nodes=1, time_scale=0.05)
        def test_it(cluster):
            with cluster.nemesis(for_s=2, dwell_s=1, faults=["kill"]):
                pass
        """
    )
    argv = ["explore", f"{inner.pytester.path}/test_inner.py", "--budget=1s", "-n1", "--json"]
    assert cli.main(argv) == ExitCode.INCONCLUSIVE
    result = json.loads(capsys.readouterr().out)
    assert not result["failed"]
    assert result["unproved"] == result["schedules"] > 0
    assert result["why_unproved"].startswith("s1 ")


@pytest.mark.parametrize("budget", ["", "0", "5x", "-1s", "١m", "5 m 3"])
def test_an_invalid_budget_is_rejected(budget: str, capsys: pytest.CaptureFixture[str]) -> None:
    with pytest.raises(SystemExit) as end:
        cli.main(["explore", "test_it.py", f"--budget={budget}"])
    assert end.value.code == ExitCode.USAGE_ERROR
    assert "5m" in capsys.readouterr().err


WITHIN_REAL_S = 60.0


def test_killing_the_search_also_kills_a_hung_run(inner: InnerRun) -> None:
    inner.prepare(
        test="""
        import os
        from pathlib import Path
        from threading import Event

        @pytest.mark.cluster(nodes=1)
        def test_hangs(cluster):
            with cluster.nemesis(for_s=1):
                Path("hanging").write_text(str(os.getpid()))
                Event().wait()
        """
    )
    argv = [sys.executable, "-m", "cutheal.harness.cli", "explore", "test_inner.py::test_hangs", "-n", "1"]
    hanging = inner.pytester.path / "hanging"
    with subprocess.Popen(argv, cwd=inner.pytester.path) as command:
        pid = wait_for("a run that hangs", hanging.read_text, bool, WITHIN_REAL_S, tolerate=(OSError,))
        command.kill()
    wait_for("its end", lambda: linux.is_running(int(pid)), lambda runs: not runs, WITHIN_REAL_S)
    wait_for("no directory", lambda: inner.left_behind, lambda left: not left, WITHIN_REAL_S)


def test_a_hung_run_fails_after_its_timeout() -> None:
    """It fails with an exception that the test cannot mistake for one of its own."""
    with pytest.raises(pytest.fail.Exception), fail_after(0.05):
        Event().wait(WITHIN_REAL_S)


def test_each_run_has_a_new_client_seed_which_a_replay_restores(
    inner: InnerRun, capsys: pytest.CaptureFixture[str]
) -> None:
    inner.prepare(
        test="""
        from pathlib import Path

        from cutheal.harness.cluster.nemesis.nemesis import BLOCKS
        from cutheal.harness.workload.call_generator import CallGenerator
        from cutheal.harness.workload.plan import WorkloadPlan

        @pytest.mark.cluster(nodes=1)
        def test_it(cluster):
            with cluster.nemesis(for_s=1, dwell_s=1, faults=["pause"]):
                calls = CallGenerator(WorkloadPlan(), 0)
                with Path("requested").open("a") as file:
                    print(*(calls.next_call().key for _ in range(30)), file=file)
            assert not BLOCKS.played[0].faults
        """
    )
    requested = inner.pytester.path / "requested"
    assert cli.main(["explore", "test_inner.py", "-n1", "--json"]) == ExitCode.FAILED
    fault_free, failed, *_ = requested.read_text().splitlines()
    assert fault_free != failed
    bundle = json.loads(capsys.readouterr().out)["bundle"]
    assert cli.main(["replay", bundle, "--runs", "1"]) == ExitCode.FAILED
    assert requested.read_text().splitlines()[-1] == failed
    assert len({order.client_seed for order in islice(NoveltySearch(seed=1), 20)}) == 20


def test_a_failure_that_needs_no_fault_is_reported_as_such(
    inner: InnerRun, capsys: pytest.CaptureFixture[str]
) -> None:
    """The first fault-free run passes by chance."""
    inner.prepare(
        test="""
        from pathlib import Path

        @pytest.mark.cluster(nodes=1)
        def test_it(cluster):
            with cluster.nemesis(for_s=1, dwell_s=1, faults=["pause"]):
                is_first = not Path("began").exists()
                Path("began").touch()
            assert is_first
        """
    )
    assert cli.main(["explore", "test_inner.py", "-n1"]) == ExitCode.FAILED
    first, *other_lines = capsys.readouterr().out.splitlines()
    assert "without any fault" in first
    assert not [line for line in other_lines if "minimize" in line]


def test_explore_adds_all_kill_and_reports_how_to_disable_it(
    inner: InnerRun, capsys: pytest.CaptureFixture[str]
) -> None:
    inner.prepare(
        test="""
        from cutheal.harness.cluster.nemesis.nemesis import BLOCKS

        def test_it(cluster):
            with cluster.nemesis(for_s=4, dwell_s=1):
                pass
            [schedule] = BLOCKS.played
            killed = [(fault.at_s, fault.node) for fault in schedule.faults if fault.kind == "kill"]
            together = {at_s for at_s, _ in killed if sum(at_s == other for other, _ in killed) == 3}
            assert not together
        """
    )
    assert (
        cli.main(["explore", "test_inner.py", "-n1", "--seed=7"]) == ExitCode.FAILED
    )  # It fails by the third run.
    [hint] = [line for line in capsys.readouterr().out.splitlines() if "all-kill" in line]
    assert "--faults partition,kill,pause" in hint


def test_a_failure_that_only_occurs_on_a_reused_cluster_is_set_aside(
    inner: InnerRun, capsys: pytest.CaptureFixture[str]
) -> None:
    inner.prepare(
        test="""
        from cutheal import Command, ExternalProgram
        from cutheal.harness.search import write_analysis

        write_analysis.SAFE_ATTRIBUTES.add("is_quick")
        FILES = ExternalProgram(Command("python3 -m http.server --bind {host} {port}".split()))

        @pytest.mark.cluster(program=FILES, nodes=1, time_scale=0.05)
        def test_it(cluster):
            with cluster.nemesis(for_s=1, dwell_s=1, faults=["pause"]):
                assert not cluster.is_quick
        """
    )
    assert cli.main(["explore", "test_inner.py", "--budget=0.001s", "-n1", "--json"]) == ExitCode.INCONCLUSIVE
    result = json.loads(capsys.readouterr().out)
    assert (result["failed"], result["unproved"]) == (False, 1)
    assert "AssertionError: assert not cluster.is_quick" in result["why_unproved"]
    [bundle] = result["set_aside"][0]["bundles"]
    assert len(ReplayCase.read(Path(bundle)).earlier) == 1


@pytest.mark.skipif(bool(dilation_problem()), reason=dilation_problem() or "")
def test_the_first_schedule_is_accelerated_but_the_baseline_is_not(
    inner: InnerRun, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The nodes also must not inherit the bundle directory, because deterministic runs would depend on it."""
    inner.prepare(
        test="""
        from cutheal import Command, ExternalProgram, LogLine
        from cutheal.harness.search.run_protocol import BUNDLES_VARIABLE

        SCRIPT = f"! printenv {BUNDLES_VARIABLE} && echo up && exec sleep 600"
        IDLE = Command(["sh", "-c", SCRIPT], netns=True)

        @pytest.mark.cluster(program=ExternalProgram(IDLE, ready=LogLine("up"), timeout_s=2), time_scale=1)
        def test_it(cluster):
            with cluster.nemesis(for_s=0.4, dwell_s=0.1, faults=["pause"]), open("scales", "a") as scales:
                print(cluster.time_scale, file=scales)
        """
    )
    monkeypatch.chdir(inner.pytester.path)
    assert cli.main(["explore", "test_inner.py", "--budget=0.001s", "-n2"]) == ExitCode.OK
    assert sorted(Path("scales").read_text().split()) == ["0.25", "1"]

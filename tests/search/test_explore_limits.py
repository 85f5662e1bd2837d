"""`cutheal explore` ends in time, and claims no more than its runs have shown."""

import json
from collections.abc import Iterable, Iterator
from pathlib import Path

import pytest

from cutheal.execution.clock import monotonic
from cutheal.harness import cli
from cutheal.harness.cli.commands import explore_result
from cutheal.harness.cli.commands.output import ExitCode
from cutheal.harness.cluster.nemesis.run_request import RunRequest
from cutheal.harness.faults.schedule import SchedulePlan
from cutheal.harness.machine.kernel import linux
from cutheal.harness.machine.waits.waiting import wait_for
from cutheal.harness.search import failure_search, tally, time_limits
from cutheal.harness.search.failure_search import FailureSearch, SearchOptions
from cutheal.harness.search.pytest_runner import PytestRunner
from cutheal.harness.search.run_protocol import RunOutcome, RunReport
from tests.fixtures.conftest import InnerRun
from tests.search.test_distributed_search import run_python

Capture = pytest.CaptureFixture[str]

PLAN = SchedulePlan(nodes=("s1", "s2", "s3"), for_s=60)

HANG = """
        import os, signal, threading
        from pathlib import Path
        from cutheal.harness.cluster.nemesis.nemesis import BLOCKS

        def hang():
            signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGALRM, signal.SIGTERM, signal.SIGINT])
            Path("hanging").write_text(str(os.getpid()))
            threading.Event().wait()
"""


@pytest.mark.takes_long
def test_a_run_that_hangs_under_faults_is_stopped_and_makes_the_search_inconclusive(
    inner: InnerRun, capsys: Capture, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The time is up as soon as the run hangs, so the test does not depend on the machine's speed."""
    inner.prepare(
        test=HANG
        + """
        @pytest.mark.cluster(nodes=1)
        def test_it(cluster):
            with cluster.nemesis(for_s=1, dwell_s=1, faults=["pause"]):
                pass
            if not BLOCKS.request.fault_free:
                hang()
        """
    )
    hanging = inner.pytester.path / "hanging"
    hours_later = lambda: monotonic() + (9000 if hanging.exists() else 0)  # noqa: E731
    monkeypatch.setattr("cutheal.harness.search.pytest_runner.monotonic", hours_later)
    monkeypatch.setattr(PytestRunner, "_timeout_real_s", lambda *_: 0.1)  # so that it looks at that clock
    assert cli.main(["explore", "test_inner.py", "--budget=0.001s", "-n1", "--json"]) == ExitCode.INCONCLUSIVE
    assert json.loads(capsys.readouterr().out)["unfinished"] == 1
    wait_for("its end", lambda: linux.is_running(int(hanging.read_text())), lambda runs: not runs, 60)
    wait_for("no directory", lambda: inner.left_behind, lambda left: not left, 60)


def test_a_collection_that_hangs_is_stopped(
    inner: InnerRun, capsys: Capture, monkeypatch: pytest.MonkeyPatch
) -> None:
    inner.prepare(test=f"{HANG}\n        hang()")
    monkeypatch.setattr(time_limits, "LAST_RUNS_REAL_S", 1.0)
    assert cli.main(["explore", "test_inner.py", "--budget=0.001s", "-n1"]) == ExitCode.USAGE_ERROR
    assert "time limit" in capsys.readouterr().err


def test_a_machine_that_never_reports_is_given_up(tmp_path: Path) -> None:
    source = """
from cutheal.execution.clock import monotonic
from cutheal.harness.cli.commands import machines
machines.REMOTE_SOURCE = "channel.receive(); channel.receive()"
assert machines.search_on(["popen"], lambda _: [], print, monotonic()) == []
"""
    completed = run_python("-c", source, directory=tmp_path)
    assert (completed.returncode, "popen" in completed.stdout) == (0, True), completed.stderr


def test_a_fault_that_cutheal_cannot_inject_is_reported_first_although_other_runs_pass(
    inner: InnerRun, capsys: Capture
) -> None:
    inner.prepare(
        test="""
        from cutheal import WaitTimeout

        @pytest.mark.cluster(nodes=2)
        def test_it(cluster, monkeypatch):
            def time_out(node):
                raise WaitTimeout("SIGSTOP", 1, "running")

            monkeypatch.setattr(type(cluster["s1"]), "kill", time_out)
            with cluster.nemesis(for_s=2):
                pass
        """
    )
    assert cli.main(["explore", "test_inner.py", "--exhaustive", "-n2"]) == ExitCode.INCONCLUSIVE
    first, *others = capsys.readouterr().out.splitlines()
    assert first.startswith("cutheal ")
    assert ("4 runs" in first, "SIGSTOP" in first) == (True, True)
    assert [line for line in others if line.startswith("tried 5 schedules")]


class TimedRuns:
    """Runs one request at a time on a simulated clock. From some run on, every run with faults fails."""

    def __init__(self, run_s: float, first_failure: int, *, is_violation: bool) -> None:
        self.now = 0.0
        self._run_s = run_s
        self._passes_left = first_failure - 1
        self._is_violation = is_violation

    def run_all(self, requests: Iterable[RunRequest], _deadline: float) -> Iterator[RunReport]:
        for request in requests:
            self.now += self._run_s
            self._passes_left -= not request.fault_free
            fails = not request.fault_free and self._passes_left < 0
            yield RunReport(
                request=request,
                outcome=RunOutcome.FAILED if fails else RunOutcome.PASSED,
                is_violation=fails and self._is_violation,
                played=(PLAN.generate(request.seed or 0),),
                plans=(PLAN,),
            )


@pytest.mark.parametrize(
    ("run_s", "first_failure", "is_violation", "needs_faults"),
    [
        (1, 1, False, True),
        (1, 10, False, True),
        (1, 50, False, None),
        (1, 50, True, True),
        (25, 1, False, None),
        (55, 1, True, None),
        (59, 1, True, None),
    ],
)
def test_no_run_starts_after_twice_the_budget_and_few_fault_free_runs_prove_nothing(
    monkeypatch: pytest.MonkeyPatch,
    run_s: float,
    first_failure: int,
    is_violation: bool,
    needs_faults: bool | None,
) -> None:
    runs = TimedRuns(run_s, first_failure, is_violation=is_violation)
    for module in (failure_search, tally):
        monkeypatch.setattr(module, "monotonic", lambda: runs.now)
    search = FailureSearch(runs, SearchOptions(budget_real_s=60, seed=1, started=0), str)
    search.tally.started = 0
    found = search.find_failure()
    assert found is not None
    search.investigate(found)
    document = explore_result.result_document(search)
    assert runs.now <= 2 * 60 + run_s
    assert document["needs_faults"] is needs_faults
    [verdict] = explore_result.opening_lines("it", document)
    assert ("only" in verdict) is bool(needs_faults)

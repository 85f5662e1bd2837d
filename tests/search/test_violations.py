"""A consistency violation always fails a search, and no run disappears without a cause and a bundle."""

import json
import sys
from collections.abc import Callable, Iterable, Iterator
from itertools import count, islice
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from cutheal import Inconclusive, Verdict, require
from cutheal.harness import cli
from cutheal.harness.checkers.verdict import Conclusion
from cutheal.harness.cli.commands import explore
from cutheal.harness.cli.commands.explore_result import opening_lines, result_document
from cutheal.harness.cli.commands.machines import MachineResult
from cutheal.harness.cli.commands.output import ExitCode
from cutheal.harness.cluster.nemesis.run_request import RunRequest
from cutheal.harness.cluster.reuse.age import EarlierRun
from cutheal.harness.faults.schedule import SchedulePlan
from cutheal.harness.machine.clocks.dilation import dilation_problem
from cutheal.harness.machine.deterministic.kernel import VARIABLE, platform_problem
from cutheal.harness.machine.waits.waiting import wait_for
from cutheal.harness.search import deterministic_runner
from cutheal.harness.search.failure_search import NOT_ON_NEW_CLUSTER, FailureSearch, SearchOptions
from cutheal.harness.search.replay_case import ReplayCase
from cutheal.harness.search.run_protocol import RunOutcome, RunReport
from cutheal.harness.search.set_aside import BUNDLES_PER_CAUSE, SetAside
from cutheal.harness.search.shortcut_failures import PASSES_TO_DISMISS
from cutheal.harness.search.violations import is_violation
from tests.fixtures.conftest import InnerRun
from tests.search.test_distributed_search import run_python

Capture = pytest.CaptureFixture[str]
ONE_SCHEDULE = ("--budget=0.001s", "-n1")


def run_command(capsys: Capture, *argv: str) -> tuple[int, dict[str, Any]]:
    code = cli.main([*argv, "--json"])
    return code, json.loads(capsys.readouterr().out)


@pytest.mark.slow
@pytest.mark.takes_long
@pytest.mark.usefixtures("examples")
def test_a_write_lost_only_on_a_reused_cluster_fails_the_search_and_is_replayed(capsys: Capture) -> None:
    code, result = run_command(capsys, "explore", "test_forgetful.py", *ONE_SCHEDULE)
    assert (code, result["violation"], result["earlier_schedules"]) == (ExitCode.FAILED, True, 1)
    assert result["repeats"] == {"new": {"failed": 0, "runs": 1}, "aged": {"failed": 1, "runs": 1}}
    bundle = Path(result["bundle"])
    case = ReplayCase.read(bundle)
    assert "acknowledged and lost" in case.message

    code, replayed = run_command(capsys, "replay", str(bundle), "--runs=2", "-n1")
    assert (code, replayed["same_failure"]) == (ExitCode.FAILED, 2)
    assert [len(ReplayCase.read(path).earlier) for path in bundle.glob("replay/*/*")] == [1, 1]

    (bundle / "new.json").write_text(replace(case, earlier=()).to_json())
    assert run_command(capsys, "replay", str(bundle / "new.json"), "--runs=1")[0] == ExitCode.OK


@pytest.mark.takes_long
@pytest.mark.skipif(bool(dilation_problem()), reason=dilation_problem() or "")
def test_a_violation_on_an_accelerated_cluster_is_replayed_at_that_speed(
    inner: InnerRun, capsys: Capture
) -> None:
    inner.prepare(
        test="""
        from cutheal import Command, ExternalProgram, LogLine, Verdict
        from cutheal.harness.checkers.verdict import Conclusion

        IDLE = Command(["sh", "-c", "echo up && exec sleep 600"], netns=True)

        @pytest.mark.cluster(program=ExternalProgram(IDLE, ready=LogLine("up"), timeout_s=2), nodes=1)
        def test_it(cluster):
            with cluster.nemesis(for_s=0.4, dwell_s=0.1, faults=["pause"]):
                verdict = Verdict.NO if cluster.time_scale < 1 else Verdict.YES
            assert Conclusion(verdict=verdict, checked=1).verdict is Verdict.YES
        """
    )
    code, result = run_command(capsys, "explore", "test_inner.py", "--budget=0.001s", "-n2")
    assert (code, result["speed"], result["repeats"]["new"]["failed"]) == (ExitCode.FAILED, 4, 0)
    assert run_command(capsys, "replay", result["bundle"], "--runs=1")[1]["same_failure"] == 1


def test_a_restart_on_the_initial_data_is_replayed_too(inner: InnerRun, capsys: Capture) -> None:
    """A search does this only for clusters that start slowly. A replay must not depend on the machine."""
    inner.prepare(
        test="""
        from cutheal import Command, ExternalProgram

        FILES = ExternalProgram(Command("python3 -m http.server --bind {host} {port}".split()))

        @pytest.mark.cluster(program=FILES, nodes=1)
        def test_it(cluster):
            (cluster["s1"].data_dir / "written").touch(exist_ok=False)
            assert not cluster.is_quick
        """
    )
    directory = inner.pytester.path
    earlier = (EarlierRun(restored=True),)
    case = ReplayCase(test="it", arguments=("test_inner.py",), directory=str(directory), earlier=earlier)
    (directory / "schedule.json").write_text(case.to_json())
    _, result = run_command(capsys, "replay", str(directory), "--runs=1")
    assert result["reasons"] == {"AssertionError: assert not cluster.is_quick": 1}

    (directory / "schedule.json").write_text(replace(case, earlier=(EarlierRun(),)).to_json())
    assert (
        run_command(capsys, "replay", str(directory), "--runs=1")[0] == ExitCode.INCONCLUSIVE
    )  # cannot be aged


REJECTS = """
    from cutheal import FaultNotApplied, Verdict, require
    from cutheal.harness.checkers.verdict import Conclusion
    from cutheal.harness.cluster.nemesis.nemesis import BLOCKS

    def check():
        require(Conclusion(verdict=Verdict.YES if BLOCKS.request.fault_free else Verdict.NO, checked=1))

    @pytest.fixture
    def checked_at_teardown():
        yield
        check()

    def play(cluster):
        with cluster.nemesis(for_s=1, dwell_s=1, faults=["pause"]):
            pass

    pytestmark = pytest.mark.cluster(nodes=1)

    def test_before_the_first_fault(cluster):
        check()
        play(cluster)

    def test_at_teardown(cluster, checked_at_teardown):
        play(cluster)

    @pytest.mark.xfail
    def test_despite_xfail(cluster):
        play(cluster)
        check()

    def test_hidden_by_a_harness_error(cluster):
        play(cluster)
        try:
            check()
        except AssertionError:
            raise FaultNotApplied.because("the heal was not verified")
    """


@pytest.mark.parametrize(
    "when", ["before_the_first_fault", "at_teardown", "despite_xfail", "hidden_by_a_harness_error"]
)
def test_a_violation_counts_whenever_it_is_found(inner: InnerRun, capsys: Capture, when: str) -> None:
    inner.prepare(test=REJECTS)
    code, result = run_command(capsys, "explore", f"test_inner.py::test_{when}", *ONE_SCHEDULE)
    assert (code, result["violation"], result["repeated"]) == (ExitCode.FAILED, True, True)
    assert ReplayCase.read(Path(result["bundle"])).reason == result["reason"]


def test_a_later_search_keeps_earlier_bundles_even_without_pytests_cache(
    inner: InnerRun, capsys: Capture, monkeypatch: pytest.MonkeyPatch
) -> None:
    inner.prepare(test=REJECTS)
    monkeypatch.setenv("PYTEST_ADDOPTS", "-p no:cacheprovider")
    argv = ("explore", "test_inner.py::test_at_teardown", *ONE_SCHEDULE)
    first = Path(run_command(capsys, *argv, "--seed=1")[1]["bundle"])
    case = ReplayCase.read(first)
    second = Path(run_command(capsys, *argv, "--seed=2")[1]["bundle"])
    assert ReplayCase.read(first) == case != ReplayCase.read(second)


@pytest.mark.skipif(bool(platform_problem()), reason=platform_problem() or "")
def test_deterministic_searches_never_share_a_bundle_directory(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    places = []

    def run_in_kernel(_job: object, _seed: int, directory: Path, *_: object, **__: object) -> None:
        places.append((directory / deterministic_runner.BUNDLES_LINK).readlink())
        (directory / deterministic_runner.REPORT_FILE).write_text('{"order": {}, "outcome": "passed"}')

    monkeypatch.setenv(VARIABLE, sys.executable)
    monkeypatch.setattr(deterministic_runner, "run", run_in_kernel)
    for _ in range(2):
        with deterministic_runner.DeterministicRunner(["test_it.py"], tmp_path, workers=1, seed=7) as runs:
            list(runs.run_all([RunRequest()]))
    assert len(set(places)) == 2


SETS_ASIDE = """
    from cutheal import Inconclusive
    from cutheal.harness.cluster.nemesis.nemesis import BLOCKS

    @pytest.mark.cluster(nodes=2)
    def test_it(cluster):
        with cluster.nemesis(for_s=2):
            kinds = {fault.kind for fault in BLOCKS.played[0].faults}
        if kinds == {"kill"}:
            pytest.skip("only a kill")
        if kinds:
            raise Inconclusive(f"no response from port {os.getpid()}")
    """


def test_runs_that_are_set_aside_are_listed_by_cause_with_bundles(inner: InnerRun, capsys: Capture) -> None:
    inner.prepare(test=SETS_ASIDE)
    code, result = run_command(capsys, "explore", "test_inner.py", "--exhaustive", "-n2")
    assert code == ExitCode.INCONCLUSIVE
    inconclusive, skipped = result["set_aside"]
    assert (inconclusive["runs"], skipped["runs"], skipped["cause"]) == (3, 2, "skipped")
    schedules = {ReplayCase.read(Path(path)).blocks for path in inconclusive["bundles"] + skipped["bundles"]}
    assert len(schedules) == 5


def test_bundles_of_one_cause_do_not_fill_the_disk(tmp_path: Path) -> None:
    set_aside = SetAside()
    for number in range(BUNDLES_PER_CAUSE + 5):
        (bundle := tmp_path / str(number) / "test").mkdir(parents=True)
        set_aside.add(f"no response after {number} s", str(bundle))
    [cause] = set_aside.causes
    assert (cause.runs, len(cause.bundles)) == (BUNDLES_PER_CAUSE + 5, BUNDLES_PER_CAUSE)
    assert {str(path / "test") for path in tmp_path.iterdir()} == set(cause.bundles)


def test_a_violation_outlives_the_machine_that_found_it(inner: InnerRun) -> None:
    """The machine is killed as soon as it starts to reproduce the violation."""
    inner.prepare(
        test=REJECTS
        + """
    def test_kills_its_machine(cluster):
        import psutil

        if BLOCKS.request.schedules and not BLOCKS.request.allow_shortcuts:
            psutil.Process().parent().parent().kill()
        play(cluster)
        check()
    """
    )
    argv = ["explore", "test_inner.py::test_kills_its_machine", *ONE_SCHEDULE, "--json", "--tx", "popen"]
    done = run_python("-m", cli.__name__, *argv, directory=inner.pytester.path)
    assert (done.returncode, "lost" in done.stderr) == (ExitCode.FAILED, True), done.stderr
    result = json.loads(done.stdout)
    assert (result["violation"], result["repeated"]) == (True, None)
    assert ReplayCase.read(inner.pytester.path / result["bundle"]).blocks[0].faults
    wait_for("the killed search to clean up", lambda: inner.left_behind, lambda left: not left, 60)


def test_machines_send_home_the_bundles_of_runs_that_they_set_aside(inner: InnerRun) -> None:
    inner.prepare(test=SETS_ASIDE)
    argv = ["explore", "test_inner.py", *ONE_SCHEDULE, "--faults=partition", "--json", "--tx", "2*popen"]
    done = run_python("-m", cli.__name__, *argv, directory=inner.pytester.path)
    assert done.returncode == ExitCode.INCONCLUSIVE, done.stderr
    bundles = [Path(path) for cause in json.loads(done.stdout)["set_aside"] for path in cause["bundles"]]
    assert sorted(bundle.name for bundle in bundles) == ["popen-1", "popen-2"]
    assert all(ReplayCase.read(inner.pytester.path / bundle).blocks for bundle in bundles)


PLAN = SchedulePlan(nodes=("s1", "s2", "s3"), for_s=60)


class ScriptedRuns:
    """Stands in for pytest. `decide` returns the fields of the report for a request."""

    def __init__(self, decide: Callable[[RunRequest], dict[str, Any]]) -> None:
        self._decide = decide

    def run_all(self, requests: Iterable[RunRequest], _deadline: float) -> Iterator[RunReport]:
        for request in requests:
            played = request.schedules or (PLAN.generate(request.seed or 0),)
            yield RunReport(request=request, played=played, plans=(PLAN,), **self._decide(request))


def search_with(
    decide: Callable[[RunRequest], dict[str, Any]], *, is_deterministic: bool = False
) -> dict[str, Any]:
    options = SearchOptions(budget_real_s=1e-9, seed=1, is_deterministic=is_deterministic)
    search = FailureSearch(ScriptedRuns(decide), options, str)
    if found := search.find_failure():
        search.investigate(found)
    return result_document(search)


def test_a_failure_whose_confirmations_are_inconclusive_is_still_listed() -> None:
    def decide(request: RunRequest) -> dict[str, Any]:
        if request.fault_free:
            return {"outcome": RunOutcome.PASSED}
        if request.allow_shortcuts:
            return {
                "outcome": RunOutcome.FAILED,
                "used_shortcuts": True,
                "reason": "NodeDied",
                "bundle": "first",
            }
        return {"outcome": RunOutcome.INCONCLUSIVE, "message": "no cluster"}

    listed = {cause["cause"]: cause["bundles"] for cause in search_with(decide)["set_aside"]}
    assert listed == {"no cluster": [], f"{NOT_ON_NEW_CLUSTER}: NodeDied": ["first"]}


def search_for_runs(runs: int, fails: Callable[[int, RunRequest], bool]) -> FailureSearch:
    """Search for some runs, of which the fault-free one has the number 0."""
    numbers = count()

    def decide(request: RunRequest) -> dict[str, Any]:
        has_failed = fails(next(numbers), request) and not request.fault_free
        outcome = RunOutcome.FAILED if has_failed else RunOutcome.PASSED
        return {"outcome": outcome, "reason": "diverged", "used_shortcuts": request.allow_shortcuts}

    class LimitedRuns(ScriptedRuns):
        def run_all(self, requests: Iterable[RunRequest], deadline: float) -> Iterator[RunReport]:
            return super().run_all(islice(requests, runs), deadline)

    search = FailureSearch(LimitedRuns(decide), SearchOptions(budget_real_s=3600, seed=1), str)
    search.find_failure()
    return search


def test_a_rare_race_is_found_although_its_schedule_does_not_reproduce_it() -> None:
    search = search_for_runs(100, lambda number, _: number % 10 == 1)
    assert search.found is not None
    assert not search.found.used_shortcuts


def test_a_search_that_ends_soon_after_a_failure_with_shortcuts_is_inconclusive() -> None:
    search = search_for_runs(PASSES_TO_DISMISS, lambda number, _: number == 1)
    document = result_document(search)
    assert (search.tally.is_inconclusive, document["unresolved"]) == (True, ["diverged"])
    assert "inconclusive" in next(opening_lines("test_it", document))


def test_a_search_that_set_every_run_aside_opens_with_inconclusive() -> None:
    document = search_with(
        lambda request: {"outcome": RunOutcome.PASSED if request.fault_free else RunOutcome.INCONCLUSIVE}
    )
    assert document["inconclusive"]
    assert "inconclusive" in next(opening_lines("test_it", document))


@pytest.mark.parametrize("order", [list, reversed])
@pytest.mark.parametrize("fields", [{}, {"unresolved": ["diverged"]}], ids=["unexplorable", "unresolved"])
def test_one_inconclusive_machine_makes_the_search_inconclusive_whichever_finishes_first(
    order, fields, monkeypatch, capsys
):
    results = [
        MachineResult("fast", ExitCode.OK, {"schedules": 9, "failed": False, "inconclusive": False}),
        MachineResult(
            "slow", ExitCode.INCONCLUSIVE, {"schedules": 2, "failed": False, "inconclusive": True, **fields}
        ),
    ]
    monkeypatch.setattr(explore, "search_on", lambda *_: list(order(results)))
    code, result = run_command(capsys, "explore", "test_it.py", "--tx", "2*popen")
    assert (code, result["inconclusive"]) == (ExitCode.INCONCLUSIVE, True)
    assert result["unresolved"] == fields.get("unresolved", [])


def test_shortcuts_resume_once_a_failure_is_known_to_need_them() -> None:
    search = search_for_runs(2 * PASSES_TO_DISMISS, lambda _, request: request.allow_shortcuts)
    assert (search.found, search.tally.is_inconclusive) == (None, False)
    assert search.tally.set_aside_runs > 1


def test_a_deterministic_violation_is_repeated_with_the_identical_request() -> None:
    """The kernel's seed is derived from the request, so an equivalent one would be another run."""

    def decide(request: RunRequest) -> dict[str, Any]:
        if request.seed is None:
            return {"outcome": RunOutcome.PASSED}
        return {"outcome": RunOutcome.FAILED, "is_violation": True}

    assert search_with(decide, is_deterministic=True)["repeats"] == {"new": {"failed": 1, "runs": 1}}


@pytest.mark.parametrize(("verdict", "expected"), [(Verdict.NO, True), (Verdict.UNKNOWN, False)])
def test_only_a_rejected_history_is_a_violation(verdict: Verdict, expected: bool) -> None:
    def require_result(result: Conclusion) -> None:
        require(result)

    def assert_result() -> None:
        assert Conclusion(verdict=verdict, checked=1).verdict is Verdict.YES

    def without_own_frame(raised: pytest.ExceptionInfo[BaseException]) -> BaseException:
        return raised.value.with_traceback(raised.tb.tb_next)

    with pytest.raises((AssertionError, Inconclusive)) as required:
        require_result(Conclusion(verdict=verdict, checked=1))
    with pytest.raises(AssertionError) as asserted:
        assert_result()
    assert is_violation(without_own_frame(required)) is expected
    assert is_violation(ExceptionGroup("both", [OSError(), without_own_frame(asserted)])) is expected  # type: ignore[type-var]

"""Shrinking accepts a smaller test only if its failure is not due to chance."""

from collections.abc import Iterable, Iterator
from itertools import cycle, repeat
from math import inf
from pathlib import Path

import pytest

from cutheal.execution.clock import monotonic
from cutheal.harness.cli.commands.minimize import choose_test
from cutheal.harness.cluster.nemesis.run_request import RunRequest
from cutheal.harness.faults.schedule import Kill, Pause, Schedule
from cutheal.harness.search.failure_rate import FailureRate
from cutheal.harness.search.failure_signature import RETIRED_NAMES
from cutheal.harness.search.minimizer import Minimizer
from cutheal.harness.search.replay_case import ReplayCase
from cutheal.harness.search.run_protocol import RunOutcome, RunReport
from cutheal.harness.search.shrink_oracle import Candidate, ShrinkOracle

CULPRIT = Pause(at_s=1, for_s=2, node="s1")


BYSTANDER = Kill(at_s=5, for_s=9, node="s2")


NEVER = Pause(at_s=30, for_s=1, node="s1")


class FakeRunner:
    """A runner for a test that always fails under `CULPRIT`, and fails once by chance under `BYSTANDER`."""

    def __init__(self, file: Path, reason: str = "Boom: it()") -> None:
        self._file = file
        self._reason = reason
        self.requests: list[RunRequest] = []

    def run_all(self, requests: Iterable[RunRequest], deadline: float) -> Iterator[RunReport]:
        for request in requests if monotonic() < deadline else ():
            faults = [fault for schedule in request.schedules or () for fault in schedule.faults]
            is_chance = faults == [BYSTANDER] and request not in self.requests
            outcome = RunOutcome.FAILED if CULPRIT in faults or is_chance else RunOutcome.PASSED
            self.requests.append(request)
            yield RunReport(
                request=request, outcome=outcome, reason=self._reason, file=str(self._file), function="it"
            )


@pytest.mark.parametrize("lanes", [1, 2, 4, 8])
def test_a_variant_that_fails_only_once_is_rejected(tmp_path: Path, lanes: int) -> None:
    """The longest fault alone fails once and never again. The fault-free control runs at most once."""
    (tmp_path / "test_it.py").write_text("def it(cluster): with_faults(cluster)")
    runs = FakeRunner(tmp_path / "test_it.py")
    blocks = (Schedule(nodes=("s1", "s2"), faults=(CULPRIT, BYSTANDER, NEVER), for_s=60),)
    case = ReplayCase(test="it", arguments=("it",), directory=str(tmp_path), blocks=blocks)
    location = RunReport(
        request=RunRequest(), outcome=RunOutcome.SKIPPED, file=str(tmp_path / "test_it.py"), function="it"
    )
    result = Minimizer(case, location, ShrinkOracle(runs, lanes), str, str).minimize()
    assert [schedule.faults for schedule in result.schedules] == [(CULPRIT,)]
    assert sum(not request.schedules[0].faults for request in runs.requests if request.schedules) <= 1


@pytest.mark.parametrize(("old_name", "name"), RETIRED_NAMES.items())
def test_minimize_recognizes_the_failure_in_a_bundle_of_an_earlier_release(
    tmp_path: Path, old_name: str, name: str
) -> None:
    file = tmp_path / "test_it.py"
    file.write_text("def it(cluster): with_faults(cluster)")
    blocks = (Schedule(nodes=("s1", "s2"), faults=(CULPRIT, NEVER), for_s=60),)
    case = ReplayCase(
        test="it", arguments=("it",), directory=str(tmp_path), blocks=blocks, reason=f"{old_name}: it()"
    )
    location = RunReport(request=RunRequest(), outcome=RunOutcome.SKIPPED, file=str(file), function="it")
    oracle = ShrinkOracle(FakeRunner(file, f"{name}: it()"), 2, signature=case.signature)
    [schedule] = Minimizer(case, location, oracle, str, str).minimize().schedules
    assert schedule.faults == (CULPRIT,)


@pytest.mark.parametrize(("deadline", "left"), [(inf, "1 of 3 faults"), (0.0, "3 of 3 faults")])
def test_the_summary_counts_the_faults_in_the_generated_test(
    tmp_path: Path, deadline: float, left: str
) -> None:
    """This failure needs exact timing. Without time for a single run, no fault is removed."""
    (tmp_path / "test_it.py").write_text("def it(cluster):\n    with cluster.nemesis():\n        pass")
    faults = (CULPRIT, BYSTANDER, NEVER)
    case = ReplayCase(
        test="it",
        arguments=("it",),
        directory=str(tmp_path),
        blocks=(Schedule(nodes=("s1", "s2"), faults=faults, for_s=60),),
    )
    location = RunReport(
        request=RunRequest(), outcome=RunOutcome.SKIPPED, file=str(tmp_path / "test_it.py"), function="it"
    )
    oracle = ShrinkOracle(FakeRunner(tmp_path / "test_it.py"), 2, deadline=deadline)
    variant = Minimizer(case, location, oracle, str, str).minimize().tests[-1]
    assert variant.summary == left
    assert ("SCHEDULE" in variant.source) is (deadline == inf)
    assert bool(oracle.rate.failed) is (deadline == inf)


def test_a_variant_with_inconclusive_runs_loses_to_one_that_always_fails() -> None:
    quiet, loud = RunRequest(source="quiet"), RunRequest(source="loud")
    ends = {quiet: cycle([RunOutcome.FAILED, RunOutcome.INCONCLUSIVE]), loud: repeat(RunOutcome.FAILED)}

    class Runs:
        def run_all(self, requests: Iterable[RunRequest], _deadline: float) -> Iterator[RunReport]:
            return (
                RunReport(request=request, outcome=next(ends[request]), reason="Boom: it()")
                for request in requests
            )

    oracle = ShrinkOracle(Runs(), workers=2)
    variants = [
        Candidate(variant=request.source, request=request, control=RunRequest(fault_free=True))
        for request in (quiet, loud)
    ]
    found = oracle.most_reliable(variants)
    assert found is not None
    assert (found.variant, oracle.rate) == ("loud", FailureRate(4, 4))


@pytest.mark.parametrize(
    ("failed", "runs", "taken"), [((3, 4), 4, "small"), ((0, 1, 4), 4, "larger"), ((7, 10), 10, "larger")]
)
def test_a_larger_test_is_chosen_only_if_enough_runs_show_that_it_fails_more_often(
    failed: tuple[int, ...], runs: int, taken: str
) -> None:
    file: list[str] = []
    rates = iter([FailureRate(number, runs) for number in failed])
    texts = ["largest", "larger", "small"]
    assert choose_test(texts, file.append, lambda: next(rates), deadline=inf)[0] == taken
    assert file[-1] == taken

"""`cutheal minimize` writes roles instead of node names, and repeats a fault that rarely causes failure."""

import json
import re
from collections.abc import Callable, Iterable, Iterator
from itertools import count
from math import inf
from pathlib import Path
from textwrap import dedent

import pytest

from cutheal.execution.clock import monotonic
from cutheal.harness import cli
from cutheal.harness.cli.commands.output import ExitCode
from cutheal.harness.cluster.nemesis.run_request import RunRequest
from cutheal.harness.faults.roles import FaultStart
from cutheal.harness.faults.schedule import Fault, Kill, OneWay, Partition, Pause, Schedule
from cutheal.harness.search.failure_signature import FailureSignature
from cutheal.harness.search.fault_script import MAX_REPETITIONS, WorkloadSize, script_from_schedule
from cutheal.harness.search.minimizer import Minimizer, NotReproduced
from cutheal.harness.search.nemesis_rewriter import NemesisRewriter
from cutheal.harness.search.replay_case import ReplayCase
from cutheal.harness.search.role_form import role_form, with_actual_times
from cutheal.harness.search.run_protocol import RunOutcome, RunReport
from cutheal.harness.search.shrink_oracle import ShrinkOracle
from cutheal.harness.search.syntax_trees import to_source

NODES = ("s1", "s2", "s3")

TEST = "def it(cluster):\n    with cluster.nemesis():\n        pass\n"


def partition(*sides: str, at_s: float = 0, for_s: float = 5) -> Partition:
    return Partition(sides=tuple(tuple(side.split()) for side in sides), at_s=at_s, for_s=for_s)


def schedule_of(*faults: Fault, nodes: tuple[str, ...] = NODES) -> Schedule:
    return Schedule(nodes=nodes, faults=faults, for_s=max(fault.end_s for fault in faults))


def led_by(leader: str | None, schedule: Schedule) -> tuple[FaultStart, ...]:
    faults = enumerate(schedule.faults)
    return tuple(FaultStart(index=index, at_s=fault.at_s, leader=leader) for index, fault in faults)


def direct_calls(schedule: Schedule, source: str = TEST) -> str:
    script = script_from_schedule(schedule, 0, WorkloadSize(), has_loop=False)
    return "".join(to_source(line) + "\n" for line in NemesisRewriter(source, "it").rewrite(script).body)


@pytest.mark.parametrize(
    ("fault", "expected"),
    [
        (Kill(node="s2", at_s=0, for_s=5), Kill(node="leader", at_s=0, for_s=5)),
        (Pause(node="s3", at_s=0, for_s=5), Pause(node="follower", at_s=0, for_s=5)),
        (partition("s1 s3", "s2"), partition("others", "leader")),
        (partition("s1", "s2 s3"), partition("follower", "others")),
        (partition("s1 s2", "s2 s3"), partition("others leader", "leader follower")),
        (partition("s1", "s2"), partition("follower", "leader")),
        (
            OneWay(source="s3", target="s2", at_s=0, for_s=5),
            OneWay(source="follower", target="leader", at_s=0, for_s=5),
        ),
    ],
    ids=str,
)
def test_the_role_form_names_the_roles_that_the_nodes_had(fault: Fault, expected: Fault) -> None:
    schedule = schedule_of(fault)
    assert role_form(schedule, led_by("s2", schedule)).faults == (expected,)


@pytest.mark.parametrize(
    ("schedule", "leader"),
    [
        (schedule_of(Kill(node="s2", at_s=0, for_s=5)), None),
        (schedule_of(OneWay(source="s1", target="s3", at_s=0, for_s=5)), "s2"),
        (schedule_of(*(Kill(node=node, at_s=0, for_s=5) for node in NODES)), "s2"),
    ],
    ids=["no leader", "two followers", "all nodes"],
)
def test_names_stay_where_roles_would_say_less(schedule: Schedule, leader: str | None) -> None:
    assert role_form(schedule, led_by(leader, schedule)) == schedule


def test_each_fault_looks_up_the_leader_and_keeps_its_node_until_it_ends() -> None:
    schedule = schedule_of(
        Kill(node="leader", at_s=0, for_s=5),
        Pause(node="follower", at_s=0, for_s=1),
        partition("leader", "others", at_s=2, for_s=1),
        partition("leader follower", "others", at_s=5, for_s=1),
    )
    assert direct_calls(schedule) == dedent(
        """\
        leader = cluster.wait_leader(within_s=60)
        leader.kill()
        follower = [node for node in cluster.nodes if node is not leader][0]
        follower.pause()
        cluster.run_for(1)
        follower.resume()
        cluster.run_for(1)
        leader_2 = cluster.wait_leader(within_s=60)
        with cluster.isolate(leader_2):
            cluster.run_for(1)
        cluster.run_for(2)
        leader.restart()
        leader = cluster.wait_leader(within_s=60)
        follower = [node for node in cluster.nodes if node is not leader][0]
        with cluster.partition([leader, follower], [node for node in cluster.nodes if node not in [leader, follower]]):
            cluster.run_for(1)
        cluster.wait_ready(within_s=200, converged=False)
        """  # noqa: E501
    )


def test_a_variable_of_the_test_is_not_overwritten() -> None:
    source = TEST + "    assert leader\n"
    assert "leader_2.pause()" in direct_calls(schedule_of(Pause(node="leader", at_s=0, for_s=1)), source)


def test_a_fault_that_waited_for_a_leader_keeps_its_real_place_in_the_order() -> None:
    schedule = schedule_of(Kill(node="leader", at_s=0, for_s=5), Pause(node="leader", at_s=1, for_s=1))
    starts = [FaultStart(index=0, at_s=0), FaultStart(index=1, at_s=7)]
    calls = direct_calls(with_actual_times(schedule, starts))
    assert calls.index("restart()") < calls.index("pause()")


class SourceRunner:
    """Fails the runs whose generated source satisfies a predicate, which also receives the run's number."""

    def __init__(self, fails: Callable[[str, int], bool]) -> None:
        self._fails = fails
        self._runs = 0

    def run_all(self, requests: Iterable[RunRequest], _deadline: float) -> Iterator[RunReport]:
        for request in requests:
            self._runs += 1
            outcome = RunOutcome.FAILED if self._fails(request.source, self._runs) else RunOutcome.PASSED
            yield RunReport(request=request, outcome=outcome, reason="Boom: it()")


def minimized(directory: Path, fails: Callable[[str, int], bool], budget_real_s: float = inf) -> str:
    """Minimize a run in which s2 led and was cut off, and s3 was paused."""
    (directory / "test_it.py").write_text(TEST)
    schedule = schedule_of(Pause(node="s3", at_s=1, for_s=6), partition("s2", "s1 s3", at_s=8))
    case = ReplayCase(
        test="it", arguments=(), directory="", blocks=(schedule,), starts=(led_by("s2", schedule),)
    )
    location = RunReport(
        request=RunRequest(), outcome=RunOutcome.SKIPPED, file=str(directory / "test_it.py"), function="it"
    )
    signature = FailureSignature("Boom", "it()")
    oracle = ShrinkOracle(SourceRunner(fails), 4, deadline=monotonic() + budget_real_s, signature=signature)
    return Minimizer(case, location, oracle, str, str).minimize().tests[-1].source


def test_the_role_form_is_preferred_if_both_forms_fail(tmp_path: Path) -> None:
    source = minimized(tmp_path, lambda source, _: "with cluster." in source)
    assert "isolate(leader)" in source
    assert not re.search(r"s\d|pause|range", source)


def test_names_are_kept_if_only_they_make_the_test_fail(tmp_path: Path) -> None:
    assert "wait_leader" not in minimized(tmp_path, lambda source, _: 'partition(["s' in source)


def fails_rarely(source: str, run_number: int) -> bool:
    return "isolate(leader" in source and ("range(" in source or run_number % 4 == 0)


def test_a_fault_that_rarely_makes_the_test_fail_is_repeated_alone(tmp_path: Path) -> None:
    assert minimized(tmp_path, fails_rarely).endswith(
        dedent(
            """\
            def it(cluster):
                for _ in range(23):
                    leader = cluster.wait_leader(within_s=60)
                    with cluster.isolate(leader):
                        cluster.run_for(5)
                    cluster.run_for(1)
            """
        )
    )


def test_faults_that_only_add_chances_become_a_loop_around_one_of_them(tmp_path: Path) -> None:
    def fails(source: str, run_number: int) -> bool:
        return fails_rarely(source, run_number) or ("isolate(leader" in source and "pause" in source)

    source = minimized(tmp_path, fails)
    assert "range(" in source
    assert "pause" not in source


def test_repetitions_fit_into_the_budget(tmp_path: Path) -> None:
    """Four iterations fit into a tenth of it. Five failures in five runs justify half as many again."""
    assert "range(6)" in minimized(tmp_path, fails_rarely, budget_real_s=250)


def test_a_loop_that_fails_only_half_of_the_time_gets_more_iterations(tmp_path: Path) -> None:
    loop_runs = count()

    def fails(source: str, _run_number: int) -> bool:
        return "range(" in source and "isolate" in source and next(loop_runs) % 2 == 0

    [repetitions] = re.findall(r"range\((\d+)\)", minimized(tmp_path, fails))
    assert int(repetitions) > 2 * MAX_REPETITIONS


def test_a_failure_that_only_repetition_brings_back_is_not_given_up(tmp_path: Path) -> None:
    assert "range(" in minimized(tmp_path, lambda source, _: "range(" in source and "isolate" in source)
    with pytest.raises(NotReproduced):
        minimized(tmp_path, lambda _source, _: False)


@pytest.mark.slow
def test_a_failure_at_a_named_node_becomes_a_test_that_waits_for_the_leader(
    examples: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    schedule = schedule_of(partition("s2", "s1 s3", for_s=4))
    case = ReplayCase(
        test="test_elected.py::test_store",
        arguments=("test_elected.py",),
        directory=str(examples),
        reason="AssertionError: with cluster.check",
        blocks=(schedule,),
        starts=(led_by("s2", schedule),),
    )
    (examples / "schedule.json").write_text(case.to_json())
    assert cli.main(["minimize", str(examples), "-n", "2", "--runs", "2", "--json"]) == ExitCode.OK
    result = json.loads(capsys.readouterr().out)
    assert result["reproduced"]
    assert "with cluster.isolate(leader):" in Path(result["file"]).read_text()

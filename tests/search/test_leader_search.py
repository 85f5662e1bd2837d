"""When `cutheal explore` aims at the leader, and what it reports about that."""

from itertools import islice
from pathlib import Path

import pytest
from msgspec import UNSET
from msgspec.structs import replace

from cutheal import Cluster
from cutheal.harness import cli
from cutheal.harness.cli.commands.output import ExitCode
from cutheal.harness.cluster.nemesis.nemesis import BLOCKS
from cutheal.harness.cluster.nemesis.run_request import RunRequest
from cutheal.harness.faults.roles import FaultStart
from cutheal.harness.faults.schedule import Schedule, uses_roles
from cutheal.harness.search.failure_search import FailureSearch, SearchOptions
from cutheal.harness.search.novelty import NoveltySearch
from cutheal.harness.search.replay_case import ReplayCase
from cutheal.harness.search.run_protocol import RunOutcome, RunReport
from cutheal.harness.search.tally import Tally
from tests.search.examples.elected import LOGS_ITS_ROLE, REPORTS_ITS_ROLE

AIMED = RunRequest(aim_at_leader="if-declared")

SAW_A_LEADER = RunReport(
    request=AIMED, outcome=RunOutcome.PASSED, starts=((FaultStart(index=0, at_s=1, leader="s2"),),)
)


def first_requests(options: SearchOptions, count: int) -> list[RunRequest]:
    """Return the requests of a search after its fault-free run, if every run sees a leader."""
    requests: list[RunRequest] = []

    class Recorder:
        def run_all(self, pending, _deadline):
            for request in islice(pending, 1, count + 1):
                requests.append(request)
                yield replace(SAW_A_LEADER, request=request)

    FailureSearch(Recorder(), options, lambda _: None).find_failure()
    return requests


def schedule_for(cluster: Cluster, request: RunRequest, **arguments: object) -> Schedule:
    """Return the schedule that a block would play for a request."""
    BLOCKS.reset(request)
    block = cluster.nemesis(for_s=45, **arguments)
    BLOCKS.enter(block)
    return block.schedule


@pytest.mark.cluster(program=LOGS_ITS_ROLE)
def test_a_seeded_search_does_not_aim_at_a_leader_that_only_the_logs_name(cluster: Cluster) -> None:
    cluster.wait_leader(within_s=60)
    schedules = [schedule_for(cluster, request) for request in first_requests(SearchOptions(seed=7), 6)]
    assert all(schedule.faults for schedule in schedules)
    assert not any(map(uses_roles, schedules))


@pytest.mark.cluster(program=REPORTS_ITS_ROLE)
def test_with_a_declared_leader_every_second_schedule_aims_the_tests_own_kinds_at_it(
    cluster: Cluster,
) -> None:
    requests = first_requests(SearchOptions(seed=7), 6)
    named = [schedule_for(cluster, request, faults=["partition", "kill"]) for request in requests]
    assert list(map(uses_roles, named)) == [True, False] * 3
    # With the default kinds, the third schedule has only restarts, which do not single out a leader.
    default = [schedule_for(cluster, request) for request in requests]
    assert list(map(uses_roles, default)) == [True, False, False, False, True, False]
    assert set(map(str, schedule_for(cluster, requests[0], faults=["pause"]).faults)) == {"pause leader"}
    [chosen] = first_requests(SearchOptions(seed=7, faults=("kill",)), 1)
    assert not uses_roles(schedule_for(cluster, chosen))


def test_a_leader_from_the_logs_is_aimed_at_until_a_fault_waits_for_it_in_vain() -> None:
    search = NoveltySearch(seed=1, template=AIMED)

    def aims() -> set[object]:
        return {request.aim_at_leader for request in islice(search, 4)}

    assert aims() == {"if-declared", UNSET}
    search.learn(SAW_A_LEADER)
    assert aims() == {"always", UNSET}
    search.learn(replace(SAW_A_LEADER, request=RunRequest(aim_at_leader="always"), had_vacant_role=True))
    assert aims() == {"if-declared", UNSET}


def test_a_search_whose_declared_leader_never_appears_is_inconclusive() -> None:
    tally = Tally()
    tally.add(RunReport(request=RunRequest(), outcome=RunOutcome.PASSED))
    assert not tally.is_inconclusive
    tally.add(RunReport(request=AIMED, outcome=RunOutcome.INCONCLUSIVE, had_vacant_role=True))
    assert tally.is_inconclusive
    tally.add(replace(SAW_A_LEADER, starts=((FaultStart(index=0, at_s=1, roles={"leader": ("s2",)}),),)))
    assert not tally.is_inconclusive


@pytest.mark.slow
def test_explore_finds_a_write_that_a_deposed_leader_loses_and_records_role_and_node(
    examples: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    assert (
        cli.main(["explore", "test_elected.py", "--seed", "1", "--budget", "1s", "-n", "2"])
        == ExitCode.FAILED
    )
    printed = capsys.readouterr().out
    case = ReplayCase.read(Path(printed.partition("\nbundle: ")[2].splitlines()[0]))
    [schedule], [[start]] = case.blocks, case.starts
    assert list(map(str, schedule.faults)) == ["partition {leader} | {others} (blackhole)"]
    assert case.applied[0].faults[0].nodes == {"s1", "s2", "s3"}
    assert start.roles["leader"] == (start.leader,)
    assert f"where leader = {start.leader}" in printed

"""The novelty search mutates the schedules of runs that showed something new."""

from collections import Counter
from itertools import islice
from pathlib import Path
from unittest.mock import Mock

import pytest
from msgspec import UNSET
from msgspec.structs import replace

from cutheal.harness.cli.commands.machines import PeerChannel
from cutheal.harness.cluster.nemesis.nemesis import BLOCKS
from cutheal.harness.cluster.nemesis.run_request import RunRequest
from cutheal.harness.faults.schedule import Kill, Schedule, SchedulePlan
from cutheal.harness.search.failure_search import FailureSearch, SearchOptions
from cutheal.harness.search.novelty import NoveltySearch, extract_features
from cutheal.harness.search.run_protocol import RunOutcome, RunReport

PLAN = SchedulePlan(nodes=("s1", "s2", "s3"), for_s=60, dwell_s=2)


def passed_run(seed: int, *features: int) -> RunReport:
    return RunReport(
        request=RunRequest(),
        outcome=RunOutcome.PASSED,
        played=(PLAN.generate(seed),),
        plans=(PLAN,),
        features=features,
    )


def test_only_novel_schedules_are_mutated() -> None:
    """About half of all schedules are mutations."""
    novelty = NoveltySearch(seed=1)
    novelty.learn(passed_run(1, 10, 11))
    novelty.learn(passed_run(2, 10))
    changed = [request.schedules[0] for request in islice(novelty, 40) if request.schedules]
    assert 10 < len(changed) < 30
    first = PLAN.generate(1).faults[0]
    assert sum(schedule.faults[0] == first for schedule in changed) > len(changed) / 2
    assert len(set(changed)) > 10


def test_a_seed_reproduces_the_schedules_whatever_the_runs_show() -> None:
    first, second = NoveltySearch(seed=7, learns=False), NoveltySearch(seed=7, learns=False)
    first.learn(passed_run(1, 10))
    assert list(islice(first, 9)) == list(islice(second, 9))


def test_a_seeded_search_gives_each_group_of_faults_its_turn() -> None:
    search = NoveltySearch(seed=7, template=RunRequest(add_restarts=True), learns=False)
    assert [request.focus for request in islice(search, 3)] == [UNSET, "partition", "restarts"]


def test_a_novel_run_with_a_role_is_shared_with_the_other_machines() -> None:
    schedule = Schedule(nodes=("s1", "s2"), faults=(Kill(node="leader", at_s=0, for_s=1),), for_s=1)
    run = replace(passed_run(1, 10), played=(schedule,))
    peers = Mock(PeerChannel, receive_shared=Mock(return_value=[]))
    tests = Mock(run_all=Mock(side_effect=[[run], []]))
    FailureSearch(tests, SearchOptions(budget_real_s=60), str, peers).find_failure()
    peers.share.assert_called_once_with(run)


def test_a_run_from_another_machine_is_mutated_but_not_shared_again() -> None:
    elsewhere, the_same, new = passed_run(1, 10), passed_run(2, 10), passed_run(3, 11)
    peers = Mock(PeerChannel, receive_shared=Mock(side_effect=[[elsewhere], []]))
    tests = Mock(run_all=Mock(side_effect=[[the_same, new], []]))
    options = SearchOptions(budget_real_s=60)
    search = FailureSearch(tests, options, str, peers)
    assert search.find_failure() is None
    peers.share.assert_called_once_with(new)
    requests = tests.run_all.call_args_list[0].args[0]
    firsts = {request.schedules[0].faults[:1] for request in islice(requests, 300) if request.schedules}
    assert elsewhere.played[0].faults[:1] in firsts
    assert the_same.played[0].faults[:1] not in firsts


def test_features_ignore_numbers_and_include_client_errors(tmp_path: Path) -> None:
    log, history = tmp_path / "s1.log", tmp_path / "history.jsonl"
    log.write_text("12:00:01 term 3: voted for 7f3a90c1\n12:00:09 term 4: voted for 5d22b8e0\n")
    history.write_text('{"type": "info", "error": "timed out after 0.5 s"}\n')
    assert len(extract_features([log], [history])) == 2
    assert len(extract_features([log, tmp_path / "never_started.log"], [])) == 1


def test_a_search_takes_turns_between_mixed_schedules_partitions_and_restarts() -> None:
    """A mutation stays with the kinds of its turn, however many novel runs the others have had."""
    novelty = NoveltySearch(seed=1, template=RunRequest(add_restarts=True))
    for number in range(10):
        novelty.learn(replace(passed_run(number, number), request=RunRequest(focus="restarts")))
    requests = list(islice(novelty, 60))
    assert Counter(request.focus for request in requests) == {UNSET: 20, "partition": 20, "restarts": 20}
    assert {request.focus for request in requests if request.schedules} == {"restarts"}
    assert {request.focus for request in requests if request.add_restarts} == {"restarts"}


@pytest.mark.parametrize(
    ("focus", "faults", "expected"),
    [
        ("partition", None, ("partition",)),
        ("restarts", None, ("all-kill", "kill-often")),
        ("partition", ["pause"], ("pause",)),
    ],
)
def test_a_focus_narrows_only_the_default_kinds(cluster, focus, faults, expected) -> None:
    BLOCKS.reset(RunRequest(add_restarts=True, focus=focus))
    plan = cluster.nemesis(faults=faults).plan
    BLOCKS.reset()
    assert plan.faults == expected

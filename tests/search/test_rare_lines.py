"""`explore` starts faults at rare log lines, and `replay` and `minimize` take them over."""

import json
from itertools import islice, repeat
from pathlib import Path

import pytest
from msgspec.structs import replace

from cutheal.harness import cli
from cutheal.harness.cli.commands.output import ExitCode
from cutheal.harness.cluster.nemesis.run_request import UNMODIFIED
from cutheal.harness.faults.schedule import Kill, OnLog, Schedule, SchedulePlan
from cutheal.harness.search.failure_search import SearchOptions
from cutheal.harness.search.rare_lines import RareLineSearch, count_rare_phrases
from cutheal.harness.search.replay_case import ReplayCase
from cutheal.harness.search.run_protocol import RunOutcome, RunReport

PLAN = SchedulePlan(nodes=("s1", "s2", "s3"), for_s=60)


def triggers_after(phrases: dict[str, int], plan: SchedulePlan = PLAN) -> list[OnLog]:
    """Return the triggers of the first requests after a run that has logged these phrases."""
    played = plan.generate(seed=1)
    search = RareLineSearch(seed=1, share=1)
    search.learn(
        RunReport(
            request=UNMODIFIED,
            outcome=RunOutcome.PASSED,
            played=(played,),
            plans=(plan,),
            rare_phrases=phrases,
        )
    )
    triggers = []
    for request in islice(search.mix_into(repeat(UNMODIFIED)), 300):
        for schedule in request.schedules or ():
            trigger, *timed = schedule.faults
            assert tuple(timed) == played.faults
            triggers.append(trigger)
    return triggers


def test_the_first_schedules_get_no_trigger():
    search = RareLineSearch(seed=1, share=1, delay_schedules=2)
    played = (PLAN.generate(seed=1),)
    passed = RunReport(request=UNMODIFIED, outcome=RunOutcome.PASSED, played=played, plans=(PLAN,))
    search.learn(replace(passed, rare_phrases={"sending snapshot": 1}))
    requests = search.mix_into([UNMODIFIED] * 3)
    assert [request is UNMODIFIED for request in requests] == [True, True, False]


def test_phrases_have_no_numbers_and_routine_ones_are_left_out():
    log = '12:00:01 {"msg":"8e9e0 became leader at term 2","took":"5ms"}\n' + "12:00:02 sent heartbeat\n" * 50
    assert count_rare_phrases([log, "s2 became leader at term 3\n"]) == {"became leader at term": 2}


def test_the_many_lines_of_a_banner_do_not_crowd_out_a_single_rare_line():
    banner = {f"loaded module {'x' * length}": 3 for length in range(1, 40)}
    triggers = triggers_after(banner | {"sending snapshot": 1})
    assert sum(trigger.pattern == "sending snapshot" for trigger in triggers) > len(triggers) / 2
    assert {trigger.after for trigger in triggers} == {0, 1, 2}
    assert all(trigger.optional for trigger in triggers)


@pytest.mark.parametrize(
    ("arguments", "actions"),
    [
        ({}, {"kill", "pause", "isolate"}),
        ({"faults": ("partition",)}, {"isolate"}),
        ({"faults": ("power",)}, set()),
        ({"quorum": True}, set()),
    ],
)
def test_a_trigger_does_only_what_the_test_allows(arguments, actions):
    triggers = triggers_after({"new term": 1}, replace(PLAN, **arguments))
    assert {trigger.action for trigger in triggers} == actions


@pytest.mark.parametrize(
    ("options", "is_used"),
    [
        (SearchOptions(), True),
        (SearchOptions(seed=7), False),
        (SearchOptions(faults=("kill",)), False),
        (SearchOptions(is_deterministic=True), False),
        (SearchOptions(seed=7, faults=("on-log",)), True),
    ],
)
def test_a_repeatable_search_has_triggers_only_on_request(options, is_used):
    assert (options.trigger_share > 0) == is_used


@pytest.mark.slow
def test_explore_finds_a_bug_that_needs_a_kill_at_a_log_line(examples: Path, capsys):
    command = ["explore", "test_journal.py", "--faults", "on-log,kill", "--seed", "1", "-n", "1", "--json"]
    assert cli.main([*command, "--budget", "5m"]) == ExitCode.FAILED
    result = json.loads(capsys.readouterr().out)
    [block] = ReplayCase.read(Path(result["bundle"])).blocks
    assert {fault.pattern for fault in block.faults if isinstance(fault, OnLog)} == {"rewriting the journal"}
    assert not result["failed_without_faults"]


@pytest.mark.slow
def test_replay_and_minimize_keep_a_trigger(examples: Path, capsys):
    faults = (
        OnLog(at_s=0, for_s=15, pattern=r"rewriting the \w+", lasts_s=0.5),
        OnLog(at_s=0, for_s=15, pattern="never logged", optional=True),
        Kill(at_s=1, for_s=1, node="s1"),
    )
    case = ReplayCase(
        test="test_journal.py::test_the_journal_survives_kills",
        arguments=("test_journal.py",),
        directory=str(examples),
        blocks=(Schedule(nodes=("s1",), faults=faults, for_s=15),),
    )
    bundle = examples / "bundle"
    bundle.mkdir()
    (bundle / "schedule.json").write_text(case.to_json())
    cli.main(["replay", "bundle", "--runs", "2", "-n", "1", "--json"])
    assert json.loads(capsys.readouterr().out)["failed"] == 2

    cli.main(["minimize", "bundle", "--budget", "20s", "-n", "1", "--out", "test_small.py"])
    source = (examples / "test_small.py").read_text()
    assert "cluster.on_log('rewriting the \\\\w+').kill(for_s=0.5)" in source.replace('"', "'")
    assert "never logged" not in source

"""Triggers and selected requests in schedules: how they are stored, played and recorded."""

import re

import pytest

from cutheal import FaultNotApplied, Schedule
from cutheal.harness.cluster.nemesis.nemesis import BLOCKS
from cutheal.harness.cluster.nemesis.scheduled_triggers import ScheduledTriggers
from cutheal.harness.faults.catalog import AtLogLine, KillNode
from cutheal.harness.faults.schedule import Kill, OneWay, OnLog
from cutheal.harness.interactive.command_json import MalformedCommand, parse_json_command
from tests.cluster.triggers.traffic import connect, request, tell


def schedule_of(*faults):
    schedule = Schedule(nodes=("s1", "s2"), faults=faults, for_s=max(fault.end_s for fault in faults))
    return Schedule.from_json(schedule.to_json())


def test_a_node_is_held_by_a_timed_fault_or_by_a_trigger_but_never_by_both(shared):
    s1, s2 = shared.nodes
    triggers = ScheduledTriggers(shared.parts, spared=(), on_restart=print)
    assert triggers.reserve(1, KillNode(node="s1"))
    end = triggers.arm(0, AtLogLine(pattern="elected", action="pause"), ["s1", "s2"])
    tell(s1, "elected")
    tell(s1, "forward s2 elected")
    shared.wait_until(lambda: s2.condition, "paused", within_s=60)
    assert s1.is_running
    assert not triggers.reserve(2, KillNode(node="s2"))
    end()
    assert triggers.reserve(2, KillNode(node="s2"))


def test_an_optional_fault_that_started_is_recorded_as_mandatory_with_its_node(shared):
    trigger = OnLog(at_s=0, for_s=60, pattern="listening", action="isolate", optional=True)

    def end_once_isolated():
        with shared.nemesis(schedule=schedule_of(trigger, Kill(at_s=0, for_s=0, node="s2"))):
            shared.wait_until(shared.links.describe_cut_links, bool, within_s=50)
            raise KeyError  # This ends the schedule early.

    with pytest.raises(KeyError):
        end_once_isolated()
    assert not BLOCKS.played[-1].faults[0].optional
    assert BLOCKS.starts[-1][0].node == "s2"


def test_a_line_that_never_came_fails_the_block_unless_it_is_optional(shared):
    with shared.nemesis(schedule=schedule_of(OnLog(at_s=0, for_s=0.05, pattern="never", optional=True))):
        pass
    assert BLOCKS.played[-1].faults[0].optional
    mandatory = schedule_of(OnLog(at_s=0, for_s=0.05, pattern="never"))
    with pytest.raises(FaultNotApplied, match="never"), shared.nemesis(schedule=mandatory):
        pass


@pytest.mark.parametrize("matching", ["IN.R", b"IN.R", re.compile(r"^in\.r", re.IGNORECASE)])
def test_a_cut_of_single_requests_is_recorded_so_that_it_can_be_played_again(shared, matching):
    def send_three():
        with connect(shared) as client:
            assert [request(client, "IN.R"), request(client, "INCR")] == [b"ok\n"] * 2
            with pytest.raises(ConnectionResetError):
                request(client, "IN.R")

    with shared.cut("app", "s1", "reset", matching=matching, after=1):
        send_three()
    done = Schedule.from_json(shared.nemesis.done().to_json())
    recorded = [fault for fault in done.faults if isinstance(fault, OneWay)][-1]
    again = OneWay(at_s=0, for_s=60, source="app", target="s1", cut=recorded.cut, requests=recorded.requests)

    def replay():
        with shared.nemesis(schedule=Schedule(nodes=("app", "s1"), faults=(again,), for_s=60)):
            shared.wait_until(shared.links.no_faults_active, False, within_s=50)
            send_three()
            raise KeyError  # This ends the schedule early.

    with pytest.raises(KeyError):
        replay()


@pytest.mark.parametrize(
    "fields",
    [
        '"fault": "on-log", "pattern": "("',
        '"fault": "on-log", "pattern": "x", "action": "explode"',
        '"fault": "on-log", "pattern": "x", "lasts_s": -1',
        '"fault": "one-way", "source": "s1", "target": "s2", "requests": {"matching": "x"}',
        '"fault": "one-way", "source": "s1", "target": "s2", "cut": "reset", "requests": {"pattern": "("}',
    ],
)
def test_an_invalid_entry_is_refused_with_its_place(fields):
    text = f'{{"nodes": ["s1", "s2"], "for_s": 9, "faults": [{{"at_s": 0, "for_s": 1, {fields}}}]}}'
    with pytest.raises(ValueError, match=r"faults\[0\]"):
        Schedule.from_json(text)


@pytest.mark.parametrize(
    "entry",
    [
        '{"fault": "on-log", "pattern": "x"}',
        '{"fault": "one-way", "source": "s1", "target": "s2", "cut": "reset", "requests": {"matching": "x"}}',
    ],
)
def test_the_control_api_refuses_an_entry_rather_than_inject_another_fault(entry):
    with pytest.raises(MalformedCommand):
        parse_json_command(entry)

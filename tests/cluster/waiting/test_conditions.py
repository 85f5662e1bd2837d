"""Each wait returns when its whole condition holds, neither earlier nor later."""

from dataclasses import replace
from unittest.mock import Mock, PropertyMock

import pytest

from cutheal import ConditionNotMet
from cutheal.execution.coroutines import WrongLoop
from cutheal.harness.cluster.systems.formation import NotYet
from cutheal.harness.cluster.waiting import polling
from cutheal.harness.machine.processes.process import ProcessState
from cutheal.harness.machine.waits.interruption import CallBlocked
from cutheal.harness.machine.waits.watchdog import OVERRUN_REAL_S
from cutheal.harness.programs.protocol import Capability, LogView, Unsupported, View
from tests.cluster.waiting.scripted import HEALTHY, NAMES, TIME_SCALE, WITHIN_S
from tests.messages import says

ALONE = replace(HEALTHY, sees=("s2",))
DIVERGED = replace(HEALTHY, digest="other")
PART = Mock(key="db")


def with_log(name: str, **fields: object) -> View:
    log = LogView(member=name, members=NAMES, is_leader=name == "s1", last_index=5, applied_index=5)
    return replace(HEALTHY, log=replace(log, **fields))


def test_run_for_lasts_its_scaled_seconds(roster, waits):
    waits.run_for(WITHIN_S)
    assert roster.is_at(WITHIN_S)


WAITS = {
    "ready": (lambda waits, _: waits.wait_ready(within_s=WITHIN_S), 4),
    "ready without convergence": (lambda waits, _: waits.wait_ready(within_s=WITHIN_S, converged=False), 2),
    "node ready": (lambda waits, node: waits.wait_node_ready(node, WITHIN_S), 3),
    "back": (lambda waits, node: waits.wait_back(node, WITHIN_S), 2),
    "members": (lambda waits, _: waits.wait_members(within_s=WITHIN_S), 3),
    "given members": (lambda waits, _: waits.wait_members({"s2": ["s2"]}, within_s=WITHIN_S), 1),
    "converged": (lambda waits, _: waits.wait_converged(within_s=WITHIN_S), 4),
}


@pytest.mark.parametrize(("wait", "end_s"), WAITS.values(), ids=WAITS)
def test_each_wait_ends_at_its_own_stage_of_a_start(roster, waits, wait, end_s):
    s2 = roster.node("s2")
    s2.views = {0: "refused", 1: replace(ALONE, ready=False), 2: ALONE, 3: DIVERGED, 4: HEALTHY}
    wait(waits, s2)
    assert roster.is_at(end_s)


def test_data_is_not_awaited_if_the_program_does_not_converge(roster, waits):
    roster.program.capabilities.remove(Capability.CONVERGENCE)
    roster.node("s2").views = {0: DIVERGED}
    assert waits.wait_ready(within_s=WITHIN_S) == {"s1": HEALTHY, "s2": DIVERGED, "s3": HEALTHY}


@pytest.mark.parametrize(
    ("data", "disturbed", "end_s"), [({}, False, 0), ({}, True, 1), ({"a": []}, False, 1)]
)
def test_logs_must_catch_up_unless_the_cluster_is_new(roster, waits, data, disturbed, end_s):
    for node in roster.nodes:
        node.views = {0: with_log(node.name, data=data, applied_index=4), 1: with_log(node.name, data=data)}
    roster.node("s2").disturbed = disturbed
    waits.wait_ready(within_s=WITHIN_S)
    assert roster.is_at(end_s)


def test_an_excused_difference_is_a_gap_instead_of_a_failed_wait(roster, waits):
    for node in roster.nodes:
        node.views = {0: with_log(node.name, is_leader=False)}
    assert waits.wait_converged(within_s=1) == roster.nodes
    assert [len(waits.doubtful_data.take(0)), len(waits.doubtful_data.take(0))] == [1, 0]


def test_a_poll_that_does_not_finish_has_no_excuse(roster, waits):
    for node in roster.nodes:
        node.views = {0: with_log(node.name, is_leader=False)}
    s1 = roster.node("s1")
    s1.view_or_reason = Mock(side_effect=[s1.views[0], CallBlocked([])])
    with pytest.raises(ConditionNotMet):
        waits.wait_converged(within_s=WITHIN_S)


def test_members_must_be_right_on_all_nodes_at_the_same_time(roster, waits):
    roster.node("s1").views = {0: HEALTHY, 1: "refused", 3: HEALTHY}
    roster.node("s2").views = {0: ALONE, 2: HEALTHY}
    waits.wait_members(within_s=WITHIN_S)
    assert roster.is_at(3)


@pytest.mark.parametrize("condition", [ProcessState.KILLED, ProcessState.PAUSED])
def test_a_stopped_node_is_not_ready_whatever_it_last_reported(roster, waits, condition):
    roster.node("s2").condition = condition
    with pytest.raises(ConditionNotMet, match=condition):
        waits.wait_ready(within_s=1)


def test_a_slow_start_shows_the_log_of_the_node_that_holds_it_up(roster, waits):
    s1, s2, s3 = roster.nodes
    s1.views = {0: View(ready=False, awaits=("s2", "s1"))}
    s2.views = {0: View(ready=False, awaits=("s3",))}
    s3.views = {0: "refused"}
    with pytest.raises(ConditionNotMet, match="s3-log"):
        waits.wait_ready(within_s=WITHIN_S)
    assert s1.state.on_progress.call_args.args[0].endswith("s3-log")


def test_every_node_is_told_that_it_is_ready_and_its_note_is_shown(roster, waits):
    roster.node("s2").lifecycle.on_ready = lambda: "no port"
    waits.wait_ready(within_s=WITHIN_S)
    assert [node.name for node in roster.nodes if node.state.on_progress.called] == ["s2"]


@pytest.mark.parametrize("has_election", [False, True])
def test_a_cluster_with_an_election_is_ready_only_with_a_leader(roster, waits, has_election):
    roster.variant.election, roster.elected_at_s = has_election, 2
    waits.wait_ready(within_s=WITHIN_S)
    assert waits.leader() is (roster.node("s2") if has_election else None)


def test_only_a_leader_among_the_given_nodes_counts(roster, waits):
    assert waits.wait_leader(within_s=1, among=["s2"]) is roster.node("s2")
    with pytest.raises(ConditionNotMet):
        waits.wait_leader(within_s=1, among=["s1", "s3"])
    with pytest.raises(TypeError, match="among"):
        waits.wait_leader(within_s=1, among="s2")


def test_unknown_roles_do_not_show_that_there_is_no_leader(waits):
    waits.leaders.require_known.side_effect = Unsupported("no roles")
    with pytest.raises(Unsupported):
        waits.wait_leader(within_s=1, among=["s1"])


@pytest.fixture
def advance(roster, monkeypatch):
    """The step that forms a whole system. It succeeds at the third attempt."""
    advance = Mock(side_effect=[NotYet("no member"), NotYet("no leader"), roster.node("s2")])
    monkeypatch.setattr(
        "cutheal.harness.cluster.systems.formation.Formation", lambda *_: Mock(advance=advance)
    )
    roster.systems[PART.key] = PART
    return advance


@pytest.mark.parametrize("converged", [False, True])
def test_convergence_includes_that_a_whole_system_has_formed(waits, advance, converged):
    waits.wait_ready(within_s=WITHIN_S, converged=converged)
    assert advance.call_count == (3 if converged else 0)


def test_the_primary_address_of_a_started_system_leads_its_neighbors_to_the_leader(roster, waits, advance):
    primary = roster.primaries[PART.key] = Mock()
    waits.wait_started(PART, WITHIN_S)
    primary.aim.assert_called_once_with("s2", at_once=True)
    primary.begin_use.assert_called_once()


def test_a_primary_address_that_no_client_knows_is_not_awaited(roster, waits):
    waits.wait_primary(PART, WITHIN_S)
    roster.primaries[PART.key] = Mock(is_in_use=False, has_arrived=False)
    waits.wait_primary(PART, WITHIN_S)
    assert roster.is_at(0)


def test_a_primary_address_is_awaited_until_it_has_moved_to_a_new_leader(roster, waits):
    primary = roster.primaries[PART.key] = Mock(delay_real_s=0, find_leader=lambda _: "s2")
    type(primary).has_arrived = PropertyMock(
        side_effect=lambda: not primary.aim.called or roster.elapsed_s >= 2
    )
    waits.wait_primary(PART, WITHIN_S)
    assert roster.is_at(2)


def test_the_delay_of_a_moving_primary_address_extends_the_deadline(roster, waits):
    primary = roster.primaries[PART.key] = Mock(has_arrived=False, delay_real_s=5 * TIME_SCALE)
    with pytest.raises(ConditionNotMet):
        waits.wait_primary(PART, 1)
    assert roster.clock.elapsed_s == pytest.approx(roster.timeouts.real_s(1 + 5), abs=0.1)
    primary.aim.assert_not_called()


@pytest.mark.parametrize("expected", [7, bool])
def test_wait_until_outlasts_missing_and_wrong_answers(waits, expected):
    assert waits.wait_until(Mock(side_effect=[ConnectionError, 0, 7]), expected, within_s=WITHIN_S) == 7


@pytest.mark.parametrize(
    ("observe", "error"),
    [(7, TypeError), ({}.popitem, KeyError), (Mock(side_effect=WrongLoop("")), WrongLoop)],
)
def test_a_mistake_in_the_test_ends_wait_until_at_once(roster, waits, observe, error):
    with pytest.raises(error):
        waits.wait_until(observe, 7, within_s=WITHIN_S)
    assert roster.is_at(0)


@pytest.mark.parametrize(
    ("error", "shown"), [(ConnectionError("4711"), "4711"), (BrokenPipeError, "BrokenPipe")]
)
def test_a_timeout_shows_why_there_was_no_answer(waits, error, shown):
    with pytest.raises(ConditionNotMet, match=shown):
        waits.wait_until(Mock(side_effect=error), 7, within_s=WITHIN_S)


def test_a_coroutine_gets_until_the_deadline_but_is_canceled_before_the_watchdog_acts(
    roster, waits, monkeypatch
):
    ends_s = []
    monkeypatch.setattr(
        polling,
        "resolve_in_test_loop",
        lambda _result, _, real_s: ends_s.append(roster.clock.elapsed_s + real_s),
    )
    with pytest.raises(ConditionNotMet):
        waits.wait_until(list, 7, within_s=WITHIN_S)
    deadline_s = roster.timeouts.real_s(WITHIN_S)
    assert deadline_s <= min(ends_s) <= max(ends_s) < deadline_s + OVERRUN_REAL_S


@pytest.mark.parametrize(
    ("time_scale", "speed", "within_s", "hint"),
    [(0.1, 1, 3, ["time_scale"]), (0.1, 2, 3, ["speed"]), (1, 1, 3, []), (0.1, 1, 0, []), (0.1, 1, 100, [])],
)
def test_a_timeout_names_the_setting_that_made_it_short(roster, waits, time_scale, speed, within_s, hint):
    roster.timeouts.time_scale, roster.speed = time_scale, speed
    with pytest.raises(ConditionNotMet) as caught:
        waits.wait("nothing", list, bool, within_s)
    last_line = str(caught.value).splitlines()[-1]
    assert [setting for setting in ("time_scale", "speed") if says(last_line, setting)] == hint


@pytest.mark.parametrize(("within_s", "error"), [(WITHIN_S, KeyError), (-1, ValueError)])
def test_the_frames_of_a_wait_are_hidden_from_a_traceback(waits, within_s, error):
    with pytest.raises(error) as caught:
        waits.wait_until({}.popitem, 7, within_s=within_s)
    assert len(caught.traceback.filter(caught)) == 1


def test_a_timeout_begins_with_the_difference_between_long_values(waits):
    numbers = list(range(500))
    with pytest.raises(ConditionNotMet) as caught:
        waits.wait_until(lambda: [*numbers[:250], 4711, *numbers[251:]], numbers, within_s=WITHIN_S)
    assert "4711" in str(caught.value).partition("wait_until")[0]

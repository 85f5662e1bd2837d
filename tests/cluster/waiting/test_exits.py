"""Which exits of nodes and clients end a wait."""

import signal
from contextlib import nullcontext
from unittest.mock import Mock, PropertyMock

import pytest

from cutheal import ConditionNotMet, NodeDied
from cutheal.harness.cluster.waiting import waits as waits_module
from cutheal.harness.machine.clocks.dilation import SHIM_NOT_PERMITTED
from cutheal.harness.machine.processes import Exit
from cutheal.harness.programs.protocol import Unsupported
from tests.cluster.waiting.scripted import WITHIN_S, ScriptedNode


def exit_of(*last_lines: str, status: int | None = None, signal: int | None = None) -> Exit:
    return Exit(name="s2", pid=1, status=status, signal=signal, last_lines=last_lines)


def crash(node: ScriptedNode, *last_lines: str) -> None:
    exits = iter([exit_of(*last_lines, status=1)])
    node.lifecycle.crashes.take = lambda: next(exits, None)


@pytest.mark.parametrize(
    "end", [None, exit_of(status=0), exit_of(signal=signal.SIGKILL), exit_of(signal=signal.SIGTERM)]
)
def test_a_client_that_runs_or_was_stopped_has_not_crashed(roster, waits, end):
    roster.clients.append(Mock(process=Mock(exit=end)))
    waits.check_alive()


@pytest.mark.parametrize("end", [exit_of(status=1), exit_of(signal=signal.SIGSEGV)])
def test_the_crash_of_a_client_is_reported_once(roster, waits, end):
    roster.clients.append(Mock(process=Mock(exit=end)))
    with pytest.raises(NodeDied):
        waits.check_alive()
    waits.check_alive()


@pytest.mark.parametrize(
    ("answers", "expected"), [(["up", "up"], "up"), (["down", "up"], "up"), (["running"] * 2, "crashed")]
)
def test_a_crash_that_is_not_awaited_fails_a_wait(roster, waits, answers, expected):
    crash(roster.node("s2"))
    with pytest.raises(NodeDied):
        waits.wait_until(Mock(side_effect=answers), expected, within_s=WITHIN_S)


@pytest.mark.parametrize("check", ["check_alive_now", "final_check"])
def test_a_last_check_notices_a_crash_that_is_under_way(roster, waits, check):
    s2 = roster.node("s2")
    s2.lifecycle.crashes.settle = lambda: crash(s2)
    with pytest.raises(NodeDied):
        getattr(waits, check)()


@pytest.mark.parametrize("is_container", [False, True])
@pytest.mark.parametrize("is_ending", [False, True])
def test_only_the_status_of_an_ending_container_is_awaited(
    roster, waits, monkeypatch, is_container, is_ending
):
    monkeypatch.setattr(waits_module, "is_ending", lambda _: is_ending)
    s2 = roster.node("s2")
    s2.state.spec, s2.process = Mock(container=Mock() if is_container else None), Mock(live_pids=[1])
    type(s2.process).exit = PropertyMock(side_effect=[None, exit_of(status=0)])
    waits.check_alive_now()
    assert (roster.elapsed_s > 0) == (is_container and is_ending)


def test_disks_are_checked_until_the_cluster_is_closed(roster, waits):
    roster.node("s2").lifecycle.check_disk = Mock(side_effect=BrokenPipeError)
    with pytest.raises(BrokenPipeError):
        waits.check_alive()
    roster.is_closed = True
    waits.check_alive()


def test_a_node_that_may_not_be_accelerated_has_not_crashed(roster, waits):
    crash(roster.node("s2"), "starting", SHIM_NOT_PERMITTED)
    with pytest.raises(Unsupported, match="speed"):
        waits.check_alive()


@pytest.mark.parametrize(("line", "is_named"), [("No module named shop", True), ("out of memory", False)])
def test_the_working_directory_is_named_if_a_file_was_missing(roster, waits, line, is_named):
    crash(roster.node("s2"), line)
    with pytest.raises(NodeDied) as caught:
        waits.check_alive()
    assert ("/srv/shop" in str(caught.value)) == is_named


def test_a_crash_that_does_not_happen_is_reported_with_the_condition_of_the_node(roster, waits):
    s2 = roster.node("s2")
    s2.lifecycle.crashes.expected = lambda: nullcontext([])
    with pytest.raises(ConditionNotMet, match="running"), waits.expect_crash(s2, within_s=1, optional=False):
        pass

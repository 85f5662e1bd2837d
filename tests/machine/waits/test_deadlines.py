"""A wait ends at its deadline, and its watchdog interrupts a blocked call only after the overrun."""

import math
import socket
import threading
from concurrent.futures import ThreadPoolExecutor
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from cutheal.harness.http.wire import is_idle
from cutheal.harness.machine.waits import interruption, watchdog
from cutheal.harness.machine.waits.interruption import RETRY_REAL_S, CallBlocked, InterruptibleCalls
from cutheal.harness.machine.waits.timeout_policy import GRACE_REAL_S, TimeoutPolicy
from cutheal.harness.machine.waits.waiting import WaitTimeout, WithDifferences, wait_for
from tests.machine.waits.virtual_clock import VirtualClock


@pytest.fixture
def clock(monkeypatch):
    return VirtualClock(monkeypatch, watchdog)


@pytest.mark.parametrize("wait", [wait_for, watchdog.wait_with_watchdog])
@pytest.mark.parametrize(("options", "end_s"), [({}, 60), ({"stalled_s_since": lambda _: 0.5}, 60.5)])
def test_a_wait_ends_at_its_deadline_plus_the_stalls_whatever_its_interval(clock, wait, options, end_s):
    with pytest.raises(WaitTimeout) as caught:
        wait("nothing", list, bool, 60, poll_real_s=25, **options)
    assert caught.value.waited_real_s == clock.elapsed_s == pytest.approx(end_s, abs=0.01)


def test_a_timeout_shows_the_differences_first():
    assert str(WaitTimeout("a list", 1, WithDifferences("[1]", ["lacks 2"]))).startswith("lacks 2\n")


def test_a_timeout_is_scaled_and_its_grace_is_not():
    policy = TimeoutPolicy(0.25, Mock())
    assert [policy.real_s(0), policy.real_s(12)] == [GRACE_REAL_S, 3 + GRACE_REAL_S]


@pytest.mark.parametrize(
    ("within_s", "error"),
    [(-0.5, ValueError), (math.inf, ValueError), (math.nan, ValueError), ("1", TypeError)],
)
def test_a_timeout_that_is_no_duration_is_rejected(within_s, error):
    with pytest.raises(error, match="within_s"):
        TimeoutPolicy(1, Mock()).real_s(within_s)


@pytest.mark.parametrize(("measured_s", "frozen_s"), [(0, 0), (5, 0), (0, 5)])
def test_the_watchdog_grants_the_whole_overrun_after_any_stall(clock, monkeypatch, measured_s, frozen_s):
    """The watchdog runs in this thread. A freeze prolongs its first pause, before a stall is measured."""
    freezes_s = iter([frozen_s])
    has_ended = Mock(wait=lambda real_s: clock.pause(real_s + next(freezes_s, 0)))
    inline = SimpleNamespace(
        Event=lambda: has_ended, Thread=lambda target, **_: Mock(start=target), TIMEOUT_MAX=math.inf
    )
    monkeypatch.setattr(watchdog, "threading", inline)
    monkeypatch.setattr(InterruptibleCalls, "interrupt", Mock(side_effect=CallBlocked([])))
    with pytest.raises(WaitTimeout) as caught:
        watchdog.wait_with_watchdog(
            "it", list, bool, 10, overrun_real_s=3.1, stalled_s_since=lambda _: measured_s
        )
    assert 0 <= caught.value.waited_real_s - (13.1 + measured_s + frozen_s) <= RETRY_REAL_S


def test_an_interruption_shows_the_frames_of_the_call_and_spares_later_calls():
    calls = InterruptibleCalls()

    def blocked():
        wait_for("the interruption", list, bool, 60)

    with ThreadPoolExecutor(1) as pool:
        result = pool.submit(calls.call, blocked)
        wait_for("its wait", calls.stack, lambda stack: any(frame.name == "wait_for" for frame in stack), 60)
        calls.interrupt()
        assert result.exception().stack[0].name == "blocked"
    calls.interrupt()
    assert calls.stack() == []
    assert calls.call(lambda: 7) == 7


def test_the_last_resort_shuts_down_only_tcp_connections():
    local, other = socket.socketpair()
    listener = socket.create_server(("127.0.0.1", 0))
    with (
        local,
        other,
        listener,
        socket.create_connection(listener.getsockname()) as client,
        listener.accept()[0],
    ):
        for sock in (local, listener, client):
            interruption._shut_down(sock.fileno())
        assert [sock for sock in (local, listener, client) if not is_idle(sock)] == [client]


def test_a_blocked_call_is_interrupted_while_threads_are_traced():
    """Coverage tools and debuggers trace every thread."""
    previous, timeout_s = threading.gettrace(), 60
    threading.settrace(lambda *_: None)
    try:
        with pytest.raises(WaitTimeout) as caught:
            watchdog.wait_with_watchdog(
                "it", lambda: threading.Event().wait(timeout_s), bool, 0, overrun_real_s=0
            )
    finally:
        threading.settrace(previous)
    assert caught.value.waited_real_s < timeout_s

"""`wait_for` polls for a named condition until a deadline, and explains a timeout."""

import itertools
import subprocess
import sys
import time

import pytest

from cutheal.harness.machine.waits.waiting import WaitTimeout, poll_interval_after, wait_for
from tests.machine.waits.alarms import Interrupted, alarms, call_with_alarm
from tests.messages import says


def test_a_condition_that_holds_is_returned_at_once():
    polls = itertools.count(1)
    assert wait_for("a number", lambda: next(polls), lambda number: number == 1, deadline_real_s=0) == 1
    assert next(polls) == 2


def test_the_poll_interval_grows_within_its_bounds():
    """A condition is noticed within 20 ms, or 3% of a long wait. Each poll costs the nodes CPU time."""
    waited_s = 0.001
    for _ in range(100):
        pause = poll_interval_after(waited_s)
        assert pause <= min(waited_s / 2, 0.1, max(0.020, 0.03 * waited_s))
        waited_s += pause
    assert waited_s > 3


def test_a_timeout_names_the_condition_the_duration_and_the_last_state():
    with pytest.raises(WaitTimeout) as caught:
        wait_for("all nodes UP", lambda: 2, lambda up: up == 3, 0.01, describe=lambda up: f"{up} of 3")
    assert caught.value.name == "all nodes UP"
    assert caught.value.last_seen == "2 of 3"
    assert caught.value.waited_real_s >= 0.01


@pytest.mark.parametrize(
    ("description", "beginning"),
    [("", "nothing"), ("\n  s1: up\n  s2: down", "s1: up; s2: down"), ("\n  s1: up" * 99, "s1: up; s1: up")],
    ids=["empty", "short", "long"],
)
def test_the_first_line_of_a_timeout_says_what_was_seen(description, beginning):
    with pytest.raises(WaitTimeout) as caught:
        wait_for("a leader", lambda: description, lambda _: False, 0, describe=str)
    assert f": {beginning}" in str(caught.value).splitlines()[0]
    assert str(caught.value).count("s1") >= description.count("s1")


@pytest.mark.parametrize("deadline_real_s", [60, 0])
def test_an_interrupt_ends_the_wait_at_once(deadline_real_s):
    written: list[str] = []

    def writes_and_dies():
        written.append("bye")
        raise ProcessLookupError("s1 died")

    assert wait_for("bye", lambda: list(written), bool, deadline_real_s, interrupt=writes_and_dies) == ["bye"]
    with pytest.raises(ProcessLookupError):
        wait_for("a line", lambda: None, lambda line: line is not None, 60, interrupt=writes_and_dies)


def test_tolerated_exceptions_mean_not_yet_and_are_shown_at_the_deadline():
    def refused():
        raise ConnectionRefusedError("port 4711")

    with pytest.raises(WaitTimeout) as caught:
        wait_for("s1 to answer", refused, bool, 0.01, tolerate=(ConnectionError,))
    assert caught.value.last_seen == "ConnectionRefusedError: port 4711"


def test_an_exception_that_is_not_tolerated_propagates():
    with pytest.raises(ZeroDivisionError):
        wait_for("nonsense", lambda: 1 / 0, bool, 60, tolerate=(ConnectionError,))


def test_an_aborted_wait_adds_a_note_with_its_condition():
    """Ctrl-C and pytest-timeout abort a wait before its own deadline can explain it."""
    polls = iter([7, KeyboardInterrupt()])

    def observe():
        seen = next(polls)
        if isinstance(seen, BaseException):
            raise seen
        return seen

    with pytest.raises(KeyboardInterrupt) as ended:
        wait_for("the answer", observe, lambda seen: seen == 42, 60)
    (note,) = ended.value.__notes__
    assert says(note, "the answer", "7")


def test_an_exception_from_a_signal_handler_propagates_unchanged() -> None:
    """pytest would treat any other exception as a failed test, and continue after Ctrl-C."""

    def wait() -> None:
        wait_for("nothing", lambda: False, bool, 5)

    with alarms():
        for number in range(300):
            with pytest.raises(Interrupted):
                call_with_alarm(0.0002 + number * 1e-6, wait)


def test_an_exception_is_forgotten_when_a_later_poll_succeeds():
    outcomes = iter([ConnectionRefusedError("early")])

    def observe_once():
        for error in outcomes:
            raise error
        return "silent"

    with pytest.raises(WaitTimeout) as caught:
        wait_for("an answer", observe_once, lambda seen: seen == "loud", 0.01, tolerate=(ConnectionError,))
    assert caught.value.last_seen == "'silent'"


def test_the_deadline_moves_by_the_time_that_the_machine_lost():
    polls = itertools.count()
    start_times: list[float] = []

    def lost(since: float) -> float:
        start_times.append(since)
        return 60.0

    before = time.monotonic()
    assert wait_for("three more polls", lambda: next(polls), lambda n: n > 3, 0.0, stalled_s_since=lost) == 4
    assert before <= start_times[0] <= time.monotonic()
    assert len(set(start_times)) == 1, "always asked for the same beginning"


SIGNAL_IN_OTHER_THREAD = """
import signal, sys, threading
from cutheal.harness.machine.launcher.signal_wakeup import wait_for_signal

def handler(number, frame):
    raise SystemExit(signal.Signals(number).name)

def signal_this_thread():
    signal.pthread_kill(threading.get_ident(), signal.SIGTERM)

signal.signal(signal.SIGTERM, handler)
threading.Timer(0.2, signal_this_thread).start()
wait_for_signal()
"""


def test_wait_for_signal_wakes_for_a_signal_delivered_to_another_thread():
    """This behaves like a signal that arrives just before the wait, which `signal.pause()` would miss."""
    done = subprocess.run(
        [sys.executable, "-c", SIGNAL_IN_OTHER_THREAD],
        capture_output=True,
        text=True,
        timeout=60,
        check=False,
    )
    assert (done.returncode, done.stderr) == (1, "SIGTERM\n")

"""The canary measures how long this process was kept from running."""

import os
import signal
import subprocess
import sys
import time

from cutheal.harness.machine.cpus.stall_canary import (
    NOISE_REAL_S,
    STRETCH_MAX_REAL_S,
    Canary,
    Stall,
    _part_after,
)
from cutheal.harness.machine.waits.waiting import wait_for

STOPPED_REAL_S = 0.4

CANARY_PROGRAM = """
import sys, time
from cutheal.harness.machine.cpus.stall_canary import Canary
with Canary() as canary:
    begin = time.monotonic()
    print("watching", flush=True)
    sys.stdin.readline()
    print(canary.worst_since(begin), canary.stalled_s_since(begin), canary.worst_since(time.monotonic()))
"""


def test_a_stopped_process_learns_how_long_it_was_stopped():
    with subprocess.Popen(
        [sys.executable, "-c", CANARY_PROGRAM], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
    ) as watched:
        assert watched.stdout.readline() == "watching\n"
        stopped_at = time.monotonic()
        os.kill(watched.pid, signal.SIGSTOP)
        wait_for(
            "0.4 s to pass",
            lambda: time.monotonic() - stopped_at,
            lambda passed: passed >= STOPPED_REAL_S,
            deadline_real_s=10,
        )
        os.kill(watched.pid, signal.SIGCONT)
        output, _ = watched.communicate("now\n")
    worst, stalled_s, later = map(float, output.split())
    assert worst > STOPPED_REAL_S - 0.1
    assert stalled_s >= worst
    assert later < worst


def test_time_lost_adds_up_to_a_limit():
    canary = Canary()
    canary._due_at = time.monotonic() + 60
    canary._stalls.extend([Stall(100.0, 2.0), Stall(110.0, 5.0)])
    assert canary.stalled_s_since(90.0) == 7.0
    assert canary.worst_since(90.0) == 5.0
    assert canary.stalled_s_since(109.0) == 1.0
    stall = Stall(ended=100.0, late_real_s=3.0)
    assert [_part_after(stall, asked_at) for asked_at in (98.0, 90.0, 101.0)] == [2.0, 3.0, 0.0]
    canary._stalls.append(Stall(1000.0, 500.0))
    assert canary.stalled_s_since(90.0) == STRETCH_MAX_REAL_S


def test_a_stall_in_progress_is_counted_exactly_once():
    """The caller may be scheduled before the canary has woken and recorded the stall."""
    canary = Canary()
    canary._due_at = time.monotonic() + NOISE_REAL_S
    canary._record_wakeup()
    assert not canary._stalls, "normal scheduler jitter"
    canary._due_at = time.monotonic() - 2.0
    assert canary.worst_since(0.0) >= 2.0
    canary._record_wakeup()
    assert 2.0 <= canary.stalled_s_since(0.0) < 4.0
    assert len(canary._stalls) == 1

"""Workers share the machine's slots fairly and without deadlock, and a killed worker frees its slots."""

import os
import subprocess
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack

import pytest

from cutheal.harness.machine.cpus.slots import Slots, capacity_for
from cutheal.harness.machine.waits.waiting import WaitTimeout, wait_for

HOLD_SLOTS_PROGRAM = """
import sys
from pathlib import Path
from cutheal.harness.machine.cpus.slots import Slots
with Slots(Path(sys.argv[1]), 3).take(3, owner="gw1"):
    print("holds", flush=True)
    sys.stdin.readline()
"""


# Each `Slots` object stands for one worker: its locks conflict with another's just as those of two processes
# do.


def test_a_pool_is_shared_between_workers(tmp_path):
    here, other = Slots(tmp_path, 6), Slots(tmp_path, 6)
    with other.take(4, owner="gw1"):
        with here.take(2, owner="gw0") as got:
            assert got == 2
        with (
            pytest.raises(WaitTimeout, match=r"gw1 \(pid "),
            here.take(3, owner="gw0", within_real_s=0.05),
        ):
            pytest.fail("got slots that are taken")
    with here.take(6, owner="gw0", within_real_s=0) as got:
        assert got == 6


def test_slots_of_a_killed_process_are_free_at_once(tmp_path):
    with subprocess.Popen(
        [sys.executable, "-c", HOLD_SLOTS_PROGRAM, tmp_path], stdin=subprocess.PIPE, stdout=subprocess.PIPE
    ) as other:
        assert other.stdout.readline() == b"holds\n"
        with pytest.raises(WaitTimeout), Slots(tmp_path, 3).take(1, owner="gw0", within_real_s=0.05):
            pytest.fail("got slots of another process")
        other.kill()
        other.wait()
        with Slots(tmp_path, 3).take(3, owner="gw0", within_real_s=5) as got:
            assert got == 3


def test_a_surviving_forked_child_keeps_no_slots(tmp_path):
    """A fork has copies of all descriptors, and closing releases a lock only with its last copy."""
    slots = Slots(tmp_path, 2)
    with ExitStack() as child:
        with slots.take(2, owner="gw0"):
            (claim,) = slots._claims
            for descriptor in claim._held:
                child.callback(os.close, os.dup(descriptor))
        with slots.take(2, owner="gw1", within_real_s=0) as got:
            assert got == 2


def test_a_cluster_larger_than_the_machine_takes_all_of_it(tmp_path):
    """An oversized cluster runs alone instead of waiting forever.

    A cluster that fails to start keeps no slots, and an empty pool is refused.
    """
    slots = Slots(tmp_path, 4)
    with pytest.raises(ZeroDivisionError), slots.take(2, owner="gw0"):
        raise ZeroDivisionError
    with slots.take(20, owner="gw0", within_real_s=0) as got:
        assert got == 4
    with pytest.raises(ValueError, match="0"):
        Slots(tmp_path, 0)


def test_a_worker_that_holds_slots_never_waits_for_more(tmp_path):
    """Two workers that each held one cluster and waited for a second would block each other."""
    here = Slots(tmp_path, 4)
    with (
        Slots(tmp_path, 4).take(2, owner="gw1"),
        here.take(1, owner="gw0"),
        here.take(3, owner="gw0, second cluster", within_real_s=0) as got,
    ):
        assert got == 1, "what is free, at once"


def test_a_wait_is_reported_after_one_second_and_at_each_doubling(tmp_path):
    notices: list[str] = []

    def wait():
        with Slots(tmp_path, 2).take(2, owner="gw0", on_wait=notices.append, within_real_s=60):
            pass

    with ThreadPoolExecutor() as pool:
        with Slots(tmp_path, 2).take(2, owner="gw1"):
            waiting = pool.submit(wait)
            wait_for("the second notice", lambda: len(notices), lambda count: count >= 2, 30)
        waiting.result()
    assert notices[0].startswith("waited 1 s for slots, and has 0 of 2\n")
    assert f"gw1 (pid {os.getpid()}): 2" in notices[0]
    assert "waited 2 s" in notices[1]


def test_a_large_claim_is_not_starved_by_small_ones(tmp_path):
    def take(weight, who, within_real_s):
        with Slots(tmp_path, 3).take(weight, owner=who, within_real_s=within_real_s) as got:
            return got

    def holders():
        return [file.read_text().partition(" ")[0] for file in tmp_path.glob("slot-*")]

    with ThreadPoolExecutor() as pool:
        with Slots(tmp_path, 3).take(1, owner="gw1"):
            large = pool.submit(take, 3, "large", 60)
            wait_for("the large claim to collect", holders, lambda seen: "large" in seen, 10)
            with pytest.raises(WaitTimeout):
                take(1, "small", 0.1)
        assert large.result() == 3


def test_many_workers_never_hold_more_than_the_pool(tmp_path):
    running: list[int] = []
    may_leave = threading.Semaphore(0)

    def work(number):
        with Slots(tmp_path, 5).take(2, owner=f"gw{number}", within_real_s=60):
            running.append(number)
            may_leave.acquire()
            running.remove(number)

    with ThreadPoolExecutor() as pool:
        working = [pool.submit(work, number) for number in range(5)]
        for left in range(5, 0, -1):
            wait_for("the next ones to run", lambda: len(running), min(2, left).__eq__, 60)
            may_leave.release()
        assert [future.result() for future in working] == [None] * 5


def test_the_capacity_follows_the_measurements():
    assert capacity_for(2, 0.02) == 6
    assert capacity_for(2, 0.05) == 24
    assert capacity_for(1, 0.02) == 6
    assert capacity_for(4, 0.05) == 48
    assert capacity_for(2, 1.0) * (0.07 + 0.01) / 6 <= 0.75 * 2

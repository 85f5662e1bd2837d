"""Clock skew, as the node itself observes it."""

import re
import shutil
import subprocess
import sys
from datetime import UTC, datetime
from email.utils import parsedate_to_datetime
from pathlib import Path

import psutil
import pytest

from cutheal import Command, ExternalProgram, LogLine
from cutheal.harness.cluster.nodes.clock import MISTIMED_WAITS
from cutheal.harness.faults.schedule import Clock, Schedule
from cutheal.harness.machine.clocks import skew

SERVER = [sys.executable, "-m", "http.server", "{port}", "--bind", "{host}"]

pytestmark = pytest.mark.skipif(not sys.platform.startswith("linux"), reason="needs Linux")


@pytest.mark.skipif(not (skew.CAN_SET_CLOCKS and shutil.which("as")), reason="needs `as` for x86-64")
def test_machine_code_matches_its_assembly_source(tmp_path):
    assembled, code = tmp_path / "skew.o", tmp_path / "skew.bin"
    subprocess.run(["as", "-o", assembled, Path(skew.__file__).with_suffix(".s")], check=True)
    subprocess.run(["objcopy", "-O", "binary", "-j", ".text", assembled, code], check=True)
    symbols = map(bytes.split, subprocess.check_output(["nm", assembled]).splitlines())
    offsets = {name: int(address, 16) for address, _, name in symbols}
    assert code.read_bytes() == skew._PARAMETERS.pack(0, 0, 0) + skew.MACHINE_CODE
    assert skew.ENTRY_OFFSETS.items() <= offsets.items()
    assert range(offsets[b"critical_start"] + 1, offsets[b"critical_end"] + 1) == skew.CRITICAL_SECTION


def minutes_ahead(node):
    """Return how many minutes the Date header of the node's responses is ahead."""
    date = parsedate_to_datetime(node.api.get("/").headers["Date"])
    return round((date - datetime.now(UTC)).total_seconds() / 60)


@pytest.mark.parametrize("netns", [False, True])
def test_skews_add_up_and_end_with_their_blocks(cluster_factory, netns):
    (s1,) = cluster_factory(program=ExternalProgram(Command(SERVER, netns=netns)), nodes=1).nodes
    with s1.clock("+1h"):
        assert minutes_ahead(s1) == 60
        with s1.clock("-20m"):
            assert minutes_ahead(s1) == 40
    assert minutes_ahead(s1) == 0


def test_a_paused_node_stays_paused_when_its_clock_is_healed(cluster_factory):
    (s1,) = cluster_factory(program=ExternalProgram(Command(SERVER)), nodes=1).nodes
    with s1.clock("+1h"):
        s1.pause()
    assert {psutil.Process(pid).status() for pid in s1.process.live_pids} == {psutil.STATUS_STOPPED}
    s1.resume()
    assert minutes_ahead(s1) == 0


def test_invalid_skew_is_rejected_and_not_recorded(cluster_factory):
    cluster = cluster_factory(program=ExternalProgram(Command(SERVER)), nodes=1)
    (s1,) = cluster.nodes
    for invalid in ("-30000d", "+99999999d", "x99999999999", "tomorrow", None):
        with pytest.raises(ValueError, match=re.escape(repr(invalid))):
            s1.clock(invalid)
    with s1.clock("+1h") as an_hour:
        assert minutes_ahead(s1) == 60
    assert cluster.faults == [an_hour]


def test_drifting_clock_runs_ahead(cluster_factory):
    cluster = cluster_factory(program=ExternalProgram(Command(SERVER)), nodes=1)
    with cluster["s1"].clock("x100000"):
        cluster.wait_until(lambda: minutes_ahead(cluster["s1"]), lambda minutes: minutes > 60, within_s=600)


def test_restart_and_heal_end_the_skew(cluster_factory):
    cluster = cluster_factory(program=ExternalProgram(Command(SERVER)), nodes=1, disk=True)
    (s1,) = cluster.nodes
    s1.clock("+1h")
    full = s1.disk.full()
    cluster.heal()
    assert (minutes_ahead(s1), full.ended is None) == (0, False)
    with s1.clock("+1h") as fault:
        s1.restart()
        assert (minutes_ahead(s1), fault.ended is None) == (0, False)
    with pytest.raises(ValueError, match="tomorrow"):
        s1.clock("tomorrow")
    s1.kill()
    with pytest.raises(ValueError, match="s1"):
        s1.clock("+1h")


WAITS_HALF_A_SECOND = """
import ctypes, time
libc, lock = ctypes.CDLL(None), ctypes.create_string_buffer(64)
libc.sem_init(lock, 0, 0)
while True:
    began, ends = time.monotonic(), time.time() + 0.5
    libc.sem_timedwait(lock, (ctypes.c_long * 2)(int(ends), int(ends % 1 * 1e9)))
    print("waited", time.monotonic() - began, flush=True)
"""


@pytest.mark.parametrize(("speed", "offset"), [(None, "+5s"), (10, "-5s")])
def test_wait_for_an_absolute_deadline_follows_the_skewed_clock(cluster_factory, speed, offset):
    """MariaDB's SLEEP and Java's Condition.awaitUntil wait in this way. It needs namespace mode."""
    waits = ExternalProgram(
        Command([sys.executable, "-c", WAITS_HALF_A_SECOND], netns=True), ready=LogLine("w")
    )
    (s1,) = cluster_factory(program=waits, nodes=1, speed=speed).nodes
    with s1.clock(offset):
        s1.log.wait_for("waited")  # this wait started before the skew
        mark = s1.log.mark()
        s1.log.wait_for("waited", mark)
        s1.log.wait_for(r"waited (0\.[5-9]|[1-4]\.)", s1.log.mark())  # a busy machine may delay one wakeup


WAITS_ONCE = """
import ctypes, sys, time
libc, lock = ctypes.CDLL(None), ctypes.create_string_buffer(64)
libc.sem_init(lock, 0, 0)
REALTIME, MONOTONIC, ABSOLUTE = 0, 1, 1
far = (ctypes.c_long * 2)(int(time.time()) + 86_400, 0)
print("waiting", flush=True)
eval(sys.argv[1])
"""


@pytest.mark.parametrize(
    ("call", "netns", "is_mistimed"),
    [
        ("libc.sem_timedwait(lock, far)", False, True),
        ("libc.clock_nanosleep(REALTIME, ABSOLUTE, far, None)", False, True),
        ("libc.sem_timedwait(lock, far)", True, False),
        ("libc.sem_wait(lock)", False, False),
        ("libc.sem_clockwait(lock, MONOTONIC, far)", False, False),
        ("libc.clock_nanosleep(REALTIME, 0, far, None)", False, False),
    ],
)
def test_a_skew_says_whether_it_mistimes_a_wait(cluster_factory, call, netns, is_mistimed):
    command = Command([sys.executable, "-c", WAITS_ONCE, call], netns=netns)
    cluster = cluster_factory(program=ExternalProgram(command, ready=LogLine("waiting")), nodes=1)
    (s1,) = cluster.nodes
    processes = [psutil.Process(pid) for pid in s1.process.live_pids]
    cluster.wait_until(lambda: {each.status() for each in processes}, {psutil.STATUS_SLEEPING}, within_s=60)
    for offset in ("+1h", "-1h"):  # The second skew finds a call that the first one has interrupted.
        with s1.clock(offset) as fault:
            assert fault.impact == (MISTIMED_WAITS if is_mistimed else "")


def test_nemesis_applies_a_scheduled_skew(cluster_factory):
    cluster = cluster_factory(program=ExternalProgram(Command(SERVER)), nodes=1, time_scale=0.05)
    scheduled = Clock(node="s1", wrong="-1h", at_s=0, for_s=30)
    with cluster.nemesis(schedule=Schedule(nodes=("s1",), faults=(scheduled,), for_s=40)):
        cluster.wait_until(lambda: minutes_ahead(cluster["s1"]), -60, within_s=20)
    assert [str(fault) for fault in cluster.nemesis.done().faults] == [str(scheduled)]
    assert minutes_ahead(cluster["s1"]) == 0

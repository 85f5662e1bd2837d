"""Runs every system call that the shim handles, with and without it. The shim's own table lists the calls."""

import json
import re
import socket
import struct
import subprocess
import sys
import time
from contextlib import contextmanager, suppress
from pathlib import Path

import pytest

from cutheal.harness.machine.clocks.dilation import ClusterTime
from tests.machine.clocks.probes import PROBES, clock_reads, socket_calls, waits
from tests.machine.clocks.shim_support import SHIM_SOURCE, needs_dilation, run_gcc

pytestmark = needs_dilation

ROOT = Path(__file__).parents[3]
TABLE_SOURCE = (SHIM_SOURCE / "payload" / "timed_calls.c").read_text()
HANDLING = dict(re.findall(r"\[__NR_(\w+)\] = \{(\w+)", TABLE_SOURCE))
"""How the shim handles each call in its table."""

LEFT_ALONE = {"CPU_TIME", "TRUE_TIME", "SETS_CLOCK"}

FIRST_KERNEL = {
    "epoll_pwait2": (5, 11),
    "futex-FUTEX_LOCK_PI2": (5, 14),
    "futex_waitv": (5, 16),
    "futex_wait-": (6, 7),
}
"""The probes whose names begin like this need a recent kernel."""

SPEED = 6
"""Dividing by this rounds, unlike dividing by 10."""

BACKDATED_NS = 1000 * 10**9
PROBE_TIMEOUT_S = 120


def test_every_call_that_the_shim_handles_has_a_probe():
    handled = {syscall for syscall, handling in HANDLING.items() if handling not in LEFT_ALONE}
    assert len(HANDLING) == TABLE_SOURCE.count("[__NR_")
    assert {probe.syscall for probe in PROBES.values()} == handled


def test_every_futex_operation_and_socket_option_has_a_probe():
    operations = re.findall(r"^    (FUTEX_\w+),$", TABLE_SOURCE, re.MULTILINE)
    options = re.findall(r"^    \{SOL_\w+, (\w+),", TABLE_SOURCE, re.MULTILINE)
    assert set(operations) == waits.FUTEX_OPERATIONS.keys()
    assert set(options) == socket_calls.OPTIONS.keys()


@pytest.fixture(scope="module")
def syscall_numbers():
    """The numbers of the calls that a probe may make."""
    macros = run_gcc("-E", "-dM", SHIM_SOURCE / "payload" / "timed_calls.c")
    numbers = {name: int(number) for name, number in re.findall(r"#define __NR_(\w+) (\d+)", macros)}
    return {name: number for name, number in numbers.items() if HANDLING.get(name) != "SETS_CLOCK"}


def test_probes_cannot_set_a_clock(syscall_numbers):
    assert syscall_numbers.keys().isdisjoint({"settimeofday", "clock_settime", "adjtimex", "clock_adjtime"})


@pytest.fixture(scope="module")
def library(tmp_path_factory):
    path = tmp_path_factory.mktemp("probes") / "checked_syscall.so"
    run_gcc("-shared", "-o", path, "probes/checked_syscall.S")
    return path


def skip_on_old_kernel(name):
    release = Path("/proc/sys/kernel/osrelease").read_text()
    version = tuple(map(int, re.findall(r"\d+", release)[:2]))
    for prefix, first_version in FIRST_KERNEL.items():
        if name.startswith(prefix) and version < first_version:
            pytest.skip(f"needs a newer kernel than {release.strip()}")


def probe_command(name, speed, library, syscall_numbers):
    """Return the command line of a probe, in a time that has been running at this speed for a long while."""
    since_ns = tuple(ns - BACKDATED_NS for ns in ClusterTime.start(speed).since_ns)
    ahead_ns = BACKDATED_NS * (speed - 1)
    started_ns = {}
    for clock in clock_reads.CLOCK_IDS.values():
        with suppress(OSError):  # Two of the clocks exist only with a hardware clock.
            started_ns[clock] = time.clock_gettime_ns(clock) + ahead_ns
    settings = {"library": str(library), "numbers": syscall_numbers, "speed": speed, "started_ns": started_ns}
    command = [sys.executable, "-S", "-m", "tests.machine.clocks.probes", name, json.dumps(settings)]
    return ClusterTime(speed=speed, since_ns=since_ns).wrap(None, command)[1]


@contextmanager
def running(command, probe_socket):
    with subprocess.Popen(command, stdin=probe_socket, cwd=ROOT) as process:
        try:
            yield process
        finally:
            process.kill()


@pytest.mark.parametrize("name", PROBES)
def test_call_behaves_the_same_at_any_speed(name, library, syscall_numbers):
    skip_on_old_kernel(name)
    with (
        socket.socket() as normal_socket,
        socket.socket() as dilated_socket,
        running(probe_command(name, 1, library, syscall_numbers), normal_socket) as normal,
        running(probe_command(name, SPEED, library, syscall_numbers), dilated_socket) as dilated,
    ):
        assert normal.wait(PROBE_TIMEOUT_S) == 0
        assert dilated.wait(PROBE_TIMEOUT_S) == 0

        if option := socket_calls.OPTIONS.get(name.removeprefix("setsockopt-")):
            level, number, layout, fields = option
            true_value = dilated_socket.getsockopt(level, number, struct.calcsize(layout))
            assert max(struct.unpack(layout, true_value)) == max(fields) / SPEED

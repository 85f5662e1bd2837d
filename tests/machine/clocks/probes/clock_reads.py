"""Probes of the calls that read a clock. The vDSO must agree with them."""

import ctypes
import errno
import struct
import time
from functools import partial

from tests.machine.clocks.probes.kernel import (
    BAD_ADDRESS,
    NS_PER_S,
    add_probe,
    packed,
    probe,
    seconds_in,
    time_values,
)

LIBC = ctypes.CDLL(None)
LIBC.time.restype = ctypes.c_long

CLOCK_IDS = {
    "realtime": 0,
    "monotonic": 1,
    "monotonic_raw": 4,
    "realtime_coarse": 5,
    "monotonic_coarse": 6,
    "boottime": 7,
    "realtime_alarm": 8,
    "boottime_alarm": 9,
    "tai": 11,
}
ALARM_CLOCKS = (8, 9)

MAX_RUN_TRUE_S = 100
"""The test has backdated the start of dilated time by much more than this, so a true clock is far behind."""

TICKS_PER_S = 100


def assert_is_dilated(kernel, clock, time_s):
    """A coarse clock can lag behind its start value, so the lower bound is not zero."""
    elapsed_s = time_s - kernel.started_ns[clock] / NS_PER_S
    assert -2 < elapsed_s < MAX_RUN_TRUE_S * kernel.speed


def read_clock(clock, kernel):
    now = time_values(0)
    result = kernel.call("clock_gettime", clock, now)
    if clock in ALARM_CLOCKS and clock not in kernel.started_ns:  # The machine has no hardware clock.
        assert result == -errno.EINVAL
        assert LIBC.clock_gettime(clock, now) == -1
        return
    before_s = time.clock_gettime(clock)
    assert kernel.call("clock_gettime", clock, now) == 0
    assert before_s - 1e-6 <= seconds_in(now)[0] <= time.clock_gettime(clock) + 1e-6
    assert_is_dilated(kernel, clock, before_s)
    assert kernel.call("clock_gettime", clock, BAD_ADDRESS) == -errno.EFAULT


for clock_name, clock_id in CLOCK_IDS.items():
    add_probe("clock_gettime", clock_name, partial(read_clock, clock_id))


@probe("clock_gettime")
def cpu_time(kernel):
    now = time_values(0)
    assert kernel.call("clock_gettime", time.CLOCK_PROCESS_CPUTIME_ID, now) == 0
    assert seconds_in(now)[0] <= time.process_time() < MAX_RUN_TRUE_S


@probe("gettimeofday")
def microseconds(kernel):
    now = time_values(0)
    for read in (partial(kernel.call, "gettimeofday"), LIBC.gettimeofday):
        before_us = time.time_ns() // 1000
        assert read(now, 0) == 0
        seconds, fraction_us = struct.unpack("qq", now)
        assert before_us <= seconds * 10**6 + fraction_us <= time.time_ns() // 1000
        assert_is_dilated(kernel, time.CLOCK_REALTIME, seconds)
    assert kernel.call("gettimeofday", 0, 0) == 0
    assert kernel.call("gettimeofday", BAD_ADDRESS, 0) == -errno.EFAULT


@probe("time")
def seconds(kernel):
    stored = packed("q", 0)
    for read in (partial(kernel.call, "time"), LIBC.time):
        assert (read(stored),) == struct.unpack("q", stored)
        assert_is_dilated(kernel, time.CLOCK_REALTIME, read(0))
    assert kernel.call("time", BAD_ADDRESS) == -errno.EFAULT


@probe("times")
def ticks(kernel):
    cpu_ticks = packed("4q", 0, 0, 0, 0)
    sleep_s = 5 * kernel.timeout_s

    def measure_s():
        started_ticks = kernel.call("times", 0)
        kernel.call("nanosleep", time_values(sleep_s), 0)
        return (kernel.call("times", cpu_ticks) - started_ticks) / TICKS_PER_S

    kernel.assert_lasts(sleep_s, measure_s, early_true_s=2 / TICKS_PER_S)
    assert sum(struct.unpack("4q", cpu_ticks)) / TICKS_PER_S <= time.process_time() + 0.1


@probe("sysinfo")
def uptime(kernel):
    information = packed("112x")
    assert kernel.call("sysinfo", information) == 0
    uptime_s, total_memory = struct.unpack_from("q24xq", information)
    assert_is_dilated(kernel, time.CLOCK_BOOTTIME, uptime_s)
    assert total_memory > 0

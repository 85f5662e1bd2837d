"""Probes of interval timers, POSIX timers and timerfds."""

import ctypes
import errno
import os
import signal
import time
from functools import partial

from tests.machine.clocks.probes.interruptions import LONG_S
from tests.machine.clocks.probes.kernel import (
    BAD_ADDRESS,
    NS_PER_S,
    add_probe,
    packed,
    probe,
    read_only,
    seconds_in,
    time_values,
)
from tests.machine.clocks.probes.waits import CLOCKS, LIBC, TIMER_ABSTIME, US_PER_S

SIGEV_SIGNAL = 0
CPU_TIMEOUT_S = 0.05


class Timer:
    """One interface to the three kinds of timers."""

    def __init__(self, kernel, set_call, clock):
        self.kernel = kernel
        self.set_call = set_call
        self.per_s = US_PER_S if set_call == "setitimer" else NS_PER_S
        signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGALRM, signal.SIGPROF])
        if set_call == "setitimer":
            self.id = signal.ITIMER_PROF if clock == time.CLOCK_PROCESS_CPUTIME_ID else signal.ITIMER_REAL
        elif set_call == "timerfd_settime":
            self.id = kernel.call("timerfd_create", clock, 0)
        else:
            timer_id = packed("i", 0)
            event = packed("qii48x", 0, signal.SIGALRM, SIGEV_SIGNAL)
            assert kernel.call("timer_create", clock, event, timer_id) == 0
            self.id = int.from_bytes(timer_id, "little")

    def try_to_set(self, setting, flags=0, previous=0):
        flag_arguments = () if self.set_call == "setitimer" else (flags,)
        return self.kernel.call(self.set_call, self.id, *flag_arguments, setting, previous)

    def set(self, interval_s, expiry_s, flags=0):
        """Return the previous interval and time left."""
        previous = time_values(0, 0)
        setting = read_only(time_values(interval_s, expiry_s, per_s=self.per_s))
        assert self.try_to_set(setting, flags, previous) == 0
        return seconds_in(previous, self.per_s)

    def get(self):
        """Return the interval and the time left."""
        setting = time_values(0, 0)
        assert self.kernel.call(self.set_call.replace("set", "get"), self.id, setting) == 0
        return seconds_in(setting, self.per_s)

    def wait(self):
        if self.set_call == "timerfd_settime":
            os.read(self.id, 8)
        else:
            signal.sigwait([signal.SIGALRM])


def expires_on_time(set_call, clock, flags, kernel):
    timer = Timer(kernel, set_call, clock)

    def measure_s():
        started_s = time.monotonic()
        timer.set(0, kernel.timeout_s + (time.clock_gettime(clock) if flags else 0), flags)
        timer.wait()
        return time.monotonic() - started_s

    kernel.assert_lasts(kernel.timeout_s, measure_s)


def repeats_on_time(set_call, kernel):
    timer = Timer(kernel, set_call, time.CLOCK_MONOTONIC)

    def measure_s():
        started_s = time.monotonic()
        timer.set(kernel.timeout_s, kernel.timeout_s)
        timer.wait()
        timer.wait()
        elapsed_s = time.monotonic() - started_s
        timer.set(0, 0)
        signal.sigtimedwait([signal.SIGALRM], 0)  # A third expiry may be pending.
        return elapsed_s

    kernel.assert_lasts(2 * kernel.timeout_s, measure_s)


def reports_its_setting(set_call, kernel):
    timer = Timer(kernel, set_call, time.CLOCK_MONOTONIC)
    assert timer.set(7, LONG_S) == [0, 0]
    flags = 0 if set_call == "setitimer" else TIMER_ABSTIME
    for invalid in (packed("4q", 0, -1, 1, 0), packed("4q", 0, 0, 1, NS_PER_S)):
        assert timer.try_to_set(invalid, flags) == -errno.EINVAL
    assert timer.try_to_set(BAD_ADDRESS, flags) == -errno.EFAULT

    expiry_s = LONG_S + (time.monotonic() - 1 if flags else 0)
    for interval_s, left_s in (timer.get(), timer.set(7, expiry_s, flags), timer.set(0, 0, flags)):
        assert interval_s == 7
        kernel.assert_time_left(left_s, LONG_S)
    assert timer.get() == [0, 0]


def counts_cpu_time(set_call, kernel):
    timer = Timer(kernel, set_call, time.CLOCK_PROCESS_CPUTIME_ID)
    started_s = time.process_time()
    timer.set(LONG_S, CPU_TIMEOUT_S)
    assert timer.get()[1] < 2 * CPU_TIMEOUT_S
    while not signal.sigtimedwait([signal.SIGALRM, signal.SIGPROF], 0):
        pass
    assert time.process_time() - started_s > CPU_TIMEOUT_S / 2  # ITIMER_PROF counts whole ticks.
    assert timer.set(0, 0)[0] == LONG_S


for set_call in ("setitimer", "timer_settime", "timerfd_settime"):
    add_probe(set_call, "duration", partial(expires_on_time, set_call, time.CLOCK_MONOTONIC, 0))
    add_probe(set_call, "interval", partial(repeats_on_time, set_call))
    add_probe(set_call.replace("set", "get"), "setting", partial(reports_its_setting, set_call))

for clock_name, clock in CLOCKS.items():
    for set_call in ("timer_settime", "timerfd_settime"):
        if (set_call, clock_name) != ("timerfd_settime", "tai"):  # The kernel does not support this.
            add_probe(
                set_call, f"until-{clock_name}", partial(expires_on_time, set_call, clock, TIMER_ABSTIME)
            )

add_probe("setitimer", "cpu_time", partial(counts_cpu_time, "setitimer"))
add_probe("timer_create", "cpu_time", partial(counts_cpu_time, "timer_settime"))


@probe("timer_delete")
def cpu_timers_can_be_created_without_end(kernel):
    """The shim records up to 16,383 of them at a time."""
    handle = packed("P", 0)
    for _ in range(20_000):
        assert LIBC.timer_create(time.CLOCK_THREAD_CPUTIME_ID, None, handle) == 0
        assert LIBC.timer_delete(ctypes.c_void_p.from_buffer(handle)) == 0
    timer = Timer(kernel, "timer_settime", time.CLOCK_THREAD_CPUTIME_ID)
    assert kernel.call("timer_delete", timer.id) == 0


@probe("timer_create")
def forked_child_reuses_the_id_of_a_cpu_timer(kernel):
    Timer(kernel, "timer_settime", time.CLOCK_PROCESS_CPUTIME_ID)
    if child := os.fork():
        assert os.waitpid(child, 0) == (child, 0)
        return
    expires_on_time("timer_settime", time.CLOCK_MONOTONIC, 0, kernel)
    os._exit(0)


@probe("alarm")
def seconds(kernel):
    signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGALRM])
    assert kernel.call("alarm", LONG_S) == 0
    kernel.assert_time_left(kernel.call("alarm", 0), LONG_S)
    assert kernel.call("alarm", 0) == 0

    def measure_s():
        started_s = time.monotonic()
        kernel.call("alarm", 1)
        signal.sigwait([signal.SIGALRM])
        return time.monotonic() - started_s

    if kernel.is_site_patchable:  # Once is enough, because this takes a whole second without the shim.
        kernel.assert_lasts(1, measure_s)

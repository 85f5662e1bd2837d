"""Time dilation: makes the clocks and timeouts of an unmodified program run faster than wall-clock time.

The work is done by `timeshim`, a small static executable that needs only Linux on x86-64, so it also runs in
containers. It patches the vDSO and intercepts system calls with seccomp and ptrace; `shim/main.c` has an
overview. This module builds its command line, and skews the clock of a process that already runs under it.
"""

import os
import struct
import subprocess
import sys
import time
from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from functools import cache
from pathlib import Path
from typing import Self

from msgspec import Struct

from cutheal.execution.clock import SPEED_MAX, Pace
from cutheal.harness.machine.clocks.skew import CannotSetClock, ClockShift, memory_access_error
from cutheal.harness.machine.clocks.yama import ptrace_advice, traceable_by_descendants
from cutheal.harness.machine.containers.engine import run_captured
from cutheal.harness.machine.launcher.child_setup import run_entry
from cutheal.harness.machine.platforms import why_linux_on_x86_is_needed
from cutheal.harness.machine.processes.process_tree import tracers_of

SHIM = Path(__file__).with_name("timeshim")

SHIM_IN_CONTAINER = "/.timeshim"
"""The path at which the shim is mounted in a container."""

SHIM_NOT_PERMITTED = "timeshim: this machine does not permit"
"""How the shim's error begins when ptrace or seccomp is forbidden, for example by a container engine."""

_SHIM_TIMEOUT_S = 60.0

# These constants mirror `struct shim_state` in shim/payload.h.
_CLOCKS = (
    time.CLOCK_REALTIME,
    time.CLOCK_MONOTONIC,
    getattr(time, "CLOCK_BOOTTIME", time.CLOCK_MONOTONIC),
    time.CLOCK_MONOTONIC_RAW,
)
_RATE_ONE = 2**32
_STATE_ADDRESS = 0x555000000000
_GENERATION = struct.Struct("<q")
_CLOCK_MAP = struct.Struct("<3q")
_BANK_BYTES = _CLOCK_MAP.size * len(_CLOCKS)


class ClusterTime(Struct, frozen=True, kw_only=True):
    """The time that all nodes of one cluster share.

    Args:
        speed: How many times faster than wall-clock time it runs.
        since_ns: The machine's realtime, monotonic, boot-time and raw clocks when it started.
        has_power_cuts: Whether `fsync` must really sync. If not, the shim skips syncs, because a disk does
            not speed up with the clock, and killing a process loses no written data.
    """

    speed: float
    since_ns: tuple[int, ...]
    has_power_cuts: bool = True

    @classmethod
    def start(cls, speed: float, *, has_power_cuts: bool = True) -> Self:
        """Return a time that runs at the given speed from now on."""
        since_ns = tuple(map(time.clock_gettime_ns, _CLOCKS))
        return cls(speed=speed, since_ns=since_ns, has_power_cuts=has_power_cuts)

    def wrap(self, entry: str | None, argv: Sequence[str]) -> tuple[str | None, tuple[str, ...]]:
        """Return the entry point and arguments that launch a program in this time.

        Args:
            entry: A Python function as `module:name`, or None if `argv` is a command.
            argv: The command, or the arguments of the function.

        Example:
            _, command = ClusterTime.start(10).wrap(None, ["sleep", "10"])  # takes one second
        """
        if self.speed == 1:
            return entry, tuple(argv)
        if entry is None:
            return None, (str(SHIM), self.shim_config, *argv)
        return f"{__name__}:run_dilated", (self.shim_config, entry, *argv)

    @property
    def shim_config(self) -> str:
        """The first argument of the shim: origin, start value and rate of each clock, then the sync flag."""
        origin_ns = self.since_ns[1]
        rate = round(self.speed * _RATE_ONE)
        clock_maps = [f"{origin_ns},{start_ns},{rate}" for start_ns in self.since_ns]
        skip_syncs = "0" if self.has_power_cuts else "1"
        return ",".join([*clock_maps, skip_syncs])

    @property
    def pace(self) -> Pace:
        """The conversion between the machine's monotonic clock and that of the nodes."""
        return Pace(self.speed, self.since_ns[1]) if self.speed != 1 else Pace()

    def realtime_ns(self) -> int:
        """Return the time of day that the nodes see, in nanoseconds since the epoch."""
        if self.speed == 1:
            return time.time_ns()
        elapsed_ns = time.monotonic_ns() - self.since_ns[1]
        return self.since_ns[0] + round(elapsed_ns * self.speed)

    def skew(self, current_pids: Callable[[], Iterable[int]], shift: ClockShift) -> None:
        """Skew the wall clock of processes and their future children, including waits for absolute deadlines.

        Args:
            current_pids: Returns the pids. It is called repeatedly, because the processes may fork meanwhile.
            shift: The offset and drift to apply.

        Raises:
            CannotSetClock: The processes cannot be traced, or their memory cannot be written.
        """
        config = ClusterTime.start(1).shim_config if self.speed == 1 else self.shim_config
        while unattached := [pid for pid in current_pids() if _needs_shim(pid)]:
            attach(unattached, config)
        rate = round(self.speed * (1 + shift.drift) * _RATE_ONE)
        clock_map = _CLOCK_MAP.pack(time.monotonic_ns(), self.realtime_ns() + shift.ahead_ns, rate)
        pids = set(current_pids())
        # A tracer copies its own state into each program that is executed, so it must be updated too.
        tracers = tracers_of(pids)
        for pid in pids | tracers:
            _publish_realtime_map(pid, clock_map)


REAL_TIME = ClusterTime(speed=1.0, since_ns=())


def attach(pids: Iterable[int], config: str, timeout_s: float | None = _SHIM_TIMEOUT_S) -> None:
    """Put running processes under the shim. Raises CannotSetClock."""
    error = _run_shim([config, "", *map(str, pids)], timeout_s)
    if error is not None:
        is_denied = error.startswith(SHIM_NOT_PERMITTED)
        raise CannotSetClock(f"{error}; {ptrace_advice()}" if is_denied else error)


def run_dilated(argv: Sequence[str]) -> int:
    """Attach the shim to this process and run a Python entry point. `ClusterTime.wrap` launches this."""
    config, entry, *arguments = argv
    with traceable_by_descendants():
        # Attaching moves this process's own clock ahead to the cluster's time, which would expire a timeout.
        attach([os.getpid()], config, timeout_s=None)
    return run_entry(sys.argv[0], entry, arguments)


@cache
def dilation_problem() -> str | None:
    """Return why time dilation does not work on this machine, or None if it works."""
    if problem := why_linux_on_x86_is_needed("time dilation"):
        return problem
    # Without arguments the shim exits at once, which makes it a test program that is always available.
    error = _run_shim([ClusterTime.start(SPEED_MAX).shim_config, str(SHIM)])
    return None if error is None else f"{error}; {ptrace_advice()}"


def _run_shim(arguments: Sequence[str], timeout_s: float | None = _SHIM_TIMEOUT_S) -> str | None:
    """Run the shim, and return its error message, or None if it succeeded."""
    try:
        result = run_captured([str(SHIM), *arguments], timeout_s)
    except (OSError, subprocess.TimeoutExpired) as error:
        return str(error)
    if result.returncode == 0:
        return None
    return result.stderr.strip() or f"timeshim exited with status {result.returncode}"


def _needs_shim(pid: int) -> bool:
    """Return whether a process is running without the shim's state in its memory."""
    try:
        with Path(f"/proc/{pid}/mem").open("rb") as memory:
            return len(os.pread(memory.fileno(), _GENERATION.size, _STATE_ADDRESS)) != _GENERATION.size
    except FileNotFoundError, ProcessLookupError:  # The process has exited.
        return False
    except PermissionError as error:
        raise memory_access_error(pid, error) from error
    except OSError:  # Nothing is mapped at the address.
        return True


def _publish_realtime_map(pid: int, realtime_map: bytes) -> None:
    """Replace the map of the realtime clock in a running process.

    The state is double-buffered. The inactive bank is written first, and incrementing the generation then
    activates it, so that the process does not read a half-written map.
    """
    with suppress(FileNotFoundError, ProcessLookupError), Path(f"/proc/{pid}/mem").open("r+b") as memory:
        fd = memory.fileno()
        (generation,) = _GENERATION.unpack(os.pread(fd, _GENERATION.size, _STATE_ADDRESS))
        active_bank = os.pread(fd, _BANK_BYTES, _bank_address(generation))
        other_maps = active_bank[_CLOCK_MAP.size :]
        os.pwrite(fd, realtime_map + other_maps, _bank_address(generation + 1))
        os.pwrite(fd, _GENERATION.pack(generation + 1), _STATE_ADDRESS)


def _bank_address(generation: int) -> int:
    return _STATE_ADDRESS + _GENERATION.size + (generation % 2) * _BANK_BYTES

"""A time of its own for a program, which is not changed for that: ten of its seconds pass in one.

`own_time` does it, a program of twelve kilobytes that needs nothing but Linux on x86-64, so that it runs in
containers too. Its source, `own_time.c`, says how, and how it is compiled.
"""

import os
import platform
import re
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

from cutheal.clock import Pace
from cutheal.harness.processes.child import run_entry
from cutheal.harness.processes.engine import captured
from cutheal.harness.processes.wall_clock import CannotSetClock, Shift

PROGRAM = Path(__file__).with_name("own_time")
IN_CONTAINER = "/.own_time"
"""Where a container finds it."""

NO_OWN_TIME = "this machine lets no program"
"""So it says that it may not do what it does, such as in a container whose engine forbids it."""

SPEED_MAX = 20
"""At more, sentinels see their clock stand still while the scheduler has others run."""

_CLOCKS = (time.CLOCK_REALTIME, time.CLOCK_MONOTONIC, getattr(time, "CLOCK_BOOTTIME", time.CLOCK_MONOTONIC))
_ONE = 2**32
_WITHIN_REAL_S = 60.0

_ADVICE = (
    "run `sudo sysctl -w kernel.yama.ptrace_scope=1`, or start the container in which this runs with "
    "`--cap-add SYS_PTRACE`"
)
_AT = 0x600000000000
"""Where each process has its time: which set of lines counts, and both; only the other one is written."""
_SET = struct.Struct("<q")
_LINE = struct.Struct("<3q")
_LINES_BYTES = _LINE.size * len(_CLOCKS)
_TRACER = re.compile(r"^TracerPid:\s*([1-9]\d*)$", re.MULTILINE)


class OwnTime(Struct, frozen=True, kw_only=True):
    """The time that all hosts of one cluster share.

    Args:
        speed: how many times faster it goes.
        since_ns: when it began to, by the machine's clocks: time of day, monotonic, since the boot.
        has_power_cuts: whether a sync of a file has to do anything. Else it does nothing: a disk's time is no
            faster, and who is killed loses no write.
    """

    speed: float
    since_ns: tuple[int, ...]
    has_power_cuts: bool = True

    @classmethod
    def begin(cls, speed: float, *, has_power_cuts: bool = True) -> Self:
        """Return a time that goes so fast from now on."""
        since_ns = tuple(map(time.clock_gettime_ns, _CLOCKS))
        return cls(speed=speed, since_ns=since_ns, has_power_cuts=has_power_cuts)

    def have(self, entry: str | None, argv: Sequence[str]) -> tuple[str | None, tuple[str, ...]]:
        """Return what to launch so that it has this time: a command, or with `entry` a function of Python.

        `have(None, ["sleep", "10"])` takes a second where the speed is 10.
        """
        if self.speed == 1:
            return entry, tuple(argv)
        if entry is None:
            return None, (str(PROGRAM), self.lines, *argv)
        return f"{__name__}:live", (self.lines, entry, *argv)

    @property
    def lines(self) -> str:
        """How each clock goes: since when, what it said then, how fast; at last whether syncs do nothing."""
        monotonic_ns, rate = self.since_ns[1], round(self.speed * _ONE)
        clocks = (f"{monotonic_ns},{clock_ns},{rate}" for clock_ns in self.since_ns)
        return ",".join([*clocks, f"{int(not self.has_power_cuts)}"])

    @property
    def pace(self) -> Pace:
        """How its steady clock goes."""
        return Pace(self.speed, self.since_ns[1]) if self.speed != 1 else Pace()

    def day_ns(self) -> int:
        """Return its time of day, in nanoseconds since 1970."""
        if self.speed == 1:
            return time.time_ns()
        return self.since_ns[0] + round((time.monotonic_ns() - self.since_ns[1]) * self.speed)

    def set_day(self, living: Callable[[], Iterable[int]], shift: Shift) -> None:
        """Have processes, and what they start, see another time of day; what waits for a moment heeds it.

        Args:
            living: returns their pids, again and again: some may have just been started.
            shift: how it differs.

        Raises:
            CannotSetClock: nobody may change their time.
        """
        lines = OwnTime.begin(1).lines if self.speed == 1 else self.lines
        while new := [pid for pid in living() if not _has_time(pid)]:
            attach(new, lines)
        rate = round(self.speed * (1 + shift.drift) * _ONE)
        line = _LINE.pack(time.monotonic_ns(), self.day_ns() + shift.ahead_ns, rate)
        pids = {*living()}
        for one in pids | {tracer for pid in pids for tracer in _tracer_of(pid)}:
            _write(one, line)


REAL_TIME = OwnTime(speed=1.0, since_ns=())


def attach(pids: Iterable[int], lines: str) -> None:
    """Have processes live in another time that run already. Raises CannotSetClock."""
    why_not = _run([str(PROGRAM), lines, "", *map(str, pids)])
    if why_not:
        raise CannotSetClock(why_not)


def live(argv: Sequence[str]) -> int:
    """Run a function in a time of its own, as `OwnTime.have` has it launched."""
    lines, entry, *more = argv
    attach([os.getpid()], lines)
    return run_entry(sys.argv[0], entry, more)


@cache
def why_no_speed() -> str:
    """Return why no program can have a time of its own on this machine, or ""."""
    if not sys.platform.startswith("linux") or platform.machine() != "x86_64":
        return f"expected Linux on x86-64, got {platform.system()} on {platform.machine()}"
    _, idle = OwnTime.begin(SPEED_MAX).have(None, [str(PROGRAM)])  # without arguments it does nothing
    problem = _run(idle)
    return problem and f"{problem}; {_ADVICE}"


def _run(command: Sequence[str]) -> str:
    """Return why it failed, or ""."""
    try:
        ended = captured(command, _WITHIN_REAL_S)
    except (OSError, subprocess.TimeoutExpired) as error:
        return str(error)
    return (ended.stderr.strip() or f"status {ended.returncode}") if ended.returncode else ""


def _has_time(pid: int) -> bool:
    """Whether a process has a time of its own; one that has ended needs none."""
    try:
        with Path(f"/proc/{pid}/mem").open("rb") as memory:
            return len(os.pread(memory.fileno(), _SET.size, _AT)) == _SET.size
    except (FileNotFoundError, ProcessLookupError):
        return True
    except PermissionError as error:
        raise CannotSetClock(f"process {pid} lets nobody change its memory: {error.strerror}") from error
    except OSError:  # nothing is there
        return False


def _write(pid: int, day: bytes) -> None:
    """Have another line for the time of day count in a process, all at once."""
    with suppress(FileNotFoundError, ProcessLookupError), Path(f"/proc/{pid}/mem").open("r+b") as memory:
        there = os.pread(memory.fileno(), _SET.size + 2 * _LINES_BYTES, _AT)
        (now,) = _SET.unpack_from(there)
        others = there[_SET.size :][(now & 1) * _LINES_BYTES :][_LINE.size : _LINES_BYTES]
        os.pwrite(memory.fileno(), day + others, _AT + _SET.size + ((now + 1) & 1) * _LINES_BYTES)
        os.pwrite(memory.fileno(), _SET.pack(now + 1), _AT)


def _tracer_of(pid: int) -> list[int]:
    """Return who gives a process its time, and all programs that it will start."""
    with suppress(OSError):
        return [int(tracer) for tracer in _TRACER.findall(Path(f"/proc/{pid}/status").read_text())]
    return []

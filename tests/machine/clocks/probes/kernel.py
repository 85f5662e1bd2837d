"""What all probes share: their registry, and raw system calls that are checked for side effects."""

import ctypes
import mmap
import struct
import time
from collections.abc import Callable, Mapping
from typing import NamedTuple

SITES = ("call_at_unpatchable_site", "call_at_patchable_site")
"""The tracer handles every call at the first site, and only the first call at the second."""

TRUE_TIMEOUT_S = 0.03
RETRY_TRUE_S = 20
BAD_ADDRESS = 16
NS_PER_S = 10**9

RED_ZONE_BYTES = 128
MAX_STACK_BYTES = 512
"""A goroutine that makes a system call may have no more stack left than this."""

_STACK_FILL = b"\xa5"
_LIBC = ctypes.CDLL(None)


class Probe(NamedTuple):
    syscall: str
    run: Callable[[Kernel], None]


PROBES: dict[str, Probe] = {}


def add_probe(syscall: str, variant: str, run: Callable[[Kernel], None]) -> None:
    name = f"{syscall}-{variant}"
    assert name not in PROBES
    PROBES[name] = Probe(syscall, run)


def probe(*syscalls: str) -> Callable:
    """Register the decorated function as a probe of these system calls."""

    def register(run):
        for syscall in syscalls:
            add_probe(syscall, run.__name__, run)
        return run

    return register


class Record(ctypes.Structure):
    _fields_ = (
        ("number", ctypes.c_long),
        ("args", ctypes.c_long * 6),
        ("result", ctypes.c_long),
        ("args_after", ctypes.c_long * 6),
        ("flags_before", ctypes.c_long),
        ("flags_after", ctypes.c_long),
        ("stack_after", ctypes.c_ubyte * 2048),
    )


class Kernel:
    """Makes system calls from one site.

    Args:
        site: One of `SITES`.
        library: The path of the compiled `checked_syscall.S`.
        numbers: The calls that a probe may make. Those that set a clock are never among them.
        speed: The speed at which this process runs.
        started_ns: For each clock ID, a time that it showed before this process started.
    """

    def __init__(
        self, site: str, library: str, numbers: Mapping[str, int], speed: float, started_ns: Mapping[str, int]
    ) -> None:
        self._call_at_site = getattr(ctypes.CDLL(library), site)
        self._numbers = numbers
        self.is_site_patchable = site == SITES[1]
        self.speed = speed
        self.started_ns = {int(clock): ns for clock, ns in started_ns.items()}
        self.timeout_s = TRUE_TIMEOUT_S * speed
        self.calls_made: set[str] = set()
        self.checks_stack = True
        """A signal handler runs on the same stack, so a probe that has one turns this off."""

    def call(self, name: str, *args: int | ctypes.Array) -> int:
        """Return the result of a call, or its negated errno value."""
        record = Record(self._numbers[name], tuple(map(address_of, args)))
        self._call_at_site(ctypes.byref(record))
        self.calls_made.add(name)

        assert list(record.args_after) == list(record.args)
        assert record.flags_after == record.flags_before
        stack = bytes(record.stack_after)
        assert stack.endswith(_STACK_FILL * RED_ZONE_BYTES)
        used_bytes = len(stack.lstrip(_STACK_FILL))
        assert used_bytes <= MAX_STACK_BYTES or not self.checks_stack, f"{used_bytes} bytes of stack"
        return record.result

    def assert_lasts(
        self, expected_s: float, measure_s: Callable[[], float], early_true_s: float = 0
    ) -> None:
        """Assert that a duration is never too short, and that it is about right at least once.

        A busy machine can make any single measurement too long, so this repeats it.
        """
        give_up_at = time.monotonic() + RETRY_TRUE_S * self.speed
        while True:
            measured_s = measure_s()
            assert measured_s >= expected_s - early_true_s * self.speed, f"{measured_s} s"
            if measured_s < expected_s * 1.5:
                return
            assert time.monotonic() < give_up_at, f"{measured_s} s instead of {expected_s} s"

    def assert_time_left(self, left_s: float, timeout_s: float) -> None:
        """Assert that little of a very long timeout has passed."""
        assert timeout_s - RETRY_TRUE_S * self.speed <= left_s <= timeout_s, f"{left_s} s of {timeout_s} s"


def address_of(value: int | ctypes.Array) -> int:
    return value if isinstance(value, int) else ctypes.addressof(value)


def packed(layout: str, *values: int | bytes) -> ctypes.Array:
    """Return a C structure."""
    content = struct.pack(layout, *values)
    return ctypes.create_string_buffer(content, len(content))


def time_values(*seconds: float, per_s: int = NS_PER_S) -> ctypes.Array:
    """Return consecutive timespecs, or timevals if `per_s` is a million."""
    fields = [field for value in seconds for field in divmod(round(value * per_s), per_s)]
    return packed(f"{len(fields)}q", *fields)


def seconds_in(structure: ctypes.Array, per_s: int = NS_PER_S) -> list[float]:
    """The inverse of `time_values`."""
    return [seconds + fraction / per_s for seconds, fraction in struct.iter_unpack("qq", structure)]


def read_only(structure: ctypes.Array) -> ctypes.Array:
    """Return a copy in a read-only page, like a C constant."""
    copy = type(structure).from_buffer(mmap.mmap(-1, mmap.PAGESIZE))
    copy.raw = structure.raw
    assert _LIBC.mprotect(copy, mmap.PAGESIZE, mmap.PROT_READ) == 0
    return copy

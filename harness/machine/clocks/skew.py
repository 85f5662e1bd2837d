"""Clock skew by vDSO patching: shifts the wall clock of one process while it is stopped.

Programs read the clock through the vDSO, either by way of libc or directly, as Go does. This module redirects
those functions to replacements that make the system call and add an offset. The patch is private to the
process and disappears when it calls exec. A concurrent caller gets either the old time or the new time.

This is used for nodes in the host's network namespace. `dilation.py` can do more, but it traces a process for
the rest of its life, and where only descendants may be traced, as on Ubuntu, it cannot attach to these nodes.
"""

import os
import struct
from collections.abc import Iterator, Sequence
from pathlib import Path

from msgspec import Struct

from cutheal.harness.machine.clocks.yama import ptrace_advice
from cutheal.harness.machine.platforms import why_linux_on_x86_is_needed
from cutheal.outcomes.errors import CuthealError

WHY_NO_SKEW = why_linux_on_x86_is_needed("clock skew")
CAN_SET_CLOCKS = WHY_NO_SKEW is None

MACHINE_CODE = bytes.fromhex(
    # clock_gettime(edi: clock, rsi: result): make the system call, and return unless it is the wall clock.
    "b8e4000000 0f05 85c0 7547 85ff 7405 83ff05 753e"
    # Convert the result to nanoseconds, in both rax and rcx.
    "48690600ca9a3b 48034608 4889c1"
    # Add the drift since the skew began, and the offset.
    "482b05bfffffff 48f72dc0ffffff 480facd020 4801c8 480305b9ffffff"
    # Convert back to seconds and nanoseconds.
    "4899 b900ca9a3b 48f7f9 488906 48895608 31c0 c3"
    # gettimeofday(rdi: result, rsi: time zone): call the function above and convert to microseconds.
    "4989f8 4989f1 4883ec18 31ff 4889e6 e899ffffff 4d85c0 741a 488b0424 498900"
    "488b442408 4899 b9e8030000 48f7f9 49894008 4d85c9 7407 49c70100000000 4883c418 31c0 c3"
    # time(rdi: result): call the same function and keep only the seconds.
    "4989f8 4883ec18 31ff 4889e6 e856ffffff 488b0424 4883c418 4d85c0 7403 498900 c3"
)
"""The replacement functions, assembled from `skew.s`. In memory they follow the three parameters."""

ENTRY_OFFSETS = {b"__vdso_clock_gettime": 0x18, b"__vdso_gettimeofday": 0x6B, b"__vdso_time": 0xB1}
"""The offset of each replacement function from the first parameter."""

CRITICAL_SECTION = range(0x3B, 0x58)
"""The offsets at which a thread has read some of the parameters, but not all of them."""

_PARAMETERS = struct.Struct("<3q")
_PATCH_AREA_BYTES = 256
"""The size of the area at the end of the vDSO, which is zero padding, that receives the patch."""

_JMP_REL32 = struct.Struct("<Bi")
_JMP_OPCODE = 0xE9
_WORD_BYTES = 8
"""A jump is written as one whole word, together with the original bytes that follow it."""

# The system calls that can wait until an absolute time of day, with their numbers on x86-64.
_SYS_FUTEX = 202
_SYS_RESTART_SYSCALL = 219  # This continues a futex that a signal has interrupted, with the same arguments.
_SYS_CLOCK_NANOSLEEP = 230
_FUTEX_PRIVATE_FLAG = 128
_FUTEX_WAIT_BITSET_REALTIME = 9 | 256
_CLOCK_REALTIME = 0
_TIMER_ABSTIME = 1

# The parts of the ELF64 format that are needed to list the symbols of the vDSO.
_ELF_HEADER = struct.Struct("<32xQ14xHH")  # e_phoff, e_phentsize, e_phnum
_PROGRAM_HEADER = struct.Struct("<I4xQ16xQ")  # p_type, p_offset, p_filesz
_DYNAMIC_ENTRY = struct.Struct("<2Q")  # d_tag, d_ptr
_SYMBOL = struct.Struct("<I4xQ8x")  # st_name, st_value
_PT_DYNAMIC = 2
_DT_STRTAB = 5
_DT_SYMTAB = 6


class CannotSetClock(CuthealError):
    """The clock of a process cannot be skewed. The message gives the reason."""


class ClockShift(Struct, frozen=True):
    """How the wall clock of a process differs from the true time.

    Args:
        begin_ns: When the skew began, in nanoseconds since the epoch.
        drift: How much faster the clock runs. A value of 0.01 is one percent.
        ahead_ns: How far the clock was ahead at `begin_ns`.
    """

    begin_ns: int = 0
    drift: float = 0.0
    ahead_ns: int = 0


def set_clock(pid: int, shift: ClockShift) -> bool:
    """Skew the wall clock of a process whose threads are all stopped.

    Returns False, and changes nothing, if a thread is stopped inside the code that has to change. The caller
    should then resume the process, stop it and try again.

    Raises:
        CannotSetClock: The vDSO has an unexpected layout, or the memory of the process cannot be written.
    """
    if WHY_NO_SKEW:
        raise CannotSetClock(WHY_NO_SKEW)
    try:
        start, end = _vdso_range(pid)
        memory_fd = os.open(f"/proc/{pid}/mem", os.O_RDWR | os.O_CLOEXEC)
    except OSError as error:
        raise memory_access_error(pid, error) from error
    try:
        vdso = os.pread(memory_fd, end - start, start)
        return _patch_vdso(pid, memory_fd, start, vdso, shift)
    finally:
        os.close(memory_fd)


def waits_for_time_of_day(pid: int) -> bool:
    """Return whether a thread of a stopped process waits until an absolute time of day.

    The kernel compares such a deadline with the unskewed clock, so the wait is off by the whole skew.
    """
    return any(map(_is_absolute_wait, _thread_registers(pid)))


def memory_access_error(pid: int, error: OSError) -> CannotSetClock:
    """Return the exception for a failure to open `/proc/PID/mem`, which needs permission for ptrace."""
    problem = f"cannot access the memory of process {pid}: {error.strerror}"
    return CannotSetClock(f"{problem}; {ptrace_advice()}" if isinstance(error, PermissionError) else problem)


def _patch_vdso(pid: int, memory_fd: int, vdso_address: int, vdso: bytes, shift: ClockShift) -> bool:
    """Write the replacement functions into the vDSO, and make the original functions jump to them."""
    patch_offset = len(vdso) - _PATCH_AREA_BYTES
    existing_code = vdso[patch_offset + _PARAMETERS.size :].rstrip(b"\0")
    if existing_code not in (b"", MACHINE_CODE):
        raise CannotSetClock("cannot patch the vDSO: no free space at its end")
    functions = {name: offset for name, offset in _symbols(vdso) if name in ENTRY_OFFSETS}
    if missing := ENTRY_OFFSETS.keys() - functions.keys():
        raise CannotSetClock(f"cannot patch the vDSO: it has no function {min(missing).decode()}")

    unsafe_offsets = {patch_offset + offset for offset in CRITICAL_SECTION}
    for offset in functions.values():
        unsafe_offsets.update(range(offset + 1, offset + _WORD_BYTES))
    if any(instruction - vdso_address in unsafe_offsets for *_, instruction in _thread_registers(pid)):
        return False

    parameters = _PARAMETERS.pack(shift.begin_ns, round(shift.drift * 2**32), shift.ahead_ns)
    os.pwrite(memory_fd, parameters + MACHINE_CODE, vdso_address + patch_offset)
    for name, offset in functions.items():
        jump_end = offset + _JMP_REL32.size
        jump = _JMP_REL32.pack(_JMP_OPCODE, patch_offset + ENTRY_OFFSETS[name] - jump_end)
        os.pwrite(memory_fd, jump + vdso[jump_end : offset + _WORD_BYTES], vdso_address + offset)
    return True


def _symbols(vdso: bytes) -> Iterator[tuple[bytes, int]]:
    """Yield the name and offset of each dynamic symbol. These few fields do not justify an ELF library."""
    headers_offset, header_size, header_count = _ELF_HEADER.unpack_from(vdso)
    tables: dict[int, int] = {}
    for index in range(header_count):
        kind, offset, size = _PROGRAM_HEADER.unpack_from(vdso, headers_offset + index * header_size)
        if kind == _PT_DYNAMIC:
            tables.update(_DYNAMIC_ENTRY.iter_unpack(vdso[offset : offset + size]))
    symbols_offset = tables[_DT_SYMTAB]
    strings_offset = tables[_DT_STRTAB]
    # The string table directly follows the symbol table, which gives the number of symbols.
    for index in range((strings_offset - symbols_offset) // _SYMBOL.size):
        name_offset, value = _SYMBOL.unpack_from(vdso, symbols_offset + index * _SYMBOL.size)
        name_start = strings_offset + name_offset
        yield vdso[name_start : vdso.index(b"\0", name_start)], value


def _vdso_range(pid: int) -> tuple[int, int]:
    """Return the start and end address of the vDSO in a process."""
    for line in Path(f"/proc/{pid}/maps").read_text().splitlines():
        if line.endswith("[vdso]"):
            start, end = line.split()[0].split("-")
            return int(start, 16), int(end, 16)
    raise CannotSetClock(f"process {pid} has no vDSO")


def _thread_registers(pid: int) -> Iterator[list[int]]:
    """Yield the numbers in `/proc/PID/task/TID/syscall` for each stopped thread.

    They are the number of the system call, its six arguments, the stack pointer and the instruction pointer.
    Outside a system call, the number is -1 and there are no arguments.
    """
    for thread in Path(f"/proc/{pid}/task").iterdir():
        fields = (thread / "syscall").read_text().split()
        if len(fields) > 1:  # For a thread that is not stopped, the file contains only "running".
            yield [int(field, 0) for field in fields]


def _is_absolute_wait(registers: Sequence[int]) -> bool:
    call, *arguments = registers
    if call in (_SYS_FUTEX, _SYS_RESTART_SYSCALL):
        _, operation, _, deadline_address, *_ = arguments
        return operation & ~_FUTEX_PRIVATE_FLAG == _FUTEX_WAIT_BITSET_REALTIME and deadline_address != 0
    return call == _SYS_CLOCK_NANOSLEEP and arguments[:2] == [_CLOCK_REALTIME, _TIMER_ABSTIME]

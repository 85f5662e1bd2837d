"""The shim patches a call site only where it knows the instructions. objdump is the reference."""

import ctypes
import re
import shutil
import subprocess
import sys
from pathlib import Path
from typing import NamedTuple

import pytest

from tests.machine.clocks.shim_support import SHIM_SOURCE, dilated, needs_dilation, run_gcc

pytestmark = needs_dilation

# These mirror decoder.h and call_site.h.
UNKNOWN_LENGTH = -1
BYTES_BEFORE_SYSCALL = 192
CODE_BYTES = 352

SYSCALL = b"\x0f\x05"
FWAIT = b"\x9b"


class Decoded(ctypes.Structure):
    _fields_ = (("length", ctypes.c_int), ("is_movable", ctypes.c_bool))


class PatchPlan(ctypes.Structure):
    _fields_ = (
        ("entry", ctypes.c_int),
        ("entry_length", ctypes.c_int),
        ("needs_padding", ctypes.c_bool),
        ("padding", ctypes.c_int),
    )


class Instruction(NamedTuple):
    code: bytes
    text: str


@pytest.fixture(scope="module")
def shim(tmp_path_factory):
    path = tmp_path_factory.mktemp("call_sites") / "call_site.so"
    run_gcc("-shared", "-fPIC", "-o", path, SHIM_SOURCE / "decoder.c", SHIM_SOURCE / "call_site.c")
    library = ctypes.CDLL(str(path))
    library.decode_instruction.restype = Decoded
    library.plan_patch.restype = ctypes.c_bool
    return library


@pytest.fixture(scope="module")
def libc_instructions():
    if not shutil.which("objdump"):
        pytest.skip("needs objdump")
    libc = re.search(r"/\S*/libc[.-]\S*", Path("/proc/self/maps").read_text())[0]
    command = ["objdump", "--disassemble", "--disassemble-zeroes", "--section=.text", "--insn-width=15", libc]
    rows = re.findall(r"^ *\w+:\t(.*)\t(.*)$", subprocess.check_output(command, text=True), re.MULTILINE)
    return [Instruction(bytes.fromhex(code), text) for code, text in rows]


def plan_patch(shim, before, after=b""):
    """Return the plan for a `syscall` between two pieces of code, or None if it is left to the tracer."""
    code = before[-BYTES_BEFORE_SYSCALL:].rjust(BYTES_BEFORE_SYSCALL, b"\x90") + SYSCALL + after
    plan = PatchPlan()
    return plan if shim.plan_patch(code.ljust(CODE_BYTES, b"\x90"), ctypes.byref(plan)) else None


def test_decoder_agrees_with_objdump(shim, libc_instructions):
    """objdump shows fwait and the instruction after it as one."""
    instructions = [
        instruction for instruction in libc_instructions if not instruction.code.startswith(FWAIT)
    ]
    texts = {instruction.code: instruction.text for instruction in instructions}
    decoded = {code: shim.decode_instruction(code + bytes(30)) for code in texts}
    wrong = [texts[code] for code in texts if decoded[code].length not in (len(code), UNKNOWN_LENGTH)]
    assert wrong == []
    assert sum(decoded[code].length == UNKNOWN_LENGTH for code in texts) < len(texts) / 20

    depends_on_address = re.compile(r"%rip|^(\w+ +)?(j|call|ret|loop|xbegin|syscall|int)")
    assert [
        text for code, text in texts.items() if decoded[code].is_movable and depends_on_address.search(text)
    ] == []


def test_patches_in_libc_replace_exactly_one_instruction(shim, libc_instructions):
    sites = [index for index, instruction in enumerate(libc_instructions) if instruction.code == SYSCALL]
    patched_count = 0
    for index in sites:
        previous = [instruction.code for instruction in libc_instructions[max(index - 200, 0) : index]]
        if plan := plan_patch(shim, b"".join(previous)):
            patched_count += 1
            prologue_length = BYTES_BEFORE_SYSCALL - plan.entry
            while prologue_length > 0:
                entry = previous.pop()
                prologue_length -= len(entry)
            assert (prologue_length, len(entry)) == (0, plan.entry_length)
    assert patched_count > len(sites) / 2


@pytest.mark.parametrize(
    ("before", "entry_length"),
    [
        pytest.param("b8 07000000", 5, id="mov $7, %eax"),
        pytest.param("41 b8 07000000", 6, id="mov $7, %r8d"),
        pytest.param("c7 45 b8 07000000", 7, id="movl $7, -0x48(%rbp)"),
        pytest.param("48 ba 000000 b8 07000000", 10, id="movabs $0x7b8000000, %rdx"),
        pytest.param("b0 41  b8 07000000", 5, id="mov $0x41, %al; mov $7, %eax"),
        pytest.param("48 8d 3d b8070000", None, id="lea 0x7b8(%rip), %rdi"),
        pytest.param("b8 07000000  74 00", None, id="mov $7, %eax; je"),
        pytest.param("62 f1 7c 48 10 00  b8 07000000", None, id="an AVX-512 instruction; mov $7, %eax"),
    ],
)
def test_entry_is_a_whole_instruction_or_none(shim, before, entry_length):
    plan = plan_patch(shim, bytes.fromhex(before))
    assert (plan and plan.entry_length) == entry_length


def test_site_with_only_short_instructions_needs_padding(shim):
    """Go's system call wrapper looks like this."""
    before = bytes.fromhex("cc cc 4989f2 4889fa 4889ce 4889df")
    plan = plan_patch(shim, before, bytes.fromhex("c3 cc cc cc cc cc"))
    assert (plan.needs_padding, plan.entry_length, plan.padding) == (True, 3, BYTES_BEFORE_SYSCALL + 3)
    assert plan_patch(shim, before, bytes.fromhex("c3 cc cc cc cc")) is None
    assert plan_patch(shim, before, bytes.fromhex("48 b8 c3 cccccccccccccc")) is None


COUNT_STOPS = """
import ctypes, os, resource, select
libc, semaphore, past = ctypes.CDLL(None), ctypes.create_string_buffer(32), (ctypes.c_long * 2)(1, 0)
reader, writer = os.pipe()
os.write(writer, b"x")
poller = select.epoll()
poller.register(reader)
before = resource.getrusage(resource.RUSAGE_SELF).ru_nvcsw
for _ in range(1000):
    select.select([reader], [], [], 1)
    poller.poll(1)
    libc.sem_timedwait(semaphore, past)
print(resource.getrusage(resource.RUSAGE_SELF).ru_nvcsw - before)
"""


def test_patched_site_no_longer_stops_for_the_tracer():
    """Each stop is a voluntary context switch, and nothing else in the loop blocks."""
    assert int(subprocess.check_output(dilated(10, [sys.executable, "-c", COUNT_STOPS]))) < 100

"""The proxy's end of the journal."""

import ctypes
import marshal
import os
from array import array
from collections.abc import Callable, Iterable

from cutheal.harness.machine.kernel.seccomp import syscall
from cutheal.harness.sweep.interception import journal_format
from cutheal.harness.sweep.interception.journal_format import HEADER
from cutheal.harness.sweep.interception.records import Stack, StackFrame
from cutheal.harness.sweep.interception.senders import AnnouncedSends, Send

_READ_BYTES = 64 * 1024
_FREE_EVERY_BYTES = 1024 * 1024
_PUNCH_HOLE_AND_KEEP_SIZE = 3
_MFD_CLOEXEC = 1


def create_memory_file(name: str) -> int:
    """Return the descriptor of a file without a path. Some builds of Python lack `os.memfd_create`."""
    return syscall("memfd_create", name.encode(), _MFD_CLOEXEC)


class JournalReader:
    """Applies the journal's entries to the connections that they are about.

    Attributes:
        path: Where the filtered processes can open the journal.
        stacks: The stacks that the processes have captured, by their IDs.
        scope: The last scope that a process has set.
        hooked_pids: The processes that have installed the hooks.
        connects: For each thread, the connect() that it has announced last.
        spawns: For each process that a hook has seen start, the stack that started it.
        rpcs: The last call of each gRPC method, by the CRC-32 of its name.
    """

    def __init__(self, sends_of: Callable[[int], AnnouncedSends | None]) -> None:
        self._sends_of = sends_of
        self._descriptor = create_memory_file("cutheal-journal")
        self._unparsed = b""
        self._read_bytes = self._freed_bytes = 0
        self.stacks: dict[int, Stack] = {}
        self._known_frames: dict[tuple[str, int, str], StackFrame] = {}
        self._known_stacks: dict[Stack, Stack] = {}
        self.path = f"/proc/{os.getpid()}/fd/{self._descriptor}"
        self.scope = ""
        self.wants_stacks = True
        self.hooked_pids: set[int] = set()
        self.connects: dict[int, Send] = {}
        self.rpcs: dict[int, Send] = {}
        self.spawns: dict[int, Stack] = {}

    def read(self) -> None:
        """Apply all entries that have been appended since the last call."""
        while data := os.read(self._descriptor, _READ_BYTES):
            self._read_bytes += len(data)
            self._parse(self._unparsed + data)
            if len(data) < _READ_BYTES:
                break
        if self._read_bytes - self._freed_bytes > _FREE_EVERY_BYTES:
            self._freed_bytes = self._read_bytes
            start, size = ctypes.c_long(0), ctypes.c_long(self._read_bytes)
            ctypes.CDLL(None).fallocate(self._descriptor, _PUNCH_HOLE_AND_KEEP_SIZE, start, size)

    def shared_stack(self, frames: Iterable[tuple[str, int, str]]) -> Stack:
        """Return a stack that shares its memory with equal stacks and frames."""
        known = self._known_frames
        stack = tuple(known.get(frame) or known.setdefault(frame, StackFrame(*frame)) for frame in frames)
        return self._known_stacks.setdefault(stack, stack)

    def close(self) -> None:
        """Close the journal."""
        os.close(self._descriptor)

    def _parse(self, data: bytes) -> None:
        offset = 0
        while offset + HEADER.size <= len(data):
            kind, payload_bytes, pid, inode, size, stack_id = HEADER.unpack_from(data, offset)
            end = offset + HEADER.size + payload_bytes
            if end > len(data):
                break
            payload = data[end - payload_bytes : end]
            offset = end
            if kind == journal_format.STACK:
                self.stacks[stack_id] = self.shared_stack(marshal.loads(payload))
            elif kind == journal_format.SCOPE:
                self.scope, self.wants_stacks = payload.decode(errors="surrogatepass"), bool(size)
            elif kind == journal_format.PROCESS:
                self.hooked_pids.add(pid)
            elif kind in (journal_format.CONNECT, journal_format.RPC):
                calls = self.connects if kind == journal_format.CONNECT else self.rpcs
                calls[inode] = self._send_of(size, stack_id, payload)
            elif kind == journal_format.SPAWN:
                self.spawns.pop(journal_format.NEXT_PROCESS, None)
                self.spawns[inode] = self.stacks.get(stack_id, ())
            elif (sends := self._sends_of(inode)) is not None:
                sends.pid = pid
                self._apply(sends, kind, size, stack_id, payload)
        self._unparsed = data[offset:]

    def _apply(self, sends: AnnouncedSends, kind: int, size: int, stack_id: int, payload: bytes) -> None:
        sends.is_in_driver_call = kind == journal_format.ENTER
        if kind == journal_format.UNSENT:
            sends.subtract_unsent(size)
        elif kind != journal_format.LEAVE:
            sends.add(self._send_of(size, stack_id, payload))

    def _send_of(self, size: int, stack_id: int, payload: bytes) -> Send:
        call_ids = tuple(array("Q", payload)) if payload else ()
        return Send(size, self.scope, self.stacks.get(stack_id, ()), call_ids)

"""Records to which addresses a process tree connects or sends datagrams, whatever its language.

A seccomp filter suspends each system call that names a destination, and the call proceeds unchanged once its
address has been read. The record is a file with lines such as "tcp 127.0.0.1 7000". Only the ports in a
second file are recorded, and each destination once for each content of that file. The hooks inside Python
nodes write the same record.

The filter has side effects. It briefly delays each `connect`, `sendto`, `sendmsg` and `sendmmsg`, and a
signal whose handler lacks SA_RESTART can interrupt the call in that moment. Without CAP_SYS_ADMIN, it also
keeps setuid programs from gaining privileges. It is then left out if the command is setuid or has file
capabilities, or if the command or its script names sudo, su, doas, pkexec, podman or snap.
"""

import os
import re
import select
import shutil
import socket
import stat
import struct
from collections.abc import Iterator, Sequence
from contextlib import suppress
from pathlib import Path
from threading import Thread

from cutheal.harness.machine.kernel import seccomp
from cutheal.harness.machine.kernel.blocked_calls import read_memory, read_protocol

PORTS_SUFFIX = ".ports"
"""The file with this suffix beside the record lists the ports of interest, after a word that may change."""

UNSUPPORTED, UNWATCHED, UNSEEN = "unsupported", "unwatched", "unseen"
"""These begin a line with a reason: the kernel cannot watch, this tree is not watched, or one call wasn't."""

RULES = (
    seccomp.CallFilter("connect"),
    seccomp.CallFilter("sendto", argument_index=5, mask=0xFFFFFFFF, value=0, is_negated=True),
    seccomp.CallFilter("sendmsg"),
    seccomp.CallFilter("sendmmsg"),
)

_FIRST_KERNEL = (5, 5)
"""An earlier one cannot let a suspended call proceed."""
_GAINS_PRIVILEGES = re.compile(rb"\b(sudo|su|doas|pkexec|podman|snap)\b")
_SCRIPT_BYTES_MAX = 1 << 16
_MESSAGE_NAME = struct.Struct("=QI")
_MMSGHDR_BYTES, _MESSAGES_MAX, _SOCKADDR_IN6_BYTES = 64, 1024, 28


class DestinationRecord:
    """Writes the record of one process tree."""

    def __init__(self, path: str) -> None:
        self._path = path
        self._ports = b""
        self._recorded: set[str] = set()

    def add(self, line: str) -> None:
        """Append a line, unless it is there already."""
        if line not in self._recorded:
            self._recorded.add(line)
            with suppress(OSError), Path(self._path).open("a", encoding="utf-8") as record:
                record.write(line + "\n")

    def examine(self, call: seccomp.Notification) -> None:
        """Record the destinations of a call, and let it proceed."""
        try:
            if ports := self._read_ports():
                for host, port in _destinations_of(call):
                    if b"%d" % port in ports:
                        self.add(f"{_protocol_of(call)} {host} {port}")
        except PermissionError:
            self.add(f"{UNSEEN} this user may not read the memory of its processes")
        except OSError, OverflowError, struct.error:
            pass  # The thread is gone, or has passed a bad pointer, which the kernel will tell it.
        finally:
            call.proceed()

    def _read_ports(self) -> list[bytes]:
        try:
            ports = Path(self._path + PORTS_SUFFIX).read_bytes()
        except OSError:
            return []
        if ports != self._ports:
            self._ports = ports
            self._recorded.clear()
        return ports.split()


def watch_descendants(path: str, argv: Sequence[str]) -> None:
    """Record the destinations of the command that this thread is about to start, or else why that fails."""
    record = DestinationRecord(path)
    if tuple(map(int, re.findall(r"\d+", os.uname().release)[:2])) < _FIRST_KERNEL:
        record.add(f"{UNSUPPORTED} it needs Linux 5.5")
        return
    try:
        try:
            listener = seccomp.install_filter(RULES, defers_signals=True)
        except PermissionError:
            if _may_gain_privileges(argv):
                record.add(f"{UNWATCHED} its command gains privileges, which watching it would prevent")
                return
            seccomp.give_up_new_privileges()
            listener = seccomp.install_filter(RULES, defers_signals=True)
    except OSError as error:
        record.add(f"{UNSUPPORTED} {error}")
        return
    seccomp.prefer_same_cpu(listener)
    Thread(target=_serve, args=(listener, record), name="destinations", daemon=True).start()


def _serve(listener: int, record: DestinationRecord) -> None:
    poller = select.poll()
    poller.register(listener, select.POLLIN)
    while poller.poll():
        with suppress(OSError):  # The calling thread was killed.
            record.examine(seccomp.Notification(listener))


def _may_gain_privileges(argv: Sequence[str]) -> bool:
    """Return whether a command is setuid or has capabilities, or it or its script names such a program."""
    executable = Path(shutil.which(argv[0]) or argv[0]).resolve()
    texts = [os.fsencode(word) for word in (str(executable), *argv)]
    for path in (executable, *(Path(word) for word in argv if word.endswith(".sh"))):
        with suppress(OSError), path.open("rb") as file:
            start = file.read(_SCRIPT_BYTES_MAX)
            texts.append(start if start.startswith(b"#!") or path.suffix == ".sh" else b"")
    with suppress(OSError):
        is_setuid = executable.stat().st_mode & (stat.S_ISUID | stat.S_ISGID)
        if is_setuid or "security.capability" in os.listxattr(executable):  # type: ignore[attr-defined, unused-ignore]
            return True
    return any(map(_GAINS_PRIVILEGES.search, texts))


def _destinations_of(call: seccomp.Notification) -> Iterator[tuple[str, int]]:
    for pointer, size_bytes in _names_of(call):
        if pointer and size_bytes:
            name = read_memory(call.thread_id, pointer, min(size_bytes, _SOCKADDR_IN6_BYTES))
            (family,), (port,) = struct.unpack_from("=H", name), struct.unpack_from("!H", name, 2)
            if family == socket.AF_INET and len(name) >= 8:
                yield socket.inet_ntop(family, name[4:8]), port
            elif family == socket.AF_INET6 and len(name) >= 24:
                yield socket.inet_ntop(family, name[8:24]), port


def _names_of(call: seccomp.Notification) -> list[tuple[int, int]]:
    """Return the address and the size of each `struct sockaddr` in a call."""
    if call.syscall == "connect":
        return [(call.arguments[1], call.int_argument(2))]
    if call.syscall == "sendto":
        return [(call.arguments[4], call.int_argument(5))]
    count = 1 if call.syscall == "sendmsg" else min(call.int_argument(2), _MESSAGES_MAX)
    offsets = range(0, count * _MMSGHDR_BYTES, _MMSGHDR_BYTES)
    headers = read_memory(call.thread_id, call.arguments[1], max(offsets, default=0) + _MESSAGE_NAME.size)
    return [_MESSAGE_NAME.unpack_from(headers, offset) for offset in offsets]


def _protocol_of(call: seccomp.Notification) -> str:
    name = read_protocol(call.thread_id, call.int_argument(0))
    return "udp" if name.startswith(b"UDP") else "tcp"

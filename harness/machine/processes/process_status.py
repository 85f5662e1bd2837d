"""Reads what a process is doing, and which processes serve a TCP port."""

import os
from collections.abc import Iterable, Sequence
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

from cutheal.harness.machine.kernel import linux, macos

if TYPE_CHECKING:
    from psutil import Process

_TICKS_PER_S = os.sysconf("SC_CLK_TCK")
_TCP_LISTEN = "0A"


class ProcessStatus(NamedTuple):
    """One process at one moment. On Linux, `cpu_s` includes the children that it has reaped."""

    pid: int
    parent: int
    state: str
    cpu_s: float
    started_ticks: int

    def is_same_process(self, other: ProcessStatus) -> bool:
        """Return whether both describe one process, and not two that had the same pid."""
        return (self.pid, self.started_ticks) == (other.pid, other.started_ticks)


def status_of(pid: int) -> ProcessStatus | None:
    """Return the status of a process, which may be a zombie, or None if it is gone or hidden."""
    if not linux.LINUX:
        return macos.query(pid, _status_by_psutil, None)
    try:
        fields = Path(f"/proc/{pid}/stat").read_bytes().rpartition(b")")[2].split()
    except OSError:
        return None
    cpu_s = sum(map(int, fields[11:15])) / _TICKS_PER_S
    return ProcessStatus(pid, int(fields[1]), fields[0].decode(), cpu_s, int(fields[19]))


def _status_by_psutil(process: Process) -> ProcessStatus:
    state = macos.state_of(process)
    cpu_s = 0.0 if state == "Z" else sum(process.cpu_times()[:2])  # macOS has no times of a zombie.
    return ProcessStatus(process.pid, process.ppid(), state, cpu_s, int(process.create_time() * _TICKS_PER_S))


def executable_of(pid: int) -> Path | None:
    """Return the file that a process runs, or None if it is gone or may not be inspected."""
    if not linux.LINUX:
        return macos.query(pid, lambda process: Path(process.exe()), None)
    try:
        return Path(f"/proc/{pid}/exe").readlink()
    except OSError:
        return None


def listening_inodes(pids: Sequence[int], port: int) -> set[int]:
    """Return the sockets that listen on a TCP port where these processes run. macOS shows only their own."""
    if not linux.LINUX:
        sockets = (sock for pid in pids for sock in macos.open_sockets(pid))
        return {sock.inode for sock in sockets if (sock.status, sock.local[1]) == ("LISTEN", port)}
    inodes = set()
    for name in ("tcp", "tcp6"):
        with suppress(OSError), Path(f"/proc/{pids[0]}/net/{name}").open(encoding="ascii") as table:
            next(table)
            for line in table:
                _, local, _, state, *_, inode = line.split()[:10]
                if state != _TCP_LISTEN:  # Listening sockets come first, and the rest can be very long.
                    break
                if int(local.rpartition(":")[2], 16) == port:
                    inodes.add(int(inode))
    return inodes


def holders_of(inodes: Iterable[int], pids: Iterable[int]) -> list[int]:
    """Return those of some processes that have any of these sockets open."""
    names = set(map(linux.socket_name, inodes))
    return [pid for pid in pids if any(name in names for _, name in linux.descriptors(pid))]

"""Reads from /proc what a process is doing, and which processes serve a TCP port. Linux only."""

import os
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from cutheal.harness.machine.kernel import linux

_TICKS_PER_S = os.sysconf("SC_CLK_TCK")
_TCP_LISTEN = "0A"


class ProcessStatus(NamedTuple):
    """One process at one moment. `cpu_s` includes the children that it has reaped."""

    pid: int
    parent: int
    state: str
    cpu_s: float
    started_ticks: int

    def is_same_process(self, other: "ProcessStatus") -> bool:
        """Return whether both describe one process, and not two that had the same pid."""
        return (self.pid, self.started_ticks) == (other.pid, other.started_ticks)


def status_of(pid: int) -> ProcessStatus | None:
    """Return the status of a process, which may be a zombie, or None if it is gone or hidden."""
    try:
        fields = Path(f"/proc/{pid}/stat").read_bytes().rpartition(b")")[2].split()
    except OSError:
        return None
    cpu_s = sum(map(int, fields[11:15])) / _TICKS_PER_S
    return ProcessStatus(pid, int(fields[1]), fields[0].decode(), cpu_s, int(fields[19]))


def executable_of(pid: int) -> Path | None:
    """Return the file that a process runs, or None if it is gone or may not be inspected."""
    try:
        return Path(f"/proc/{pid}/exe").readlink()
    except OSError:
        return None


def listening_inodes(pid: int, port: int) -> set[int]:
    """Return the sockets that listen on a TCP port in the network namespace of a process."""
    inodes = set()
    for name in ("tcp", "tcp6"):
        with suppress(OSError), Path(f"/proc/{pid}/net/{name}").open(encoding="ascii") as table:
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

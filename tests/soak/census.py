"""Counts the resources of this process: descendants, threads, descriptors, ports and directories.

Each resource is counted under a descriptive name, so that a leak can be identified.
"""

import os
import re
import socket
import tempfile
import threading
from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from pathlib import Path
from statistics import median

import psutil

MEMORY_WARM_UP = 150
"""Clusters to ignore. By then the stall canary's 1 MiB buffer is full, even on a busy machine."""

MEMORY_CLUSTERS_MIN = 100
"""With fewer clusters after the warm-up, growth cannot be distinguished from jitter."""


def take_census() -> Counter[str]:
    """Return the count of each resource, such as `{"thread: cutheal-stall-canary": 1}`."""
    this_process = psutil.Process()
    descendants = this_process.children(recursive=True)
    directory = Path(tempfile.gettempdir())
    found = {
        "process": map(_name, descendants),
        "thread": _threads(this_process.pid),
        "descriptor": _descriptors(),
        "listening port of": _listening([this_process, *descendants]),
        "directory": (_without_numbers(p.relative_to(directory)) for p in directory.rglob("*") if p.is_dir()),
    }
    return Counter(f"{kind}: {name}" for kind, names in found.items() for name in names)


def growth_kib(memory_bytes: Sequence[int]) -> float:
    """Return the memory growth per cluster, from medians of ten samples, or 0 if there are too few."""
    settled = memory_bytes[MEMORY_WARM_UP:]
    if len(settled) < MEMORY_CLUSTERS_MIN:
        return 0.0
    return (median(settled[-10:]) - median(settled[:10])) / 1024 / len(settled)


def _descriptors() -> Iterator[str]:
    """Yield the target of each open descriptor, or its kind if it is a socket."""
    for entry in Path("/proc/self/fd").iterdir():
        with suppress(OSError):  # The descriptor of the listing itself is already closed.
            target = str(entry.readlink()).partition(":[")[0]
            yield _kind_of_socket(int(entry.name)) if target == "socket" else target


def _kind_of_socket(descriptor: int) -> str:
    """Describe a socket without its port, which differs from run to run."""
    with socket.socket(fileno=os.dup(descriptor)) as duplicate:
        if duplicate.family == socket.AF_UNIX:
            return "unix socket"
        kind = "tcp" if duplicate.type == socket.SOCK_STREAM else "udp"
        if duplicate.getsockopt(socket.SOL_SOCKET, socket.SO_ACCEPTCONN):
            return f"{kind} socket that listens"
        try:
            duplicate.getpeername()
        except OSError:
            return f"{kind} socket that leads nowhere"
        return f"{kind} socket that is connected"


def _threads(pid: int) -> Iterable[str]:
    """Return the name of each thread, with a placeholder for those that Python did not start."""
    named = [thread.name for thread in threading.enumerate()]
    others = len(list(Path(f"/proc/{pid}/task").iterdir())) - len(named)
    return named + ["unknown to Python"] * others


def _name(process: psutil.Process) -> str:
    try:
        return process.name()
    except psutil.NoSuchProcess:
        return "ended meanwhile"


def _without_numbers(path: Path) -> str:
    """Replace the random and sequential parts of a path with `*`."""
    return re.sub(r"(?<=cutheal-)[0-9a-f]+|[0-9]+", "*", str(path))


def _listening(processes: Iterable[psutil.Process]) -> Iterator[str]:
    """Yield the name of the owning process for each listening socket."""
    for process in processes:
        with suppress(psutil.NoSuchProcess):
            sockets = process.net_connections("tcp")
            yield from [process.name() for sock in sockets if sock.status == psutil.CONN_LISTEN]

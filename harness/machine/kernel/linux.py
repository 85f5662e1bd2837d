"""Thin wrappers around Linux interfaces: prctl, /proc, inotify, timerfd and personality.

On macOS, a function gets its answer from `macos.py` or reports that it can do nothing, unless it is marked as
Linux only. On Linux, /proc is read directly, because importing psutil would add 39 ms to every launcher. This
module imports little else, so that any child process can load it cheaply.
"""

import ctypes
import os
import re
import resource
import signal
import socket
import struct
import sys
import threading
import time
from collections.abc import Collection, Iterable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from stat import S_IWUSR

from cutheal.harness.machine.kernel import macos

LINUX = sys.platform == "linux"

_LIBC = ctypes.CDLL(None, use_errno=True)

_PR_SET_PDEATHSIG = 1
_PR_SET_NAME = 15
_PR_SET_CHILD_SUBREAPER = 36
_NAME_BYTES_MAX = 15
_IN_MODIFY = 2
_TIMER_ABSTIME = 1
_TCP_LISTEN = "0A"
_TRACER_PID = re.compile(r"^TracerPid:\s*([1-9]\d*)$", re.MULTILINE)
_OPEN_MAX = 10_240
"""The most open files that every release of macOS allows. Its hard limit is usually infinite."""

UNSEEN = "a process that cannot be seen from here"

_HAS_CHILDREN_FILE = LINUX and Path("/proc/thread-self/children").exists()
"""This file exists only in kernels built with CONFIG_PROC_CHILDREN."""


def raise_open_file_limit() -> None:
    """Raise the soft limit on open files to the hard limit. Each proxied connection needs two descriptors."""
    soft_limit, hard_limit = resource.getrlimit(resource.RLIMIT_NOFILE)
    wanted = max(soft_limit, _OPEN_MAX) if hard_limit == resource.RLIM_INFINITY else hard_limit
    with suppress(ValueError, OSError):
        resource.setrlimit(resource.RLIMIT_NOFILE, (wanted, hard_limit))


def arm_parent_death(signal_number: int = signal.SIGKILL) -> bool:
    """Request a signal when this process's parent dies (PR_SET_PDEATHSIG). Return False outside Linux.

    The plugin calls this in xdist workers, which would otherwise outlive a killed controller by seven
    seconds. If the parent dies during the call, the signal is sent immediately. The kernel watches the parent
    *thread* that created this process.
    """
    if not LINUX:
        return False
    parent = os.getppid()
    _prctl(_PR_SET_PDEATHSIG, signal_number)
    if os.getppid() != parent:
        os.kill(os.getpid(), signal_number)
    return True


def become_subreaper() -> None:
    """Adopt orphaned descendants (PR_SET_CHILD_SUBREAPER), so that they can be killed too."""
    _prctl(_PR_SET_CHILD_SUBREAPER, 1)


def become_root_of_tree(directory: Path) -> None:
    """Keep orphans among this process's descendants. On macOS, that needs a file in a temporary directory."""
    if LINUX:
        become_subreaper()
    else:
        macos.mark_as_root(directory)


def set_process_name(name: str) -> None:
    """Set the name that `ps` and `top` show, cut to the kernel's 15 bytes."""
    _prctl(_PR_SET_NAME, name.encode()[:_NAME_BYTES_MAX])


def thread_count() -> int:
    """Return the number of threads in this process. On Linux, this includes those not started by Python."""
    return len(list(Path("/proc/self/task").iterdir())) if LINUX else threading.active_count()


def is_stopped(pid: int) -> bool:
    """Whether every thread of `pid` is stopped (state T), not only the first. False when it is gone."""
    return bool(states := thread_states(pid)) and set(states) <= {"T", "t"}


def tracer_of(pid: int) -> int | None:
    """Return the pid of the process that traces `pid` with ptrace, if there is one."""
    try:
        match = _TRACER_PID.search(Path(f"/proc/{pid}/status").read_text(errors="replace"))
    except OSError:
        return None
    return int(match[1]) if match else None


def is_running(pid: int) -> bool:
    """Whether `pid` exists and is not a zombie."""
    return any(state not in "ZX" for state in thread_states(pid))


def is_ending(pid: int) -> bool:
    """Whether `pid` has exited or is about to. A killed process exists until it is next scheduled."""
    if not LINUX:
        return not is_running(pid)
    try:
        return all(map(_is_ending_thread, Path(f"/proc/{pid}/task").iterdir()))
    except FileNotFoundError, ProcessLookupError:
        return True
    except PermissionError:  # The process exists, but its details are hidden.
        return False


_PF_EXITING = 4
_SIGKILL_PENDING = re.compile(r"^(?:Sig|Shd)Pnd:\s*[0-9a-f]*[13579bdf][0-9a-f]{2}$", re.MULTILINE)
"""Matches a pending-signal mask in which bit 9 is set. A thread's own bit is cleared shortly before
PF_EXITING is set, but the shared mask keeps it.
"""


def _is_ending_thread(thread: Path) -> bool:
    try:
        stat, status = _stat(thread), (thread / "status").read_text()
    except FileNotFoundError, ProcessLookupError:
        return True
    if not stat:
        return True
    state, flags = stat[0], int(stat[6])
    return state in "ZX" or bool(flags & _PF_EXITING or _SIGKILL_PENDING.search(status))


def _stat(directory: Path) -> list[str]:
    """Return the fields of a /proc stat file from the state onward, or an empty list if the task is gone."""
    try:
        return (directory / "stat").read_text().rpartition(")")[2].split()
    except FileNotFoundError, ProcessLookupError:
        return []


def thread_states(pid: int) -> tuple[str, ...]:
    """Return the state letter of each thread of `pid`.

    The result is empty if the process is gone, and ("?",) if `hidepid` hides another user's process.
    """
    if not LINUX:
        return macos.query(pid, lambda process: (macos.state_of(process),), ())
    try:
        threads = list(Path(f"/proc/{pid}/task").iterdir())
    except FileNotFoundError, ProcessLookupError:
        return ()
    except PermissionError:
        return ("?",)
    return tuple(stat[0] for stat in map(_stat, threads) if stat)


def busy_s(pid: int) -> float:
    """Return the seconds that the threads of `pid` have spent running or runnable, or 0.0 if unknown."""
    busy_ns = 0
    with suppress(OSError):
        for thread in Path(f"/proc/{pid}/task").iterdir():
            ran, waited, _ = (thread / "schedstat").read_text().split()
            busy_ns += int(ran) + int(waited)
    return busy_ns / 1e9


def listens(pid: int, host: str, port: int) -> bool:
    """Whether `pid` itself listens on an IPv4 address.

    /proc/net/tcp lists the listening sockets first, so this stops early. psutil reads the whole table, which
    takes 0.2 s after thousands of connections have been closed.
    """
    if not LINUX:
        return any((sock.status, sock.local) == ("LISTEN", (host, port)) for sock in macos.open_sockets(pid))
    address = f"{int.from_bytes(socket.inet_aton(host), sys.byteorder):08X}:{port:04X}"
    with Path("/proc/net/tcp").open(encoding="ascii") as table:
        next(table)
        for line in table:
            _, local, _, state, *_, inode = line.split()[:10]
            if state != _TCP_LISTEN:
                break
            if local == address and socket_owner(int(inode), [pid]):
                return True
    return False


def listener(port: int) -> str:
    """Describe the process that listens on this port, for an error message."""
    if LINUX:
        import psutil  # noqa: PLC0415 - takes 39 ms, and only error messages need it

        sockets = ((found.pid, found.status, found.laddr[1:]) for found in psutil.net_connections("tcp"))
    else:  # Only root may list all connections at once.
        sockets = (
            (pid, sock.status, sock.local[1:]) for pid in all_pids() for sock in macos.open_sockets(pid)
        )
    pid = next((pid for pid, *state in sockets if pid and state == ["LISTEN", (port,)]), None)
    return f"{command_line(pid)} (pid {pid})" if pid else UNSEEN


def started_ticks(pid: int) -> int | None:
    """Return the start time of `pid` in clock ticks since boot, or None if it is gone. Linux only.

    Raises:
        PermissionError: The process exists, but /proc hides it.
    """
    stat = _stat(Path(f"/proc/{pid}"))
    return int(stat[19]) if stat else None


def pid_namespace_id() -> str:
    """Return an identifier of this boot and PID namespace, within which pids are comparable."""
    if not LINUX:
        return socket.gethostname()
    boot = Path("/proc/sys/kernel/random/boot_id").read_text().strip()
    return f"{boot}/{Path('/proc/self/ns/pid').stat().st_ino}"


def children(pid: int) -> tuple[int, ...]:
    """Return the pids of the children of a process, adopted orphans and zombies included."""
    if not _HAS_CHILDREN_FILE:
        return macos.query(pid, lambda process: tuple(child.pid for child in process.children()), ())
    found: list[int] = []
    threads = f"/proc/{pid}/task"
    with suppress(FileNotFoundError, ProcessLookupError, PermissionError):  # It has exited or is hidden.
        for thread in os.listdir(threads):  # noqa: PTH208 - a hot path, where pathlib is five times slower
            with (
                suppress(FileNotFoundError, ProcessLookupError),
                open(f"{threads}/{thread}/children", "rb", buffering=0) as children_file,  # noqa: PTH123
            ):
                found += map(int, children_file.read().split())
    return tuple(found)


def with_descendants(roots: Collection[int]) -> list[int]:
    """Return these processes and all of their descendants, parents before their children."""
    if not LINUX:
        return macos.with_descendants(roots)
    found = list(roots)
    for pid in found:  # This is a breadth-first search: the list grows during the loop.
        found += [child for child in children(pid) if child not in found]
    return found


def all_pids() -> list[int]:
    """Return all pids, highest first, because a client that has just connected is usually a new process."""
    if not LINUX:
        return macos.own_pids()
    return sorted((int(name) for name in os.listdir("/proc") if name.isdigit()), reverse=True)  # noqa: PTH208


def socket_owner(inode: int, pids: Iterable[int]) -> tuple[int, int] | None:
    """Return the pid and descriptor that hold this socket, or None if no inspectable process among `pids`
    does.
    """
    wanted = socket_name(inode)
    return next(((pid, number) for pid in pids for number, name in descriptors(pid) if name == wanted), None)


def socket_name(inode: int) -> str:
    """Return the target of a link in /proc/PID/fd that refers to this socket."""
    return f"socket:[{inode}]"


def open_fd_directory(pid: int) -> int:
    """Open /proc/PID/fd, which keeps referring to this process even if its pid is reused. Raises OSError."""
    return os.open(f"/proc/{pid}/fd", os.O_RDONLY | os.O_DIRECTORY)


def descriptor_target(directory: int, descriptor: int | str) -> str:
    """Return the target of a descriptor in an open /proc/PID/fd directory, or "" if it cannot be read."""
    try:
        return os.readlink(str(descriptor), dir_fd=directory)
    except OSError:  # The descriptor was closed, or the process has exited.
        return ""


def descriptors(pid: int) -> Iterator[tuple[int, str]]:
    """Yield each open descriptor with its target, highest first, because new ones are usually wanted.

    On macOS, only TCP and UDP sockets are included.
    """
    if not LINUX:
        yield from ((sock.descriptor, socket_name(sock.inode)) for sock in macos.open_sockets(pid))
        return
    with suppress(OSError):
        directory = open_fd_directory(pid)
        try:
            for number in reversed(os.listdir(directory)):  # noqa: PTH208
                with suppress(FileNotFoundError):  # It was just closed. Other errors affect all of them.
                    yield int(number), os.readlink(number, dir_fd=directory)
        finally:
            os.close(directory)


def writable_files(pid: int) -> Iterator[tuple[int, str]]:
    """Yield the descriptor and path of each file that is open for writing. macOS includes the others too."""
    if not LINUX:
        yield from macos.open_files(pid)
        return
    for number, target in descriptors(pid):
        with suppress(OSError):  # It has just been closed.
            if target.startswith("/") and os.lstat(f"/proc/{pid}/fd/{number}").st_mode & S_IWUSR:
                yield number, target


def command_line(pid: int) -> str:
    """Return the command line of a process, its name if it has none, or "" if it is gone."""
    return macos.query(pid, lambda process: " ".join(process.cmdline()) or process.name(), "")


def writes_in(directories: Iterable[Path]) -> int | None:
    """Return an inotify descriptor that reports writes in these directories, or None if it is unavailable."""
    inotify_fd = _LIBC.inotify_init1(os.O_NONBLOCK | os.O_CLOEXEC) if LINUX else -1
    if inotify_fd < 0:
        return None
    for directory in directories:
        _LIBC.inotify_add_watch(inotify_fd, os.fsencode(directory), _IN_MODIFY)
    return int(inotify_fd)


def wake_at(monotonic_ns: int) -> None:
    """Sleep until an absolute CLOCK_MONOTONIC time. Under virtual time, the wake-up is exact."""
    timer = _LIBC.timerfd_create(time.CLOCK_MONOTONIC, os.O_CLOEXEC)
    try:
        when = struct.pack("4q", 0, 0, *divmod(monotonic_ns, 10**9))
        call("timerfd_settime", "setting a timer", timer, _TIMER_ABSTIME, when, None)
        os.read(timer, 8)
    finally:
        os.close(timer)


def _prctl(option: int, argument: int | bytes) -> None:
    if LINUX:
        call("prctl", f"prctl({option})", option, argument, 0, 0, 0)


@contextmanager
def aslr_disabled() -> Iterator[None]:
    """Disable address space layout randomization for programs that this thread starts, where permitted."""
    no_randomize, query_only = 0x40000, 0xFFFFFFFF
    previous = _LIBC.personality(ctypes.c_ulong(query_only))
    _LIBC.personality(previous | no_randomize)
    try:
        yield
    finally:
        _LIBC.personality(previous)


def call(function: str, what: str, *arguments: object) -> None:
    """Call a libc function that returns 0 on success. On failure, raise an OSError that mentions `what`."""
    if getattr(_LIBC, function)(*arguments):
        code = ctypes.get_errno()
        raise OSError(code, f"{what}: {os.strerror(code)}")

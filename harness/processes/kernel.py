"""What only Linux offers, asked in one place: death with the parent, names, process states.

Invariant: every function here does its work on Linux or says that it could not; nothing else in the harness
asks which system it runs on. The file imports nothing of this package.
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
from collections.abc import Callable, Collection, Iterable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any, TypeVar

T = TypeVar("T")

LINUX = sys.platform == "linux"

_LIBC = ctypes.CDLL(None, use_errno=True)

_PR_SET_PDEATHSIG = 1
_PR_SET_NAME = 15
_PR_SET_CHILD_SUBREAPER = 36
_NAME_BYTES_MAX = 15
_IN_MODIFY = 2
_TIMER_ABSTIME = 1
_LISTENS = "0A"
_LETTERS = {"stopped": "T", "zombie": "Z", "dead": "X"}
"""What psutil calls a state -> the kernel's letter."""

UNSEEN = "a process that cannot be seen from here"

_TELLS_CHILDREN = LINUX and Path("/proc/thread-self/children").exists()
"""A kernel can be built without."""


def allow_all_files() -> None:
    """Let this process open as many files as it may allow itself: a connection is one, or two."""
    _, most = resource.getrlimit(resource.RLIMIT_NOFILE)
    with suppress(ValueError, OSError):  # macOS has a lower limit besides
        resource.setrlimit(resource.RLIMIT_NOFILE, (most, most))


def arm_parent_death(signal_number: int = signal.SIGKILL) -> bool:
    """Have the kernel send this process a signal when its parent dies; return False where it cannot.

    The plugin calls this in an xdist worker, which would outlive a killed controller by seven seconds. A
    parent that died just before counts too. The bond is to the parent's *thread* that started this process.
    """
    if not LINUX:
        return False
    parent = os.getppid()
    _prctl(_PR_SET_PDEATHSIG, signal_number)
    if os.getppid() != parent:
        os.kill(os.getpid(), signal_number)
    return True


def become_subreaper() -> None:
    """Inherit orphaned grandchildren, so that what a node leaves behind can be ended too."""
    _prctl(_PR_SET_CHILD_SUBREAPER, 1)


def set_process_name(name: str) -> None:
    """Set the name that `ps` and `top` show, cut to the kernel's 15 bytes."""
    _prctl(_PR_SET_NAME, name.encode()[:_NAME_BYTES_MAX])


def thread_count() -> int:
    """Return how many threads this process has: on Linux by the kernel's own count."""
    return len(list(Path("/proc/self/task").iterdir())) if LINUX else threading.active_count()


def is_stopped(pid: int) -> bool:
    """Whether every thread of `pid` is stopped (state T), not only the first. False when it is gone."""
    return bool(states := thread_states(pid)) and set(states) <= {"T", "t"}


def is_running(pid: int) -> bool:
    """Whether `pid` exists and is no zombie: orphaned zombies wait for PID 1 and are as good as gone."""
    return any(state not in "ZX" for state in thread_states(pid))


def is_ending(pid: int) -> bool:
    """Whether `pid` has ended, or is about to: one that was killed lives until a core has time for it."""
    if not LINUX:
        return not is_running(pid)
    try:
        return all(map(_is_ending_thread, Path(f"/proc/{pid}/task").iterdir()))
    except (FileNotFoundError, ProcessLookupError):
        return True
    except PermissionError:  # it is there, and that is all that we are told
        return False


_EXITING = 4
_KILLED = re.compile(r"^(?:Sig|Shd)Pnd:\s*[0-9a-f]*[13579bdf][0-9a-f]{2}$", re.MULTILINE)
"""Signal 9 is pending: the ninth bit. A thread loses its own before it is exiting; the shared one stays."""


def _is_ending_thread(thread: Path) -> bool:
    try:
        stat, status = _stat(thread), (thread / "status").read_text()
    except (FileNotFoundError, ProcessLookupError):
        return True
    return not stat or stat[0] in "ZX" or bool(int(stat[6]) & _EXITING or _KILLED.search(status))


def _stat(folder: Path) -> list[str]:
    """Return what /proc says of a process or thread behind its name, the state first; []: it is gone."""
    try:
        return (folder / "stat").read_text().rpartition(")")[2].split()
    except (FileNotFoundError, ProcessLookupError):
        return []


def thread_states(pid: int) -> tuple[str, ...]:
    """Return the kernel's state letter of each thread of `pid`; empty when it is gone, "?" where the kernel
    says no more of other users' processes than that they are there (`hidepid`).
    """
    if not LINUX:
        return _by_psutil(pid, lambda process: (_LETTERS.get(process.status(), "S"),), ())
    try:
        threads = list(Path(f"/proc/{pid}/task").iterdir())
    except (FileNotFoundError, ProcessLookupError):
        return ()
    except PermissionError:
        return ("?",)
    return tuple(stat[0] for stat in map(_stat, threads) if stat)


def busy_s(pid: int) -> float:
    """Return for how many seconds the threads of `pid` have run, or waited for a core; 0.0: none is seen."""
    busy_ns = 0
    with suppress(OSError):
        for thread in Path(f"/proc/{pid}/task").iterdir():
            ran, waited, _ = (thread / "schedstat").read_text().split()
            busy_ns += int(ran) + int(waited)
    return busy_ns / 1e9


def listens(pid: int, host: str, port: int) -> bool:
    """Whether `pid` itself listens on an IPv4 address.

    The kernel's table begins with the sockets that listen. psutil reads it to its end, which takes 0.2 s
    where connections were closed by the thousand.
    """
    if not LINUX:
        sockets: list[Any] = _by_psutil(pid, lambda process: process.net_connections("tcp4"), [])
        return any(one.status == "LISTEN" and one.laddr == (host, port) for one in sockets)
    address = f"{int.from_bytes(socket.inet_aton(host), sys.byteorder):08X}:{port:04X}"
    with Path("/proc/net/tcp").open(encoding="ascii") as table:
        next(table)
        for line in table:
            _, local, _, state, *_, inode = line.split()[:10]
            if state != _LISTENS:
                break
            if local == address and holder(int(inode), [pid]):
                return True
    return False


def listener(port: int) -> str:
    """Return pid and command line of a process that listens on this port, or that it cannot be seen."""
    import psutil  # noqa: PLC0415 - 39 ms, for messages alone

    for socket_ in psutil.net_connections("tcp"):
        if socket_.pid and (socket_.status, *socket_.laddr[1:]) == (psutil.CONN_LISTEN, port):
            return f"{command_line(socket_.pid)} (pid {socket_.pid})"
    return UNSEEN


def started_ticks(pid: int) -> int | None:
    """Return when `pid` was started, in clock ticks since the boot; None when it is gone. Linux only.

    Raises:
        PermissionError: there is one, and the kernel hides it.
    """
    stat = _stat(Path(f"/proc/{pid}"))
    return int(stat[19]) if stat else None


def pid_world() -> str:
    """Name the world in which a pid means what it means here: this boot, this pid namespace. Linux only."""
    boot = Path("/proc/sys/kernel/random/boot_id").read_text().strip()
    return f"{boot}/{Path('/proc/self/ns/pid').stat().st_ino}"


def children(pid: int) -> tuple[int, ...]:
    """Return the pids of the children of a process, adopted orphans and zombies included."""
    if not _TELLS_CHILDREN:
        return _by_psutil(pid, lambda process: tuple(child.pid for child in process.children()), ())
    found: list[int] = []
    threads = f"/proc/{pid}/task"
    with suppress(FileNotFoundError, ProcessLookupError, PermissionError):  # it has ended, or is hidden
        for thread in os.listdir(threads):  # noqa: PTH208 - without pathlib five times as fast, on a hot path
            with (
                suppress(FileNotFoundError, ProcessLookupError),
                open(f"{threads}/{thread}/children", "rb", buffering=0) as told,  # noqa: PTH123
            ):
                found += map(int, told.read().split())
    return tuple(found)


def trees(roots: Collection[int]) -> list[int]:
    """Return these processes and all that they have started, parents before their children."""
    found = list(roots)
    for pid in found:  # grows meanwhile
        found += [child for child in children(pid) if child not in found]
    return found


def all_pids() -> list[int]:
    """Return every process of this machine, the youngest first: who has just connected is most often one."""
    return sorted((int(name) for name in os.listdir("/proc") if name.isdigit()), reverse=True)  # noqa: PTH208


def holder(inode: int, pids: Iterable[int]) -> tuple[int, int] | None:
    """Return which of these processes has this socket open, and its descriptor; None: none that can be
    looked into.
    """
    wanted = socket_name(inode)
    return next(((pid, number) for pid in pids for number, name in descriptors(pid) if name == wanted), None)


def socket_name(inode: int) -> str:
    """Return what `opened` says of this socket."""
    return f"socket:[{inode}]"


def descriptor_folder(pid: int) -> int:
    """Open the folder of what a process has open: it stays that process's, though its pid be used again."""
    return os.open(f"/proc/{pid}/fd", os.O_RDONLY | os.O_DIRECTORY)


def opened(folder: int, descriptor: int | str) -> str:
    """Return what the process of such a folder has open there; "" for nothing that can be seen."""
    try:
        return os.readlink(str(descriptor), dir_fd=folder)
    except OSError:  # closed, or all of it has ended
        return ""


def descriptors(pid: int) -> Iterator[tuple[int, str]]:
    """Yield what a process has open, the last opened first: that is most often what is looked for."""
    with suppress(OSError):
        folder = descriptor_folder(pid)
        try:
            for number in reversed(os.listdir(folder)):  # noqa: PTH208
                with suppress(FileNotFoundError):  # closed meanwhile; where one is forbidden, all are
                    yield int(number), os.readlink(number, dir_fd=folder)
        finally:
            os.close(folder)


def command_line(pid: int) -> str:
    """Return the command line of a process, or its name where it has none; "" when it is gone."""
    return _by_psutil(pid, lambda process: " ".join(process.cmdline()) or process.name(), "")


def _by_psutil(pid: int, ask: Callable[[Any], T], unseen: T) -> T:
    """Return what psutil's `Process` answers, or `unseen` where it is gone or hidden."""
    import psutil  # noqa: PLC0415 - 39 ms that Linux need not pay in every launcher

    try:
        return ask(psutil.Process(pid))
    except psutil.Error:
        return unseen


def writes_in(folders: Iterable[Path]) -> int | None:
    """Return a descriptor that can be read whenever a file of these folders is written to; None: the system
    has none to give.
    """
    watching = _LIBC.inotify_init1(os.O_NONBLOCK | os.O_CLOEXEC) if LINUX else -1
    if watching < 0:
        return None
    for folder in folders:
        _LIBC.inotify_add_watch(watching, os.fsencode(folder), _IN_MODIFY)
    return int(watching)


def wake_at(monotonic_ns: int) -> None:
    """Return at that moment of the steady clock; in virtual time at no other, whatever came before."""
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
def fixed_addresses() -> Iterator[None]:
    """Have programs that this thread starts lie at the same addresses each time, where that is allowed."""
    no_randomize, only_tell = 0x40000, 0xFFFFFFFF
    before = _LIBC.personality(ctypes.c_ulong(only_tell))
    _LIBC.personality(before | no_randomize)
    try:
        yield
    finally:
        _LIBC.personality(before)


def call(function: str, what: str, *arguments: object) -> None:
    """Call a function of the C library that returns 0 if it could do what it was to do. Raises OSError."""
    if getattr(_LIBC, function)(*arguments):
        code = ctypes.get_errno()
        raise OSError(code, f"{what}: {os.strerror(code)}")

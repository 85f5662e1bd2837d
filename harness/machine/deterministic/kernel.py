"""Locates the kernel for deterministic runs, and runs a command in it.

The kernel is User Mode Linux (UML) with the series in `kernel/patches/`. Its virtual clock skips idle
periods, and all its randomness comes from a seed. The guest sees the host's files, but its writes stay in
memory, except in the directories that it shares with the host.
"""

import errno
import os
import re
import signal
import socket
import subprocess
import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from hashlib import sha256
from itertools import count
from pathlib import Path
from typing import IO

from msgspec import Struct, json

from cutheal.harness.machine.kernel import linux
from cutheal.harness.machine.platforms import why_linux_on_x86_is_needed
from cutheal.outcomes.errors import CuthealError

INSTALL_COMMAND = "cutheal deterministic install"
VARIABLE = "CUTHEAL_EXACT_KERNEL"
PACKAGE = Path(__file__).resolve().parents[3]
"""The directory of this package, which may be a source checkout."""

PATCH_DIRECTORY = Path(__file__).with_name("kernel") / "patches"
CONFIG = Path(__file__).with_name("kernel") / "config"

PADDED_PATH_CHARS = 256

MEMORY = "3G"
"""The memory of the guest. The host allocates it only as it is used."""

START_TIME_NS = 1_700_000_000 * 10**9
"""The time at which every run starts, in nanoseconds since the epoch."""

MAX_SYSCALL_NS = 1_000_000
"""The longest virtual duration of a system call. The mean is nine microseconds."""

SPIN_LIMIT_S = 30.0
"""How much CPU time a guest process may use without a system call or a page fault."""

POLL_INTERVAL_S = 1.0

INSIDE = "CUTHEAL_EXACT_FOLDER"
"""The environment variable that tells a guest process where the job directory is."""

GUEST_JOB_DIRECTORY = "/run/cutheal-exact"
"""The job directory in the guest. The path is fixed, because the path on the host differs between runs."""

JOB_FILE = "job.json"
STATUS_FILE = "status"

SESSION_VARIABLES = re.compile(
    r"_|(OLD)?PWD|SHLVL|COLUMNS|LINES|(COLOR)?TERM|LS_COLORS|STY|TMUX|WINDOWID|(WAYLAND_)?DISPLAY|XAUTHORITY"
    r"|INVOCATION_ID|JOURNAL_STREAM|(TERM|TMUX|SSH|XDG_SESSION|DBUS|GPG|GNOME|VTE|VSCODE|PYTEST_XDIST)_\w+"
)
"""Environment variables that differ between terminals, logins or xdist workers."""


class NoKernel(CuthealError):
    """The kernel for deterministic runs is not available. The message says how to get it."""


class Job(Struct, frozen=True, kw_only=True):
    """A command to run in the guest.

    Args:
        shared: Directories that the guest can write to on the host, at the same paths.
        needed: Directories that must stay visible even if they are below /tmp, which is empty in the guest.

    """

    argv: tuple[str, ...]
    cwd: str
    environment: dict[str, str]
    shared: tuple[str, ...]
    needed: tuple[str, ...]


def required_directories(*directories: Path) -> tuple[str, ...]:
    """Return the given directories, plus those of Python, of this package and on PATH.

    If a directory on PATH were hidden, the guest could silently run another version of a program.
    """
    # Appending "/." excludes entries of PATH that are files.
    on_path = [Path(entry) for entry in os.get_exec_path() if os.access(f"{Path(entry)}/.", os.X_OK)]
    required = [*directories, Path(sys.prefix), PACKAGE, *on_path]
    return tuple(str(directory.absolute()) for directory in required)


def stable_environment() -> dict[str, str]:
    """Return the environment without session variables. Even their length changes how a Go program runs."""
    names = sorted(name for name in os.environ if not SESSION_VARIABLES.fullmatch(name))
    return {name: os.environ[name] for name in names}


def patch_series() -> list[Path]:
    """Return the patches for Linux, in the order in which they are applied."""
    return sorted(PATCH_DIRECTORY.glob("*.patch"))


def cached_kernel() -> Path:
    """Return the path in the cache of the kernel for the current patches and configuration."""
    from cutheal.harness.machine.builds import cache_directory  # noqa: PLC0415 - imports are slow in the guest

    build_inputs = b"".join(path.read_bytes() for path in [*patch_series(), CONFIG])
    version = sha256(build_inputs).hexdigest()[:12]
    return cache_directory("exact") / version / "linux"


def find_kernel() -> Path:
    """Return the path of the kernel executable. Raises NoKernel."""
    if problem := platform_problem():
        raise NoKernel(problem)
    override = os.environ.get(VARIABLE)
    path = Path(override) if override else cached_kernel()
    if os.access(path, os.X_OK) and path.is_file():
        return path.absolute()
    if override:
        raise NoKernel(f"${VARIABLE}: expected the path of a kernel, got {override!r}")
    raise NoKernel(f"the kernel for deterministic runs is not installed; run `{INSTALL_COMMAND}`")


def platform_problem() -> str | None:
    """Return why this platform cannot do deterministic runs, or None if it can."""
    return why_linux_on_x86_is_needed("a deterministic run")


def run(
    job: Job,
    seed: int,
    directory: Path,
    output: IO[bytes] | None = None,
    is_wanted: Callable[[], bool] = lambda: True,
) -> int | None:
    """Run a job in a new guest. Return its exit status, or None if the kernel exited first.

    Args:
        job: The command to run.
        seed: The seed for all randomness in the guest.
        directory: An empty directory, which is shared with the guest.
        output: Receives the job's stdout and stderr. By default they go to this process's stdout.
        is_wanted: Polled once per second. Returning False kills the job.

    Raises:
        NoKernel: The kernel is not installed.

    """
    for shared in job.shared:
        Path(shared).mkdir(parents=True, exist_ok=True)
    (directory / JOB_FILE).write_bytes(json.encode(job))
    boot_arguments = ["ro", "quiet", f"mem={MEMORY}"]
    boot_arguments += ["root=/dev/root", "rootfstype=hostfs", "rootflags=/", f"init={sys.executable}"]
    boot_arguments += ["time-travel=inf-cpu", f"time-travel-start={START_TIME_NS}"]
    boot_arguments += ["con=null", "con0=fd:0,fd:1", "ssl=null"]
    # The length of the command line changes the guest's memory size, so trailing slashes make it constant.
    padded_directory = str(directory).ljust(PADDED_PATH_CHARS, "/")
    init_arguments = ["--", "-P", "-m", "cutheal.harness.machine.deterministic.init", padded_directory]
    # With ASLR the guest's memory size would vary, and servers write that size to their logs.
    with pinned_to_one_cpu(), linux.aslr_disabled():
        process = subprocess.Popen(
            [find_kernel(), *boot_arguments, *init_arguments],
            env={"HOME": str(directory), "SEED": str(seed), "JITTER": str(MAX_SYSCALL_NS)},
            stdin=subprocess.DEVNULL,
            stdout=output,
            stderr=subprocess.STDOUT,
            start_new_session=True,
        )
        try:
            _wait_for_exit(process, is_wanted)
        finally:
            with suppress(ProcessLookupError):  # guest processes are host processes in this group
                os.killpg(process.pid, signal.SIGKILL)
            process.wait()
    status = directory / STATUS_FILE
    return int(status.read_text()) if status.exists() else None


@contextmanager
def pinned_to_one_cpu() -> Iterator[None]:
    """Pin this thread and its children to the CPU that runs the fewest other guests.

    The kernel and its processes switch at every system call. If each switch has to wake another CPU, a run
    takes more than twice as long.
    """
    allowed = os.sched_getaffinity(0)  # type: ignore[attr-defined, unused-ignore]
    slots = ((rank, cpu) for rank in count() for cpu in sorted(allowed))
    # An abstract socket serves as the lock, because its name is released however this process ends.
    with socket.socket(socket.AF_UNIX) as claim:
        for rank, cpu in slots:
            try:
                claim.bind(f"\0cutheal-exact-{cpu}-{rank}")
            except OSError as error:
                if error.errno != errno.EADDRINUSE:
                    raise
            else:
                os.sched_setaffinity(0, {cpu})  # type: ignore[attr-defined, unused-ignore]
                break
        try:
            yield
        finally:
            os.sched_setaffinity(0, allowed)  # type: ignore[attr-defined, unused-ignore]


def _wait_for_exit(process: subprocess.Popen[bytes], is_wanted: Callable[[], bool]) -> None:
    """Wait for the kernel to exit, and watch for guest processes that spin.

    A process that makes no system call stops virtual time for the whole guest. On SIGXCPU the patched kernel
    prints its backtrace and aborts it.
    """
    import psutil  # noqa: PLC0415 - imports are slow in the guest

    # For each pid: its count of context switches, and its CPU time when that count last changed.
    seen: dict[int, tuple[int, float]] = {}
    while is_wanted():
        with suppress(subprocess.TimeoutExpired):
            process.wait(POLL_INTERVAL_S)
            return
        for program in psutil.Process(process.pid).children(recursive=True):
            with suppress(psutil.NoSuchProcess):
                switches = program.num_ctx_switches().voluntary
                used_s = program.cpu_times().user
                previous_switches, previous_used_s = seen.setdefault(program.pid, (switches, used_s))
                if switches != previous_switches:
                    seen[program.pid] = switches, used_s
                elif used_s - previous_used_s > SPIN_LIMIT_S:
                    program.send_signal(signal.SIGXCPU)

"""Describes a process to start (`Launch`), and how it ended (`Exit`)."""

import signal as signals
from pathlib import Path

from msgspec import Struct


class NamespaceSpec(Struct, frozen=True, kw_only=True):
    """The namespaces that a process joins in namespace mode.

    Attributes:
        name: The host name.
        forwarder_pid: The process that holds the network namespace open.
        network_fd: The descriptor of the network namespace in that process.
        last_pid: The new PID namespace numbers its processes upward from here.
        files: Pairs of a path, such as /etc/hosts, and the file that is mounted over it.
        private_directories: Pairs of a directory, such as /run, and the one that is mounted over it. An empty
            source means a new tmpfs.
        visible: The directories and files that the process must see even if they are below a private one.
        mounts_pid: A process whose mounts, such as a node's disk, are visible too. 0 means none.
    """

    name: str
    forwarder_pid: int
    network_fd: int
    last_pid: int
    files: tuple[tuple[str, str], ...] = ()
    private_directories: tuple[tuple[str, str], ...] = ()
    visible: tuple[str, ...] = ()
    mounts_pid: int = 0


class ContainerRef(Struct, frozen=True):
    """Identifies the container that a process runs, by the path of the engine and the container's name."""

    engine: str
    name: str


class Launch(Struct, frozen=True, kw_only=True):
    """A process to start.

    Attributes:
        name: The name in messages and in `ps`.
        log_path: The file to which stdout and stderr are appended.
        argv: The command, which is looked up on PATH. With `entry`, these are the function's arguments.
        entry: A "module:function" that a fork of the launcher calls with `list(argv)`.
        env: Variables that are added to the environment of pytest.
        inherit_env: False means that `env` takes the place of that environment.
        cwd: The working directory. The default is the launcher's.
        user: The user as whom a command runs. None means that of the launcher.
        preload: Slow modules that the launcher imports once, before it forks. It does the same for an `entry`
            inside cutheal.
        namespaces: The namespaces to join, in namespace mode.
        container: The container that `argv` runs, if any.
        mount_setup: A "module:function" and its arguments. It is called in a private mount namespace, before
            the program starts.
        is_service: Whether the command may daemonize. The daemon's exit then counts as the exit of the
            process.
        destinations: The file in which `destination_watch` records where a command connects.
    """

    name: str
    log_path: Path
    argv: tuple[str, ...]
    entry: str | None = None
    env: tuple[tuple[str, str], ...] = ()
    inherit_env: bool = True
    cwd: str | None = None
    user: str | None = None
    preload: tuple[str, ...] = ()
    namespaces: NamespaceSpec | None = None
    container: ContainerRef | None = None
    mount_setup: tuple[str, ...] = ()
    is_service: bool = True
    destinations: str | None = None

    @property
    def is_supervised(self) -> bool:
        """Whether a supervisor is needed, as it is for every command and everything in namespace mode."""
        return self.entry is None or self.namespaces is not None


class Exit(Struct, frozen=True, kw_only=True):
    """How a process ended.

    Example:
        assert s1.terminate().status == 0

    Args:
        name: The name of its node.
        pid: Its process ID.
        status: Its exit status, or None if a signal killed it.
        signal: The number of the signal that killed it, or None.
        last_lines: The end of its log.
    """

    name: str
    pid: int
    status: int | None
    signal: int | None
    last_lines: tuple[str, ...]
    crash_message: str | None = None
    """The message of the panic or uncaught exception with whose stack trace its log ends."""
    without_server: str | None = None
    """What was left, if its server died before its other processes. The status is then unknown."""

    def __str__(self) -> str:
        return f"{self.name} (pid {self.pid}) {self.cause}"

    @property
    def cause(self) -> str:
        """How the process ended, such as "exited with status 1"."""
        if self.without_server is not None:
            return "lost its server"
        if self.signal is not None:
            return f"was killed by {signal_name(self.signal)}"
        return f"exited with status {self.status}"


class RunDirectory(Struct, frozen=True, kw_only=True):
    """The directory that all workers of a run share, and the process that created it and will remove it."""

    path: Path
    owner_pid: int


def signal_name(number: int) -> str:
    """Return a name such as "SIGKILL", or "signal 40" for a real-time signal that has none."""
    try:
        return signals.Signals(number).name
    except ValueError:
        return f"signal {number}"

"""Starts a process on a host: in the host's network namespace, and in new PID, mount, UTS and IPC namespaces.

Three processes are involved:

1. The launcher's child joins the network namespace, which the host's port forwarder keeps
   open. It stays outside the new PID namespace, translates pids for the launcher, and exits as the node did.
2. Its child is the init process, PID 1. When that exits, the kernel kills every other process of the
   namespace, including those that have daemonized.
3. The node is a child of init. It cannot be PID 1 itself, which ignores every signal that it does not handle.
"""

import os
import re
import socket
import struct
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import NoReturn

from cutheal.harness.machine.kernel import linux, namespaces
from cutheal.harness.machine.launcher.supervisor import exit_like
from cutheal.harness.machine.processes.launch_spec import NamespaceSpec

_REPORT = struct.Struct("!Q")
"""Init sends two of these: the node's pid inside the namespace, and later the node's wait status."""

_TRANSLATED = b"."
_INNER_PID = re.compile(r"^NSpid:.*\s(\d+)$", re.MULTILINE)
_NS_LAST_PID = Path("/proc/sys/kernel/ns_last_pid")


class InitProcess:
    """The init process's end of the connection to its parent outside the PID namespace."""

    def __init__(self, descriptor: int) -> None:
        self._descriptor = descriptor

    def report_started(self, node_pid: int) -> None:
        """Report that the node is running, and wait until the parent has translated its pid.

        A command that starts a daemon exits at once, and its pid can be translated only until it is reaped.
        """
        os.write(self._descriptor, _REPORT.pack(node_pid))
        os.read(self._descriptor, len(_TRANSLATED))

    def exit(self, wait_status: int) -> NoReturn:
        """Exit, which kills the rest of the namespace. The parent then exits with this wait status."""
        os.write(self._descriptor, _REPORT.pack(wait_status))
        os._exit(0)


def enter_host(home: NamespaceSpec, on_started: Callable[[int, int], None]) -> InitProcess:
    """Fork the init process of a new PID namespace on a host. This function returns only in that child.

    Args:
        home: The host.
        on_started: Called in the parent with the pids of the node and of init, as seen from outside.
    """
    _enter_network(home)
    mounts_fd = os.open(f"/proc/{home.mounts_pid}/ns/mnt", os.O_RDONLY) if home.mounts_pid else None
    namespaces.unshare(namespaces.CLONE_NEWPID, "a PID namespace")
    outside_fd, init_fd = (end.detach() for end in socket.socketpair())
    init_pid = os.fork()
    if init_pid:
        os.close(init_fd)
        _wait_outside(init_pid, outside_fd, on_started)
    os.close(outside_fd)
    linux.arm_parent_death()
    if mounts_fd is not None:
        namespaces.enter(mounts_fd, f"the mount namespace of pid {home.mounts_pid}")
        os.close(mounts_fd)
    _set_up_host(home)
    return InitProcess(init_fd)


def _enter_network(home: NamespaceSpec) -> None:
    owner = f"/proc/{home.forwarder_pid}"
    if os.geteuid() != 0:
        _enter_path(f"{owner}/ns/user", "the cluster's user namespace")
    _enter_path(f"{owner}/fd/{home.network_fd}", f"the network namespace of {home.name}")


def _enter_path(path: str, description: str) -> None:
    namespace_fd = os.open(path, os.O_RDONLY)
    namespaces.enter(namespace_fd, description)
    os.close(namespace_fd)


def _set_up_host(home: NamespaceSpec) -> None:
    """Mount a new /proc and the host's own files, and set the host name."""
    namespaces.unshare_mounts()
    namespaces.unshare(namespaces.CLONE_NEWUTS | namespaces.CLONE_NEWIPC, "UTS and IPC namespaces")
    namespaces.mount("proc", "/proc", "proc")
    with suppress(OSError):  # without this sysctl, pids start at 1 on every host
        _NS_LAST_PID.write_text(str(home.last_pid))
    namespaces.set_host_name(home.name)
    _mount_private_directories(home)
    for target, source in home.files:
        if Path(target).exists():
            namespaces.mount(source, target, flags=namespaces.MS_BIND)


def _mount_private_directories(home: NamespaceSpec) -> None:
    """Cover directories such as /run, and then bring back what the process needs from below them."""
    paths = [*home.visible, *(source for _, source in home.private_directories if source)]
    fds = {path: os.open(path, os.O_PATH) for path in dict.fromkeys(paths) if Path(path).exists()}  # type: ignore[attr-defined, unused-ignore]
    opened = {path: f"/proc/self/fd/{descriptor}" for path, descriptor in fds.items()}
    for target, source in home.private_directories:
        if source:
            namespaces.mount(opened[source], target, flags=namespaces.MS_BIND)
        else:  # The kernel frees a tmpfs with the last process of the namespace, however that ends.
            namespaces.mount("tmpfs", target, "tmpfs", options="mode=1777")
    for path in (path for path in home.visible if path in opened):
        if Path(opened[path]).is_dir():
            Path(path).mkdir(parents=True, exist_ok=True)
        elif not Path(path).exists():
            Path(path).touch()
        namespaces.mount(opened[path], path, flags=namespaces.MS_BIND | namespaces.MS_REC)
    for descriptor in fds.values():
        os.close(descriptor)


def _wait_outside(init_pid: int, descriptor: int, on_started: Callable[[int, int], None]) -> NoReturn:
    """Announce the node once it is running, and then exit the way it did."""
    if inner_pid := _read_report(descriptor):
        outer_pid = _outer_pid(init_pid, inner_pid)
        with suppress(ConnectionError):  # Init has been killed.
            os.write(descriptor, _TRANSLATED)
        on_started(outer_pid, init_pid)
    node_status = _read_report(descriptor)
    _, init_status = os.waitpid(init_pid, 0)
    exit_like(init_status if node_status is None else node_status)


def _read_report(descriptor: int) -> int | None:
    """Return the next number from init, or None if init has exited."""
    with suppress(ConnectionError):
        if report := os.read(descriptor, _REPORT.size):
            return int(_REPORT.unpack(report)[0])
    return None


def _outer_pid(init_pid: int, inner_pid: int) -> int:
    """Translate the pid of one of init's children, which may be a zombie. Return init's if /proc hides it."""
    for pid in linux.children(init_pid):
        with suppress(OSError):
            match = _INNER_PID.search(Path(f"/proc/{pid}/status").read_text())
            if match and int(match[1]) == inner_pid:
                return pid
    return init_pid

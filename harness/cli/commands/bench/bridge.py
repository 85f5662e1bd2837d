"""Two network namespaces joined by veth pairs and a kernel bridge: the baseline of the virtual switch.

This module runs as a subprocess, because a process with threads cannot create a user namespace. It sends one
socket from each namespace back over a Unix socket.
"""

import os
import socket
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from cutheal.harness.machine.kernel import namespaces
from cutheal.outcomes.errors import CuthealError

ADDRESSES = "10.99.0.1", "10.99.0.2"
ERROR_BYTES_MAX = 4096


class NoBridge(CuthealError):
    """The `ip` command is missing, or this user may not create network namespaces."""


@contextmanager
def bridged() -> Iterator[tuple[socket.socket, socket.socket]]:
    """Yield a TCP socket from each namespace, in the order of `ADDRESSES`, and remove both afterwards."""
    parent_end, child_end = socket.socketpair()
    command = [sys.executable, "-P", "-m", __name__, str(child_end.fileno())]
    with parent_end, subprocess.Popen(command, pass_fds=[child_end.fileno()]):
        child_end.close()
        message, descriptors, _, _ = socket.recv_fds(parent_end, ERROR_BYTES_MAX, len(ADDRESSES))
        if not descriptors:
            raise NoBridge(message.decode())
        first, second = (socket.socket(fileno=descriptor) for descriptor in descriptors)
        try:
            with first, second:
                yield first, second
        finally:
            parent_end.shutdown(socket.SHUT_RDWR)


def main(channel: socket.socket) -> None:
    """Create the namespaces, send their sockets, and keep them alive until the parent closes the channel."""
    try:
        sockets = _create_bridged_sockets()
    except (OSError, subprocess.CalledProcessError) as error:
        channel.sendall(str(error).encode())
        return
    socket.send_fds(channel, [b"+"], [tcp_socket.fileno() for tcp_socket in sockets])
    channel.recv(1)


def _create_bridged_sockets() -> list[socket.socket]:
    _become_root()
    networks, sockets = [], []
    for _ in ADDRESSES:
        networks.append(_enter_new_namespace())
        sockets.append(socket.socket())
    _enter_new_namespace()  # The bridge's namespace exists as long as its descriptor stays open.
    _ip("link add bridge type bridge")
    _ip("link set bridge up")
    for number, network in enumerate(networks):
        _ip(f"link add port{number} type veth peer name eth0 netns /proc/{os.getpid()}/fd/{network}")
        _ip(f"link set port{number} master bridge up")
    for network, address in zip(networks, ADDRESSES, strict=True):
        namespaces.enter(network, "a network")
        _ip(f"address add {address}/24 dev eth0")
        _ip("link set eth0 up")
    return sockets


def _become_root() -> None:
    """Become root in a new user namespace. Otherwise, `ip` would lose its capabilities on exec."""
    user, group = os.geteuid(), os.getegid()
    if user != 0:
        namespaces.unshare(namespaces.CLONE_NEWUSER, "a user namespace")
        proc_self = Path("/proc/self")
        (proc_self / "setgroups").write_text("deny")
        (proc_self / "uid_map").write_text(f"0 {user} 1")
        (proc_self / "gid_map").write_text(f"0 {group} 1")


def _enter_new_namespace() -> int:
    """Move this process into a new network namespace, and return a file descriptor for it."""
    namespaces.unshare(namespaces.CLONE_NEWNET, "a network")
    return os.open("/proc/self/ns/net", os.O_RDONLY)


def _ip(arguments: str) -> None:
    subprocess.run(["ip", *arguments.split()], check=True)


if __name__ == "__main__":
    main(socket.socket(fileno=int(sys.argv[1])))

"""Determines whether the server at a node's address is one of the node's own processes.

A command such as `docker run` or `systemd-run` only asks a daemon to start the server, so a fault applied to
the command never reaches it. A server counts as the node's own if one of the node's processes holds its
socket. It also counts if no other visible process holds the socket, and one of the node's processes cannot be
inspected and runs as the socket's user.
"""

from collections.abc import Sequence
from contextlib import suppress
from enum import StrEnum
from pathlib import Path

from msgspec import Struct

from cutheal.harness.machine.kernel import linux
from cutheal.harness.machine.sockets.sockets import Socket, SocketAddress, listening_sockets
from cutheal.output.excerpt import excerpt

COMMAND_CHARS_MAX = 80


class Holder(StrEnum):
    """Which process holds the listening socket of a server."""

    BY_ITSELF = "by itself"
    """One of the node's own processes."""
    UNREADABLY = "unreadably"
    """Probably one of the node's processes, but this user may not inspect it."""
    BY_ANOTHER = "by another"


class Server(Struct, frozen=True):
    """The server at an address. If it is not the node's own, `process` is its command line and pid."""

    held: Holder
    process: str = ""

    def __str__(self) -> str:
        """Explain why the server cannot be attributed to its node."""
        if self.held is Holder.BY_ANOTHER:
            return f"its server is {self.process}, which its command did not start; run the server directly"
        return (
            "the sockets of its processes cannot be inspected; run pytest as their user, "
            "or with the capability SYS_PTRACE"
        )


def server_at(address: SocketAddress, pids: Sequence[int]) -> Server | None:
    """Return the owner of the server at an address, or None if no socket is seen to listen there."""
    sockets = listening_sockets(address)
    if not sockets:
        return None
    if _find_owner(sockets, pids):
        return Server(Holder.BY_ITSELF)
    other_pid = _find_owner(sockets, linux.all_pids())
    users = {sock.user for sock in sockets}
    if other_pid is None and any(users & _uids_if_uninspectable(pid) for pid in pids):
        return Server(Holder.UNREADABLY)
    return Server(Holder.BY_ANOTHER, _describe_process(other_pid) if other_pid else linux.UNSEEN)


def _describe_process(pid: int) -> str:
    """Format a process on one short line, even if its command line is long or has newlines."""
    command = " ".join(linux.command_line(pid).split())
    return f"{excerpt(command, COMMAND_CHARS_MAX)} (pid {pid})"


def _find_owner(sockets: Sequence[Socket], pids: Sequence[int]) -> int | None:
    found = (linux.socket_owner(sock.inode, pids) for sock in sockets)
    return next((pid for pid, _ in filter(None, found)), None)


def _uids_if_uninspectable(pid: int) -> set[int]:
    """Return the uids of a process whose descriptors this user may not read, and otherwise an empty set."""
    with suppress(OSError):  # The process has exited.
        try:
            Path(f"/proc/{pid}/cwd").readlink()  # This link has the same permissions as those in fd/.
        except PermissionError:
            status = Path(f"/proc/{pid}/status").read_text(errors="replace")
            uid_line = status.partition("\nUid:")[2].partition("\n")[0]
            return {int(uid) for uid in uid_line.split()}
    return set()

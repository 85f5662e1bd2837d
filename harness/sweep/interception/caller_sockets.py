"""Gets hold of the socket that another process is about to connect, so that we can connect it elsewhere.

Replacing the socket would lose its options, its bound address, its duplicates and its epoll registrations.
Both ways here therefore work on the caller's very socket:

- `pidfd_getfd` copies its descriptor, where that call is permitted.
- Docker's default seccomp profile forbids it. We then answer socket() with a socket that we have created, and
  keep a descriptor of it until it is connected, listens, or is closed by its owner.
"""

import os
import socket
from collections.abc import Callable
from contextlib import suppress
from typing import NamedTuple, Protocol

from cutheal.harness.machine.event_loop import EventLoop
from cutheal.harness.machine.kernel.seccomp import CallFilter, Notification, syscall
from cutheal.harness.sweep.interception.threads import inode_of, shares_our_network, thread_status

Handlers = dict[CallFilter, Callable[[Notification], object]]
"""The calls that a part of the interceptor needs to see, each with the function that answers it."""

ABANDONED_POLL_S = 0.02
"""A socket that was bound and then closed keeps its port until we notice that."""

_SOCK_TYPE_MASK = 0xF


class CallerSockets(Protocol):
    """A way to get a descriptor of another process's socket."""

    def handlers(self) -> Handlers:
        """Return the system calls that this way must answer."""

    def borrow(self, pid: int, descriptor: int, inode: int) -> int:
        """Return a descriptor of the socket, or raise OSError. Until it is closed, no FIN can be sent."""

    def release(self, inode: int) -> None:
        """Note that a socket is connected now, or about to be."""

    def close(self) -> None:
        """Release everything."""


def caller_sockets(loop: EventLoop) -> CallerSockets:
    """Return the best way that works in this process."""
    try:
        with socket.socket(socket.AF_UNIX) as sample:
            os.close(CopiedSockets().borrow(os.getpid(), sample.fileno(), 0))
    except OSError:
        return SuppliedSockets(loop)
    return CopiedSockets()


class CopiedSockets:
    """Copies descriptors with `pidfd_getfd`."""

    def handlers(self) -> Handlers:
        """Return no system calls."""
        return {}

    def borrow(self, pid: int, descriptor: int, inode: int) -> int:  # noqa: ARG002
        """Return a descriptor of the socket."""
        pidfd = syscall("pidfd_open", pid, 0)  # Some builds of Python lack `os.pidfd_open`.
        try:
            return syscall("pidfd_getfd", pidfd, descriptor, 0)
        finally:
            os.close(pidfd)

    def release(self, inode: int) -> None:
        """Do nothing, because no descriptor is kept."""

    def close(self) -> None:
        """Do nothing, because no descriptor is kept."""


class _Supplied(NamedTuple):
    our_descriptor: int
    owner_pid: int
    owner_descriptor: int


class SuppliedSockets:
    """Creates the stream sockets of the filtered processes, and keeps those that are not connected yet."""

    def __init__(self, loop: EventLoop) -> None:
        self._loop = loop
        self._unconnected: dict[int, _Supplied] = {}
        self._is_polling = False

    def handlers(self) -> Handlers:
        """Return the calls that create a stream socket or make it a server."""
        return {
            CallFilter("socket", 1, _SOCK_TYPE_MASK, socket.SOCK_STREAM): self._on_socket,
            CallFilter("bind"): self._on_bind,
            CallFilter("listen"): self._on_listen,
        }

    def borrow(self, pid: int, descriptor: int, inode: int) -> int:  # noqa: ARG002
        """Return a descriptor of the socket."""
        if inode not in self._unconnected:
            raise OSError("the socket was created elsewhere")
        return os.dup(self._unconnected[inode].our_descriptor)

    def release(self, inode: int) -> None:
        """Close our descriptor of a socket, if we have one."""
        if supplied := self._unconnected.pop(inode, None):
            os.close(supplied.our_descriptor)

    def close(self) -> None:
        """Close all of our descriptors."""
        for inode in list(self._unconnected):
            self.release(inode)

    def _on_socket(self, call: Notification) -> None:
        family, kind, protocol = map(call.int_argument, range(3))
        status = thread_status(call.thread_id)
        is_proxyable = family in (socket.AF_INET, socket.AF_INET6, socket.AF_UNIX)
        if not is_proxyable or not shares_our_network(call.thread_id):
            call.proceed()
            return
        ours = syscall("socket", family, kind | socket.SOCK_CLOEXEC, protocol)  # type: ignore[attr-defined, unused-ignore]
        try:
            theirs = call.finish_with_descriptor(ours, is_close_on_exec=bool(kind & socket.SOCK_CLOEXEC))  # type: ignore[attr-defined, unused-ignore]
        except OSError:
            os.close(ours)
            raise
        self._unconnected[os.fstat(ours).st_ino] = _Supplied(ours, status.pid, theirs)
        self._keep_polling()

    def _on_bind(self, call: Notification) -> None:
        # Programs find a free port by binding a socket and closing it. The port must be free again by now.
        self._release_abandoned()
        call.proceed()

    def _on_listen(self, call: Notification) -> None:
        self.release(inode_of(call.thread_id, call.int_argument(0)))
        call.proceed()

    def _release_abandoned(self) -> None:
        for inode, supplied in list(self._unconnected.items()):
            with suppress(OSError):
                if inode_of(supplied.owner_pid, supplied.owner_descriptor) == inode:
                    continue
            self.release(inode)

    def _keep_polling(self) -> None:
        if self._unconnected and not self._is_polling:
            self._is_polling = True
            self._loop.call_at(self._loop.now() + ABANDONED_POLL_S, self._poll)

    def _poll(self) -> None:
        self._is_polling = False
        self._release_abandoned()
        self._keep_polling()

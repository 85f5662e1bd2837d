"""Finds the endpoint that owns a local socket: its addresses give the inode, and that gives its process.

A client is attributed to an endpoint only if one of that endpoint's processes holds the socket, and counts as
external only if some other process does. In all other cases it is unidentified.

A search can take a second on a busy machine, so it runs in a thread that forwards no traffic.
"""

import os
from collections import deque
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from enum import StrEnum
from functools import partial

from msgspec import Struct

from cutheal.harness.machine.kernel import linux
from cutheal.harness.machine.loop_thread import LoopThread
from cutheal.harness.machine.sockets.sockets import SocketAddress, SocketTable

SEARCH_ATTEMPTS = 2
"""A socket may be passed from one process to another during a search, which then misses it."""

RECENT_CLIENTS_MAX = 32


class OtherClient(StrEnum):
    """The result of a lookup that did not find an endpoint."""

    EXTERNAL = "outside"
    """The process belongs to no endpoint. The test's own process is an example."""
    STARTING = "not yet known"
    """The launcher has started the process, and it is about to be registered as an endpoint."""
    GONE = "unknown"
    """The client's socket no longer exists."""
    HIDDEN = "hidden"
    """The socket exists, but we lack the permission to inspect the process that holds it."""


UNIDENTIFIED = (OtherClient.STARTING, OtherClient.GONE, OtherClient.HIDDEN)
"""Each of these may be an endpoint that is cut off."""


class _RecentClient(Struct):
    """A process that has connected before.

    Args:
        name: its endpoint, or `OtherClient.EXTERNAL`.
        pid: its process ID.
        fd_directory: an open descriptor for its /proc/PID/fd.
        last_descriptor: the number of the socket that it used last.
    """

    name: str
    pid: int
    fd_directory: int
    last_descriptor: int


class ClientLookup:
    """Identifies the client of a connection, or the sender of a datagram. Call it in the thread of `loop`."""

    def __init__(self, loop: LoopThread) -> None:
        self.pending = 0
        """The number of jobs of the searching thread. While it has any, all other attributes belong to it."""
        self._loop, self._searcher = loop, LoopThread()
        self._table = SocketTable()
        self._root_pids: Mapping[str, Sequence[int]] = {}
        self._launcher_pid = 0
        self._recent: deque[_RecentClient] = deque()
        """The most recent client is first."""

    def set_processes(self, root_pids: Mapping[str, Sequence[int]], launcher_pid: int = 0) -> None:
        """Set the root processes of each endpoint, and the launcher that has started them."""

        def adopt() -> str:
            self._root_pids, self._launcher_pid = root_pids, launcher_pid
            while self._recent:
                os.close(self._recent.pop().fd_directory)
            return ""

        self._submit(adopt, lambda _: None)

    def identify(
        self, client: SocketAddress, server: SocketAddress, protocol: int, on_result: Callable[[str], None]
    ) -> None:
        """Pass the name of the client's endpoint, or a member of `OtherClient`, to a callback, in order."""
        can_guess = self._recent and not self.pending
        if can_guess and (name := self._guess(self._table.inode(client, server, protocol))):
            on_result(name)
        else:
            self._submit(partial(self._search, client, server, protocol), on_result)

    def _submit(self, job: Callable[[], str], on_result: Callable[[str], None]) -> None:
        def run() -> None:
            name: str = OtherClient.GONE
            try:
                name = job()
            finally:
                self._loop.post(partial(finish, name))

        def finish(name: str) -> None:
            self.pending -= 1
            on_result(name)

        self.pending += 1
        self._searcher.post(run)

    def _search(self, client: SocketAddress, server: SocketAddress, protocol: int) -> str:
        inode = self._table.inode(client, server, protocol)
        if not inode:
            return OtherClient.GONE
        if name := self._guess(inode):
            return name
        for _ in range(SEARCH_ATTEMPTS):
            if name := self._search_recent_clients(inode) or self._search_all_processes(inode):
                return name
            if self._table.inode(client, server, protocol) != inode:
                return OtherClient.GONE
        return OtherClient.HIDDEN

    def _guess(self, inode: int) -> str | None:
        socket_name = linux.socket_name(inode)
        # A new socket gets the lowest free descriptor, which is usually the last one used or the next.
        for client in self._recent:
            for descriptor in (client.last_descriptor, client.last_descriptor + 1):
                if linux.descriptor_target(client.fd_directory, descriptor) == socket_name:
                    return self._promote(client, descriptor)
        return None

    def _search_recent_clients(self, inode: int) -> str | None:
        for client in self._recent:
            if holder := linux.socket_owner(inode, [client.pid]):
                _, descriptor = holder
                if linux.descriptor_target(client.fd_directory, descriptor) == linux.socket_name(inode):
                    return self._promote(client, descriptor)
        return None

    def _promote(self, client: _RecentClient, descriptor: int) -> str:
        client.last_descriptor = descriptor
        if client is not self._recent[0]:
            self._recent.remove(client)
            self._recent.appendleft(client)
        return client.name

    def _search_all_processes(self, inode: int) -> str | None:
        for endpoint, root_pids in self._root_pids.items():
            if holder := linux.socket_owner(inode, linux.with_descendants(root_pids)):
                pid, descriptor = holder
                return self._remember(endpoint, pid, descriptor, inode)
        holder = linux.socket_owner(inode, linux.all_pids())
        if holder is None:
            return None
        pid, descriptor = holder
        if self._launcher_pid and pid in linux.with_descendants([self._launcher_pid]):
            return OtherClient.STARTING
        return self._remember(OtherClient.EXTERNAL, pid, descriptor, inode)

    def _remember(self, name: str, pid: int, descriptor: int, inode: int) -> str:
        with suppress(OSError):  # the process has exited, or this is macOS
            fd_directory = linux.open_fd_directory(pid)
            if linux.descriptor_target(fd_directory, descriptor) == linux.socket_name(inode):
                self._recent.appendleft(_RecentClient(name, pid, fd_directory, descriptor))
            else:  # the pid has been reused
                os.close(fd_directory)
        if len(self._recent) > RECENT_CLIENTS_MAX:
            os.close(self._recent.pop().fd_directory)
        return name

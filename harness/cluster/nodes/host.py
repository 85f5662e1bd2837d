"""`Host`: the network namespace of a node, or of a client that faults should apply to.

A socket stays in the namespace in which it was created. So when a thread that has entered a host connects to
another one, a patched `socket` method swaps its file descriptor for one that was created inside that host.
Any client written in Python therefore connects from the host, and can resolve the other hosts' names.
"""

import os
import socket
import threading
from collections.abc import Callable, Sequence
from contextlib import AbstractContextManager, ExitStack, suppress
from functools import cache
from itertools import count
from pathlib import Path
from subprocess import CompletedProcess
from typing import Any
from weakref import WeakSet, WeakValueDictionary

from cutheal._compat.members import with_released_members
from cutheal.harness.cluster.nodes.node import Node
from cutheal.harness.machine.processes import Exit, Launch, Launcher
from cutheal.harness.network.namespaces.bypass import EnterBlock
from cutheal.harness.network.namespaces.hosts import Hosts
from cutheal.harness.programs.forms import check_argv


@with_released_members
class Host:
    """A network namespace in a cluster, as `Cluster.host` returns it.

    Example:
        client = cluster.host("client")
        with cluster.partition(["s1", client], ["s2", "s3"]):
            assert client.run(["redis-cli", "-h", "s1", "ping"]).stdout.strip() == "PONG"
            with client.enter():
                requests.get("http://s1:8000/")
    """

    def __init__(
        self, name: str, hosts: Hosts, launcher: Launcher, directory: Path, node: Node | None = None
    ) -> None:
        self.name = name
        """The host's name, which the other hosts can resolve."""
        self.address = hosts.address(name)
        """The host's IP address."""
        self._hosts = hosts
        self._launcher = launcher
        self._directory = directory
        self._node = node
        self._run_numbers = count(1)

    def __repr__(self) -> str:
        return f"<host {self.name} {self.address}>"

    def run(self, argv: Sequence[str], *, within_real_s: float = 30.0) -> "CompletedProcess[str]":
        """Run a command on the host, and wait for it. The result's `stdout` includes its standard error.

        On a node's host, the command sees the node's simulated disk.

        Example:
            assert client.run(["redis-cli", "-h", "s1", "ping"]).returncode == 0

        Raises:
            WaitTimeout: The command did not exit within `within_real_s` wall-clock seconds, and was killed.
            ProgramError: `argv` is not a list of arguments.
        """
        __tracebackhide__ = True
        if not isinstance(argv, str):
            argv = [str(argument) for argument in argv]  # Arguments may be paths.
        check_argv(argv)
        log = self._directory / f"{self.name}.run-{next(self._run_numbers)}.log"
        log.unlink(missing_ok=True)  # Another `Host` object for the same namespace may have used this number.
        command, home = self._hosts.command_on(self.name, argv)
        first: tuple[str, ...] = ()
        if home and self._node:
            home, first = self._node.lifecycle.share_disk(home)
        launch = Launch(
            name=Path(argv[0]).name,
            log_path=log,
            argv=command,
            namespaces=home,
            mount_setup=first,
            is_service=False,
        )
        process = self._launcher.spawn(launch)
        try:
            end = process.wait(within_real_s)
        finally:
            process.kill()
        return CompletedProcess(argv, _return_code(end), log.read_text(errors="backslashreplace"))

    def enter(self) -> AbstractContextManager[object]:
        """Make this thread connect to other hosts from this one, until the `with` block or the thread ends.

        This moves only Python's own sockets. Start a client that is written in C with `run`. If one connects
        inside this block, a cut that should have affected it raises `FaultNotApplied` when it is healed.

        Example:
            with client.enter(), cluster.cut(client, "s1"), pytest.raises(requests.Timeout):
                requests.get("http://s1:8000/", timeout=1)
        """
        _patch_sockets()
        restore = ExitStack()
        restore.callback(setattr, _THREAD, "host", _THREAD.host)
        restore.callback(setattr, _THREAD, "visit", _THREAD.visit)
        _ENTERED_NETWORKS[id(self._hosts)] = self._hosts
        _THREAD.host = self
        _THREAD.visit = self._hosts.bypasses.enter(self._hosts.guests.get(self.name, self.name))
        restore.callback(_THREAD.visit.end)
        return restore

    def address_of(self, name: str) -> str:
        """Return the IP address of another host. A name that is not a host's is returned unchanged.

        Example:
            client.run(["ping", "-c1", client.address_of("s1")])
        """
        return self._hosts.address(name) if name in self._hosts.names else name

    def _move_socket(self, own: socket.socket, to: Any) -> None:
        """Move a socket into this namespace if the address `to` belongs to a host of the cluster."""
        target = self._hosts.name_at(to[0]) if own.family == socket.AF_INET else None
        if target is None:
            return
        if _THREAD.visit:
            _THREAD.visit.dialed.update({(target, to[1]), (target, None)})
        descriptor = self._hosts.socket(self.name, own.family, own.type, own.proto)
        timeout = own.gettimeout()
        os.dup2(descriptor, own.fileno(), inheritable=False)
        os.close(descriptor)
        own.settimeout(timeout)  # This applies the blocking mode to the new descriptor.


class _ThreadState(threading.local):
    """The host that the current thread has entered, if any."""

    host: Host | None = None
    visit: EnterBlock | None = None


_THREAD = _ThreadState()
_PLACED_SOCKETS: WeakSet[socket.socket] = WeakSet()
"""The sockets that are already in the right namespace."""
_ENTERED_NETWORKS: WeakValueDictionary[int, Hosts] = WeakValueDictionary()
"""The networks in which some thread has entered a host."""


@cache
def _patch_sockets() -> None:
    """Make name resolution and Python's sockets use the host of the calling thread. This runs only once."""
    original_getaddrinfo: Callable[..., Any] = socket.getaddrinfo

    def getaddrinfo(host: Any, *args: Any, **kwargs: Any) -> Any:
        address = _THREAD.host.address_of(host) if _THREAD.host else host
        if _THREAD.visit and address != host:
            port = str(args[0] if args else kwargs.get("port"))
            number = int(port) if port.isdecimal() else 0
            _THREAD.visit.resolved.add((host, number or None))
        return original_getaddrinfo(address, *args, **kwargs)

    socket.getaddrinfo = getaddrinfo
    for name in ("connect", "connect_ex", "sendto"):
        setattr(socket.socket, name, _from_current_host(getattr(socket.socket, name)))


def _from_current_host(method: Callable[..., Any]) -> Callable[..., Any]:
    """Wrap a socket method whose last argument is an address, so that it first moves the socket."""

    def patched(sock: socket.socket, *arguments: Any) -> Any:
        if _THREAD.host is not None and sock not in _PLACED_SOCKETS:
            _THREAD.host._move_socket(sock, arguments[-1])  # noqa: SLF001 - a part of Host
            _PLACED_SOCKETS.add(sock)
        try:
            return method(sock, *arguments)
        finally:  # A non-blocking connect raises, but still connects.
            if _THREAD.host is None and sock.family == socket.AF_INET and sock.type == socket.SOCK_STREAM:
                _record_outside_connection(sock, arguments)

    return patched


def _record_outside_connection(sock: socket.socket, arguments: Sequence[Any]) -> None:
    """Record a connection of a thread outside the hosts, so that it is not taken for a C client's."""
    with suppress(OSError, TypeError, IndexError):  # The call itself has failed.
        for reference in _ENTERED_NETWORKS.valuerefs():  # a copy, because another thread may enter a host
            if (hosts := reference()) and (target := hosts.name_at(arguments[-1][0])):
                hosts.bypasses.note_python_socket(target, sock.getsockname()[1])


def _return_code(end: Exit) -> int:
    """Return the exit status or, as `subprocess` does, the negated number of the signal."""
    return end.status if end.status is not None else -(end.signal or 0)

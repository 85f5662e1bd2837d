"""Makes the Python sockets of a thread connect from the host that it has entered.

A socket stays in the namespace in which it was created. So when such a thread connects to another host, a
patched `socket` method swaps its file descriptor for one that was created inside the entered host. Any client
written in Python therefore connects from that host, and can resolve the other hosts' names.

What cutheal observes must not pass through faults. Its own checks therefore leave the host while they run.
The client behind `node.api` is called by the test itself, and may connect at any time, so its connections are
recognized by the call stack. Otherwise its pool would keep them, and later checks would use them.
"""

import gc
import os
import socket
import sys
import threading
from collections.abc import Callable, Iterator, Sequence
from contextlib import AbstractContextManager, ExitStack, contextmanager, nullcontext, suppress
from contextvars import ContextVar
from functools import cache
from traceback import walk_stack
from types import FunctionType, ModuleType
from typing import TYPE_CHECKING, Any, NamedTuple, Protocol
from weakref import WeakSet, WeakValueDictionary

if TYPE_CHECKING:
    from cutheal.harness.network.namespaces.hosts.bypass import EnterBlock
    from cutheal.harness.network.namespaces.hosts.hosts import Hosts


PARTS_DEPTH = 3
"""How many references away from a client its parts are, such as the connection pool of a wrapped client."""

PARTS_MAX = 2000


class ApiHolder(Protocol):
    """Holds the client that is a node's `api`."""

    @property
    def current(self) -> object:
        """The client, or None if there is none now."""


API_HOLDERS: WeakSet[ApiHolder] = WeakSet()
"""The holders whose clients never connect from an entered host."""


class _Entered(NamedTuple):
    hosts: Hosts
    name: str
    visit: EnterBlock


class _ThreadState(threading.local):
    entered: _Entered | None = None


_THREAD = _ThreadState()
_IS_OBSERVING: ContextVar[bool] = ContextVar("is_observing", default=False)
_PLACED_SOCKETS: WeakSet[socket.socket] = WeakSet()
"""The sockets that are already in the right namespace."""
_ENTERED_NETWORKS: WeakValueDictionary[int, Hosts] = WeakValueDictionary()
"""The networks in which some thread has entered a host."""


def enter_host(hosts: Hosts, name: str) -> AbstractContextManager[object]:
    """Make this thread connect from a host at once, and return a context manager that undoes that."""
    _patch_sockets()
    restore = ExitStack()
    restore.callback(setattr, _THREAD, "entered", _THREAD.entered)
    _ENTERED_NETWORKS[id(hosts)] = hosts
    visit = hosts.bypasses.enter(hosts.guests.get(name, name))
    _THREAD.entered = _Entered(hosts, name, visit)
    restore.callback(visit.end)
    return restore


def from_this_host[T](function: Callable[[], T]) -> Callable[[], T]:
    """Wrap the function of another thread, so that it connects from the host that this thread has entered."""
    entered = _THREAD.entered

    def call() -> T:
        with enter_host(entered.hosts, entered.name) if entered else nullcontext():
            return function()

    return call


@contextmanager
def outside_hosts() -> Iterator[None]:
    """Leave the host that this thread has entered, if any, for the duration of a block."""
    entered, _THREAD.entered = _THREAD.entered, None
    token = _IS_OBSERVING.set(True)
    try:
        with entered.visit.interrupted() if entered else nullcontext():
            yield
    finally:
        _THREAD.entered = entered
        _IS_OBSERVING.reset(token)


def is_own_call() -> bool:
    """Return whether the caller is one of cutheal's own checks, or the client behind some `node.api`."""
    return _IS_OBSERVING.get() or _is_called_by_an_api()


@cache
def _patch_sockets() -> None:
    """Make name resolution and Python's sockets use the host of the calling thread. This runs only once."""
    original_getaddrinfo: Callable[..., Any] = socket.getaddrinfo

    def getaddrinfo(host: Any, *args: Any, **kwargs: Any) -> Any:
        entered = _THREAD.entered
        if entered is None or host not in entered.hosts.names:
            return original_getaddrinfo(host, *args, **kwargs)
        port = str(args[0] if args else kwargs.get("port"))
        number = int(port) if port.isdecimal() else 0
        entered.visit.resolved.add((host, number or None))
        return original_getaddrinfo(entered.hosts.address(host), *args, **kwargs)

    socket.getaddrinfo = getaddrinfo
    for name in ("connect", "connect_ex", "sendto"):
        setattr(socket.socket, name, _from_current_host(getattr(socket.socket, name)))


def _from_current_host(method: Callable[..., Any]) -> Callable[..., Any]:
    """Wrap a socket method whose last argument is an address, so that it first moves the socket."""

    def patched(sock: socket.socket, *arguments: Any) -> Any:
        entered = _THREAD.entered
        is_outside = entered is None
        if entered is not None and sock not in _PLACED_SOCKETS:
            if sock.family == socket.AF_INET and (primary := entered.hosts.primaries.get(arguments[-1][0])):
                arguments = (*arguments[:-1], (entered.hosts.address(primary.target), arguments[-1][1]))
            is_outside = not _move_socket(entered, sock, arguments[-1])
            _PLACED_SOCKETS.add(sock)
        try:
            return method(sock, *arguments)
        finally:  # A non-blocking connect raises, but still connects.
            if is_outside and sock.family == socket.AF_INET and sock.type == socket.SOCK_STREAM:
                _record_outside_connection(sock, arguments)

    return patched


def _move_socket(entered: _Entered, own: socket.socket, to: Any) -> bool:
    """Move a socket into the entered host if it is the test's and leads to a host. Return whether it was."""
    target = entered.hosts.name_at(to[0]) if own.family == socket.AF_INET else None
    if target is None or _is_called_by_an_api():
        return False
    entered.visit.dialed.update({(target, to[1]), (target, None)})
    place_socket(entered.hosts, entered.name, own)
    return True


def place_socket(hosts: Hosts, name: str, own: socket.socket) -> None:
    """Swap the descriptor of an unconnected socket for one that was created inside a host."""
    descriptor = hosts.socket(name, own.family, own.type, own.proto)
    timeout = own.gettimeout()
    os.dup2(descriptor, own.fileno(), inheritable=False)
    os.close(descriptor)
    own.settimeout(timeout)  # This applies the blocking mode to the new descriptor.


def _is_called_by_an_api() -> bool:
    """Return whether the call stack has a method of some `node.api`, or of one of its parts."""
    callers = set()
    for frame, _ in walk_stack(sys._getframe()):  # noqa: SLF001 - it is documented despite its name
        callers.add(id(frame.f_code))
        if frame.f_code.co_varnames[:1] == ("self",) and "self" in frame.f_locals:
            callers.add(id(frame.f_locals["self"]))
    clients = [holder.current for holder in list(API_HOLDERS)]
    return any(not callers.isdisjoint(_parts_of(client)) for client in clients if client is not None)


def _parts_of(client: object) -> set[int]:
    """Return the IDs of a client and of the objects that it consists of."""
    if isinstance(client, FunctionType):
        return {id(client.__code__)}
    parts = {id(client)}
    level = [client]
    for _ in range(PARTS_DEPTH):
        referents = gc.get_referents(*level)[:PARTS_MAX]
        shared_kinds = set(filter(_is_shared, set(map(type, referents))))
        level = [part for part in referents if type(part) not in shared_kinds]
        parts.update(map(id, level))
    return parts


def _is_shared(kind: type) -> bool:
    """Return whether a client's part of this type may just as well run the test's own clients."""
    package = kind.__module__.partition(".")[0]
    if package in ("asyncio", "_asyncio", "_pytest", "concurrent", "uvloop"):
        return True
    return issubclass(kind, type | ModuleType | FunctionType | threading.Thread)


def _record_outside_connection(sock: socket.socket, arguments: Sequence[Any]) -> None:
    """Record a connection from outside the hosts, so that it is not taken for a C client's."""
    with suppress(OSError, TypeError, IndexError):  # The call itself has failed.
        for reference in _ENTERED_NETWORKS.valuerefs():  # a copy, because another thread may enter a host
            if (hosts := reference()) and (target := hosts.name_at(arguments[-1][0])):
                hosts.bypasses.note_python_socket(target, sock.getsockname()[1])

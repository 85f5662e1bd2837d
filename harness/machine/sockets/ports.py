"""Reserves loopback ports from before a node starts until its cluster is gone."""

import errno
import os
import socket
from collections.abc import Iterable, Iterator
from contextlib import AbstractContextManager, ExitStack, contextmanager, suppress
from ipaddress import IPv4Address

from cutheal.harness.machine.kernel import linux
from cutheal.harness.machine.processes.process_errors import ProcessesSurvived
from cutheal.harness.machine.sockets.port_holders import bind_reusable, hold_port
from cutheal.outcomes.errors import CuthealError

HOST = "127.0.0.1"
ADDRESS_ATTEMPTS = 20

CONNECT_REAL_S = 1.0
"""A loopback connection succeeds immediately unless the machine is badly overloaded."""


class NoPortsLeft(CuthealError):
    """The kernel has no free ephemeral port."""


class PortTaken(NoPortsLeft):
    """The requested port is not available. The message names the process that uses it."""


class Reservations(AbstractContextManager["Reservations"]):
    """A set of reserved addresses.

    Example:
        with Reservations() as ports:
            first, second = ports.reserve(2)
    """

    def __init__(self) -> None:
        self._sockets: dict[str, socket.socket] = {}
        self._released: set[str] = set()
        self._wanted: list[tuple[int, str]] = []
        """What is left of the reservations that `repeating` was given."""
        self._made: list[tuple[int, str]] | None = None
        """The reservations of the current `repeating` block, if there is one."""

    def __exit__(self, *_: object) -> None:
        self.close()

    @property
    def addresses(self) -> list[str]:
        """All reserved addresses as "HOST:PORT", sorted as strings."""
        return sorted(self._sockets)

    def reserve(self, count: int, port: int = 0) -> list[str]:
        """Reserve `count` addresses, and return them sorted as strings, which is nodecore's ring order.

        By default they are ephemeral ports on 127.0.0.1. With `port`, they are that port on different
        loopback addresses, such as "127.41.7.9:7000". If the call fails, it reserves nothing.

        Raises:
            NoPortsLeft: The ephemeral ports are exhausted.
            PortTaken: `port` is in use or privileged.
        """
        reserved: dict[str, socket.socket] = {}
        try:
            for _ in range(count):
                address, holder = self._bind(port)
                reserved[address] = holder
        except OSError as error:
            for holder in reserved.values():
                holder.close()
            if port and error.errno in (errno.EADDRINUSE, errno.EACCES):
                raise PortTaken(_explain_unavailable(port, error)) from error
            if error.errno != errno.EADDRINUSE:
                raise
            raise NoPortsLeft(f"no ephemeral port left on {HOST} after {len(reserved)} of {count}") from error
        self._sockets.update(reserved)
        self._released.difference_update(reserved)
        return sorted(reserved)

    @contextmanager
    def repeating(self, earlier: Iterable[tuple[int, str]]) -> Iterator[list[tuple[int, str]]]:
        """List the reservations of a block, each with the `port` that was asked for.

        Given such a list, the block gets the same addresses in the same order, as far as they are free.
        """
        self._wanted, self._made = list(earlier), []
        try:
            yield self._made
        finally:
            self._wanted, self._made = [], None

    def _bind(self, port: int) -> tuple[str, socket.socket]:
        bound = None
        if wanted := next((entry for entry in self._wanted if entry[0] == port), None):
            self._wanted.remove(wanted)
            bound = None if wanted[1] in self._sockets else _bind_again(wanted[1])
        address, holder = bound or (_bind_fixed_port(port) if port else _bind_ephemeral_port())
        if self._made is not None:
            self._made.append((port, address))
        return address, holder

    def release(self, addresses: Iterable[str]) -> None:
        """Release these addresses. Raises ValueError if one of them is not reserved here."""
        addresses = list(addresses)
        unknown = [address for address in addresses if address not in self._sockets]
        if unknown:
            raise ValueError(f"not reserved here: {', '.join(unknown)}; reserved are {self.addresses}")
        for address in addresses:
            self._sockets.pop(address).close()
        self._released.update(addresses)

    def pop_released(self) -> set[str]:
        """Return the addresses that were released since the last call and have not been reserved again."""
        released, self._released = self._released, set()
        return released

    def close(self) -> None:
        """Release all addresses."""
        self.release(self.addresses)


def check_refused(addresses: Iterable[str]) -> None:
    """Raise ProcessesSurvived if any of these addresses still accepts connections.

    A server outside the node's process tree, for example in a container, survives the kill of its command.
    """
    servers = []
    for address in dict.fromkeys(addresses):
        host, _, port = address.rpartition(":")
        if accepts(host, int(port)):
            servers.append(f"{linux.listener(int(port))}, which serves {address}")
    if servers:
        raise ProcessesSurvived(tuple(servers))


def accepts(host: str, port: int, within_real_s: float = CONNECT_REAL_S) -> bool:
    """Return whether a TCP connection to this address succeeds. The connection is closed immediately."""
    try:
        socket.create_connection((host, port), within_real_s).close()
    except OSError:
        return False
    return True


def _bind_again(address: str) -> tuple[str, socket.socket] | None:
    """Hold a loopback address that an earlier run had. Return None if it is taken, or is no such address."""
    host, _, port = address.rpartition(":")
    with suppress(OSError, ValueError, OverflowError):
        if IPv4Address(host).is_loopback and int(port):
            return address, hold_port(host, int(port))[1]
    return None


def _bind_fixed_port(port: int) -> tuple[str, socket.socket]:
    """Bind to this port on a random address in 127.0.0.0/8 where it is still free."""
    for _ in range(ADDRESS_ATTEMPTS):
        second, third, fourth = os.urandom(3)
        host = f"127.{second | 1}.{third}.{fourth | 1}"  # Odd octets rule out 127.0.0.1 and x.x.x.0.
        try:
            with socket.socket() as probe:
                probe.bind((host, port))  # Without SO_REUSEADDR, this also detects another reservation.
            return f"{host}:{port}", bind_reusable(socket.socket(), (host, port))
        except OSError as error:
            if error.errno != errno.EADDRINUSE:
                raise
    raise OSError(errno.EADDRINUSE, os.strerror(errno.EADDRINUSE))


def _explain_unavailable(port: int, error: OSError) -> str:
    if error.errno == errno.EACCES:
        return f"port {port} is privileged; use a port from 1024, or netns=True"
    return f"port {port} is in use by {linux.listener(port)}; stop it, or use another port"


def _bind_ephemeral_port() -> tuple[str, socket.socket]:
    """Hold any free port. Python sockets are close-on-exec, so no node inherits it."""
    with ExitStack() as rejected:  # These stay bound for now, so that the kernel chooses other ports.
        while True:
            port, holder = hold_port(HOST)
            if not _is_used_for_udp(port):
                return f"{HOST}:{port}", holder
            rejected.enter_context(holder)


def _is_used_for_udp(port: int) -> bool:
    """An advertised address serves TCP and UDP, whose ports the kernel assigns independently."""
    try:
        with socket.socket(type=socket.SOCK_DGRAM) as probe:
            probe.bind((HOST, port))
    except OSError as error:
        return error.errno == errno.EADDRINUSE
    return False

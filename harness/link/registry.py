"""All links of one test process, and the proxy that carries them.

A link keeps its address for the whole session and works again after each test. An application that was
configured once, or a connection pool that is still open, can therefore be used by the next test.

`ServerLinks` owns one `SharedLink` for each server. Every call of the fixture wraps that in a new
`ServerLink`, which heals only the faults that were injected through it.
"""

import shutil
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from functools import partial
from itertools import count
from pathlib import Path
from tempfile import mkdtemp
from typing import Any

from cutheal.harness.faults.cut import PORT_MAX
from cutheal.harness.faults.idle_faults import idle_faults
from cutheal.harness.link.address import ServerAddress, format_address, parse_server
from cutheal.harness.link.injector import FaultInjector, LinkFault
from cutheal.harness.link.link import ServerLink
from cutheal.harness.link.proxy import commands
from cutheal.harness.link.proxy.active_rule import DROPPING_KINDS
from cutheal.harness.link.proxy.commands import Message
from cutheal.harness.link.proxy_process import ProxyProcess
from cutheal.harness.link.shared_link import SharedLink
from cutheal.harness.machine.sockets.allowed_users import take_refusals
from cutheal.harness.machine.sockets.ports import PortTaken
from cutheal.harness.network.forwarding.relay import SocketAddress
from cutheal.harness.network.proxies.toxiproxy_api import LinkServerDied
from cutheal.outcomes.verdicts import Observation

__tracebackhide__ = True  # pytest would print the arguments of these functions, and with them a password

LOOPBACK = "127.0.0.1"


class ServerLinks:
    """Creates links on demand, and closes them all at the end of the session.

    Args:
        on_limitation: called with an explanation when a fault should drop packets and cannot.
        drop_packets: False makes the proxy behave as on a system that cannot drop packets.
        allowed_users: the further accounts that may connect to the links.
    """

    def __init__(
        self,
        *,
        on_limitation: Callable[[str], None] = lambda _: None,
        drop_packets: bool = True,
        allowed_users: tuple[int, ...] = (),
    ) -> None:
        self._on_limitation = on_limitation
        # The path of a Unix socket is limited to about 100 bytes, so this directory is not the run's.
        self._directory = Path(mkdtemp(prefix="link-"))
        self._start_proxy = partial(
            ProxyProcess, self._directory, drop_packets=drop_packets, allowed_users=allowed_users
        )
        self._proxy = self._start_proxy()
        self._ids = count(1)
        self._links: list[SharedLink] = []
        self._injectors: list[FaultInjector] = []
        self.cuts: list[LinkFault] = []
        """Every fault that has been injected so far."""

    @property
    def pid(self) -> int:
        """The process ID of the proxy."""
        return self._proxy.pid

    def why_no_packet_drop(self) -> str | None:
        """Return why this system cannot drop packets, or None if it can."""
        reason: str | None = self._execute(commands.DescribeLimits())
        return reason

    @contextmanager
    def open(
        self, server: object, *, name: str | None = None, port: int | None = None
    ) -> Iterator[ServerLink]:
        """Provide the link to a server, and heal the faults injected through it afterwards.

        Raises:
            ValueError: an argument is invalid.
            NoServer: the server does not accept connections.
            PortTaken: `port` is in use.
        """
        if name is not None and not (name and str(name).isprintable()):
            raise ValueError(f"link: name: expected a non-empty string, got {name!r}")
        if port is not None and (type(port) is not int or not 0 <= port <= PORT_MAX):
            raise ValueError(f"link: port: expected an integer from 0 to {PORT_MAX}, got {port!r}")
        named = parse_server(server)
        resolved = named.resolve()
        link = self._find(resolved, name, port) or self._create(resolved, name, port)
        injector = FaultInjector(link, str(named), partial(self._on_inject, link))
        self._injectors.append(injector)
        try:
            yield ServerLink(named, _client_address(link, named), injector, self.cuts)
        finally:
            self._injectors.remove(injector)
            injector.close()

    def review(self, since: float) -> Iterator[Observation]:
        """Return the observations about the faults that were injected after a CLOCK_MONOTONIC time."""
        faults = [fault for fault in self.cuts if fault.active_since >= since]
        if self._proxy.is_running:  # otherwise the fixture reports its death when it heals
            for fault in faults:
                fault.await_traffic()
            for injector in self._injectors:
                injector.count_traffic()
        return idle_faults(faults, has_nemesis_stopped_node=False)

    def take_refusals(self) -> list[Observation]:
        """Observe the users whose connections were refused since the last call."""
        return take_refusals(self._directory)

    def messages_since(self, time_ns: int) -> dict[str, list[Message]]:
        """Return the requests and replies around the faults since a CLOCK_MONOTONIC time, by link."""
        messages: dict[str, list[Message]] = {}
        for link in self._links if self._proxy.is_running else ():
            if recorded := self._execute(commands.ReadTranscript(link.id, time_ns)):
                messages.setdefault(link.label, []).extend(recorded)
        return messages

    def close(self) -> None:
        """End the proxy, which closes every link."""
        self._proxy.close()
        shutil.rmtree(self._directory, ignore_errors=True)

    def _on_inject(self, link: SharedLink, fault: LinkFault) -> None:
        self.cuts.append(fault)
        if fault.cut.kind in DROPPING_KINDS:
            reason = "a Unix socket has no packets" if link.port is None else self.why_no_packet_drop()
            if reason is not None:
                self._on_limitation(
                    f"{reason}, so {fault.cut} only stops forwarding: connecting still succeeds, and TCP "
                    "keepalive and TCP_USER_TIMEOUT do not fire"
                )

    def _find(self, server: SocketAddress, name: str | None, port: int | None) -> SharedLink | None:
        wants_unix = isinstance(server, str) and port is None
        for link in self._links:
            has_port = (link.port is None) == wants_unix and port in (None, 0, link.port)
            if (link.server, link.name) == (server, name) and has_port:
                return link
        return None

    def _create(self, server: SocketAddress, name: str | None, port: int | None) -> SharedLink:
        link = SharedLink(id=next(self._ids), server=server, name=name, execute=self._execute)
        address: SocketAddress = (LOOPBACK, port or 0)
        if isinstance(server, str) and port is None:
            # The socket keeps its file name, because libpq derives that from the port.
            directory = self._directory / str(link.id)
            directory.mkdir()
            address = str(directory / Path(server).name)
        if port:
            self._free_port(port)
        try:
            link.listen(address)
        except OSError as error:
            self._execute(commands.CloseLink(link.id))
            raise PortTaken(f"link: cannot listen on {format_address(address)}: {error}") from None
        self._links.append(link)
        return link

    def _free_port(self, port: int) -> None:
        """Close the link that an earlier test has left on this port, probably to a server that is gone."""
        for link in self._links:
            if link.port == port and any(injector.link is link for injector in self._injectors):
                raise PortTaken(f"link: port {port} is in use by the link to {link.label}")
            if link.port == port:
                self._links.remove(link)
                self._execute(commands.CloseLink(link.id))
                return

    def _execute(self, command: commands.Command) -> Any:
        try:
            return self._proxy.execute(command)
        except LinkServerDied as died:
            self._proxy.close()
            self._proxy = self._start_proxy()
            for link in self._links:
                link.restore(self._proxy.execute)
            raise LinkServerDied(
                f"{died}; it was replaced, and all connections through links were closed"
            ) from None


def _client_address(link: SharedLink, server: ServerAddress) -> SocketAddress:
    """Return where clients connect. A name for loopback is kept, so that its certificate still verifies."""
    if link.port is None or isinstance(server.endpoint, str):
        return link.addresses[0]
    addresses = [(ip, link.port) for ip in server.loopback_ips()]
    for address in addresses:
        with suppress(OSError):  # `localhost` resolves to ::1 even where IPv6 is turned off
            link.listen(address)
    if any(address in link.addresses for address in addresses):
        return server.endpoint[0], link.port
    return link.addresses[0]

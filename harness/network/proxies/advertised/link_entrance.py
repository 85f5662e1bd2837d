"""Notices when a node gets around a cut through the link of another node, whose address it has been told.

Such a connection may last for a millisecond, so polling would miss it, and the proxy backend cannot say which
process has connected. So each link has a relay in front of it, which looks its clients up during a cut.
"""

import socket
from collections.abc import Mapping
from collections.abc import Set as AbstractSet

from cutheal.harness.machine.event_loop import EventLoop
from cutheal.harness.machine.sockets.sockets import SocketAddress
from cutheal.harness.network.forwarding.message_log import MessageLog
from cutheal.harness.network.forwarding.tcp_forwarder import TcpForwarder, ignore_data
from cutheal.harness.network.proxies.advertised.address_proxies import AdvertisedAddress, TcpAddressProxy
from cutheal.harness.network.proxies.advertised.client_lookup import ClientLookup


class LinkEntrance(TcpAddressProxy):
    """Relays every client to the link from `only_client` to `node`."""

    def __init__(
        self, loop: EventLoop, lookup: ClientLookup, log: MessageLog, address: AdvertisedAddress
    ) -> None:
        super().__init__(loop, lookup, log, address)
        self._is_recorded = address.is_recorded
        self._client_addresses: dict[TcpForwarder, SocketAddress] = {}
        self._barred: list[str] = []
        self._intruders: set[str] = set()

    def set_cuts(self, effects_by_source: Mapping[str, AbstractSet[str]]) -> None:
        """Adopt the effects on all links to the node. A client may share this link if it escapes none."""
        own = effects_by_source.get(self.only_client, frozenset())
        self._barred = [source for source, effects in effects_by_source.items() if not effects <= own]
        for address in self._client_addresses.values():
            self._check(address)

    def take_intruders(self) -> list[str]:
        """Return the endpoints that have bypassed a cut through this link since the last call."""
        intruders, self._intruders = self._intruders, set()
        return sorted(intruders)

    def _accept(self, client: socket.socket, address: SocketAddress) -> None:
        self._check(address)
        on_data = self._log.recorder(self.only_client, self.node) if self._is_recorded else ignore_data
        connection = self._register(client, self.only_client, on_data)
        self._client_addresses[connection] = address
        connection.connect(self.upstream)

    def _check(self, address: SocketAddress) -> None:
        if self._barred and (name := self._lookup.find_among(self._barred, address, self.listen)):
            self._intruders.add(name)

    def _forget(self, connection: TcpForwarder) -> None:
        super()._forget(connection)
        self._client_addresses.pop(connection, None)

"""Detects connections that lead around a cut, by polling the sockets of the endpoints.

A connection is reported if its two sockets belong to endpoints that are cut off from each other, or if it
leads to a link that its endpoint must not borrow. One that opens and closes between two polls is missed, so
the user's nodes are also watched by `node_destinations`.
"""

from collections.abc import Collection, Mapping, Sequence
from typing import NamedTuple

from cutheal.harness.machine.kernel.linux import with_descendants
from cutheal.harness.machine.sockets.sockets import Socket, SocketAddress, SocketTable, inodes_of

EndpointPair = frozenset[str]

Barred = Mapping[str, Mapping[str, str]]
"""For each endpoint, the addresses by which it would get around a cut, each with the node behind it."""


class Bypass(NamedTuple):
    """A connection from `source` to `address`, which leads to `target`."""

    source: str
    target: str
    address: str


class BypassDetector:
    """Collects the connections that bypass a cut.

    Example:
        detector.watch({"s1": [71], "s2": [72]}, {frozenset(("s1", "s2"))}, {})
        detector.poll()
        bypasses = detector.take_bypasses()
    """

    def __init__(self, table: SocketTable) -> None:
        self.cut_pairs: Collection[EndpointPair] = frozenset()
        """The endpoints that are cut off from each other in at least one direction."""
        self._table = table
        self._root_pids: Mapping[str, Sequence[int]] = {}
        self._barred: Barred = {}
        self._owners: Mapping[int, str] = {}
        """The endpoint that held each socket, by inode, at the last poll."""
        self._pids: list[int] = []
        """The processes of all endpoints at the last poll."""
        self._checked: set[Socket] = set()
        self._bypasses: dict[Socket, Bypass] = {}

    def watch(
        self, root_pids: Mapping[str, Sequence[int]], cut_pairs: Collection[EndpointPair], barred: Barred
    ) -> None:
        """Set the root processes of each endpoint, and the connections that must not exist."""
        self._root_pids, self._barred = root_pids, barred
        self.cut_pairs = cut_pairs
        self._owners = {}
        self._checked.clear()

    def poll(self) -> None:
        """Check the connections that are new since the last poll."""
        if not self.cut_pairs:
            return
        # Listing all sockets of the machine is slow, so do it only if an endpoint has a new one. Accepting a
        # connection creates a socket too.
        previous_owners = self._owners
        self._owners = self._find_owners()
        if self._owners.keys() <= previous_owners.keys():
            return
        sockets = self._table.connected(among=self._pids)
        self._checked.intersection_update(sockets)
        unchecked = [sock for sock in sockets if sock not in self._checked]
        if unchecked:
            self._check(unchecked, sockets)

    def take_bypasses(self) -> list[Bypass]:
        """Return the bypasses that were found since the last call."""
        bypasses = list(self._bypasses.values())
        self._bypasses.clear()
        return bypasses

    def describe_ports(self) -> list[tuple[str, str, SocketAddress, SocketAddress]]:
        """Return the endpoint, the protocol and both addresses of each listener and UDP socket in a cut."""
        if not self.cut_pairs:
            return []
        sockets = {
            "tcp": self._table.listening(among=self._pids),
            "udp": self._table.datagram_sockets(self._pids),
        }
        return [
            (self._owners[sock.inode], protocol, sock.local, sock.remote)
            for protocol, found in sockets.items()
            for sock in found
            if sock.inode in self._owners
        ]

    def _find_owners(self) -> dict[int, str]:
        trees = {name: with_descendants(pids) for name, pids in self._root_pids.items()}
        self._pids = [pid for tree in trees.values() for pid in tree]
        return {inode: name for name, tree in trees.items() for inode in inodes_of(tree)}

    def _check(self, unchecked: Sequence[Socket], all_sockets: Collection[Socket]) -> None:
        by_addresses = {(sock.local, sock.remote): sock for sock in all_sockets}
        owners = {**self._owners, **self._find_owners()}  # sockets may have come or gone during the listing
        listening_ports = {sock.local[1] for sock in self._table.listening(among=self._pids)}
        for sock in unchecked:
            source, address = owners.get(sock.inode, ""), "{}:{}".format(*sock.remote)
            peer = by_addresses.get((sock.remote, sock.local))
            if target := self._barred.get(source, {}).get(address):
                self._bypasses[sock] = Bypass(source, target, address)
            elif peer is None or not (sock.inode and peer.inode):
                continue  # one end is closed or not accepted yet, so leave it to the next poll
            elif sock.remote[1] in listening_ports:
                target = owners.get(peer.inode, "")
                if frozenset((source, target)) in self.cut_pairs:
                    self._bypasses[sock] = Bypass(source, target, address)
            self._checked.add(sock)

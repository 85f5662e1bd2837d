"""Detects direct connections between endpoints that are cut off from each other, by polling their sockets.

A connection is reported only if both of its sockets belong to such endpoints. Connections through links, and
those of observers, always have another process at one end. A connection that opens and closes between two
polls is missed, so an empty result proves nothing.
"""

from collections.abc import Collection, Mapping, Sequence
from typing import NamedTuple

from cutheal.harness.machine.kernel.linux import with_descendants
from cutheal.harness.machine.sockets.sockets import Socket, SocketTable, inodes_of

EndpointPair = frozenset[str]


class Bypass(NamedTuple):
    """A direct connection from `source` to `target`, which listens on `address`."""

    source: str
    target: str
    address: str


class BypassDetector:
    """Collects the connections that bypass a cut.

    Example:
        detector.watch({"s1": [71], "s2": [72]}, {frozenset(("s1", "s2"))})
        detector.poll()
        bypasses = detector.take_bypasses()
    """

    def __init__(self, table: SocketTable) -> None:
        self.cut_pairs: Collection[EndpointPair] = frozenset()
        """The endpoints that are cut off from each other in at least one direction."""
        self._table = table
        self._root_pids: Mapping[str, Sequence[int]] = {}
        self._owners: Mapping[int, str] = {}
        """The endpoint that held each socket, by inode, at the last poll."""
        self._pids: list[int] = []
        """The processes of all endpoints at the last poll."""
        self._checked: set[Socket] = set()
        self._bypasses: dict[Socket, Bypass] = {}

    def watch(self, root_pids: Mapping[str, Sequence[int]], cut_pairs: Collection[EndpointPair]) -> None:
        """Set the root processes of each endpoint, and the pairs that must not be connected."""
        self._root_pids = root_pids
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

    def _find_owners(self) -> dict[int, str]:
        trees = {name: with_descendants(pids) for name, pids in self._root_pids.items()}
        self._pids = [pid for tree in trees.values() for pid in tree]
        return {inode: name for name, tree in trees.items() for inode in inodes_of(tree)}

    def _check(self, unchecked: Sequence[Socket], all_sockets: Collection[Socket]) -> None:
        by_addresses = {(sock.local, sock.remote): sock for sock in all_sockets}
        owners = {**self._owners, **self._find_owners()}  # sockets may have come or gone during the listing
        listening_ports = {sock.local[1] for sock in self._table.listening(among=self._pids)}
        for sock in unchecked:
            peer = by_addresses.get((sock.remote, sock.local))
            if peer is None or not (sock.inode and peer.inode):
                continue  # one end is closed or not accepted yet, so leave it to the next poll
            self._checked.add(sock)
            source = owners.get(sock.inode)
            target = owners.get(peer.inode)
            if source is None or target is None:
                continue
            host, port = sock.remote
            if frozenset((source, target)) in self.cut_pairs and port in listening_ports:
                self._bypasses[sock] = Bypass(source, target, f"{host}:{port}")

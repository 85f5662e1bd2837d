"""What the clients of a system have sent to its nodes, apart from the servers' and cutheal's own traffic."""

from collections import Counter

from cutheal.harness.cluster.roster import Roster
from cutheal.harness.machine.sockets.sockets import SocketTable
from cutheal.harness.network.namespaces.bypass import ForwardedConnection
from cutheal.harness.network.namespaces.switch_faults import switch_must_respond
from cutheal.harness.programs.part import Part


class ClientTraffic:
    """Asks the port forwarder about clients outside the hosts, and the switch about those on a host."""

    def __init__(self, roster: Roster, part: Part) -> None:
        self._hosts = roster.links.require_hosts(str(part))
        self._nodes = roster.nodes_of(part)
        self._own = {name: roster.own_connections[name] for name in part.programs}

    @property
    def is_known(self) -> bool:
        """Whether cutheal can tell its own connections from those of the clients."""
        return any(own.are_known for own in self._own.values())

    def connections(self) -> list[ForwardedConnection]:
        """Return the connections that the test's process and its subprocesses have made, also closed ones."""
        with switch_must_respond():
            forwarded = self._hosts.forwarded_since(0)
        return [
            connection
            for name, own in self._own.items()
            for connection in own.others(seen for seen in forwarded if seen.target == name)
        ]

    def packets(self) -> Counter[str]:
        """Return how many packets other nodes and client hosts have sent to each node so far."""
        with switch_must_respond():
            pairs = self._hosts.switch.counts().pairs
        packets = Counter[str]()
        for (source, target), counts in pairs.items():
            if target in self._own and source not in (*self._own, self._hosts.test_host):
                packets[target] += counts.passed + counts.lost
        return packets

    def open_connections(self) -> Counter[str]:
        """Return how many connections clients hold to each node. A silent node never learns of a close."""
        with SocketTable() as table:
            held_ports = {client.local[1] for client in table.connected() if client.inode}
        held = Counter(
            seen.target for seen in self.connections() if seen.is_open and seen.client_port in held_ports
        )
        for host in set(self._hosts.names) - {*self._own, self._hosts.test_host}:
            with switch_must_respond():
                held.update(peer for peer in self._hosts.peers_of(host) if peer and peer in self._own)
        return held

    def has_used_api(self, since: float) -> bool:
        """Return whether the test itself has used the `api` of a node since a CLOCK_MONOTONIC time."""
        return any(node.state.client.own_requests.since(round(since * 1e9)) for node in self._nodes)

"""What the clients of a system have sent to its nodes, apart from the servers' and cutheal's own traffic."""

import os
from collections import Counter
from collections.abc import Iterator

from cutheal.execution.clock import monotonic
from cutheal.harness.cluster.drills.verdict.observations import SUBPROCESS, TEST_PROCESS, OpenConnection
from cutheal.harness.cluster.roster import Roster
from cutheal.harness.machine.sockets.sockets import ESTABLISHED, SocketTable, inodes_of
from cutheal.harness.network.forwarding.client_records import ForwardedConnection
from cutheal.harness.network.namespaces.hosts.hosts import Hosts
from cutheal.harness.network.namespaces.switch_faults import switch_must_respond
from cutheal.harness.plan.group import Part


class ClientTraffic:
    """Asks the forwarder about the clients that it relays, and the switch about those on a host."""

    def __init__(self, roster: Roster, part: Part) -> None:
        links = roster.links
        self._nodes = roster.nodes_of(part)
        self._forwarder = links.forwarder_of(self._nodes[0].name, str(part))
        self._hosts = links.require_hosts(str(part)) if links.uses_namespaces else None
        self._own = {name: roster.own_connections[name] for name in part.members}
        self._has_half_open = False
        self.do_hosts_use_primary_address = part.needs_operator
        """Packets do not show by which name a host has found a node. Other systems have smarter clients."""

    @property
    def is_known(self) -> bool:
        """Whether cutheal can tell its own connections from those of the clients."""
        return any(own.are_known for own in self._own.values())

    def connections(self) -> list[ForwardedConnection]:
        """Return the connections of the clients that are not on a host, also closed ones."""
        with switch_must_respond():
            forwarded = [seen for seen in self._forwarder.forwarded_since(0) if seen.source not in self._own]
        return [
            connection
            for name, own in self._own.items()
            for connection in own.others(seen for seen in forwarded if seen.target == name)
        ]

    def packets(self) -> Counter[str]:
        """Return how many packets other nodes and client hosts have sent to each node so far."""
        packets = Counter[str]()
        for (_, target), count in self.packets_by_route().items():
            packets[target] += count
        return packets

    def packets_by_route(self) -> Counter[tuple[str, str]]:
        """Return the same numbers by their sender and their target."""
        packets = Counter[tuple[str, str]]()
        if self._hosts is None:
            return packets
        with switch_must_respond():
            pairs = self._hosts.switch.counts().pairs
        for (source, target), counts in pairs.items():
            if target in self._own and source not in (*self._own, self._hosts.test_host):
                packets[source, target] += counts.passed + counts.lost
        return packets

    def open_connections(self) -> list[OpenConnection]:
        """Return the connections that neither end has closed. A silent node never learns of a close."""
        of_test = inodes_of([os.getpid()])  # A socket may open or close between two of these three looks.
        with SocketTable() as table:
            sockets = {
                (client.local[1], "{}:{}".format(*client.remote)): client
                for client in table.connected(ESTABLISHED)
            }
        of_test |= inodes_of([os.getpid()])
        forwarded = [
            OpenConnection(
                holder=seen.source or (TEST_PROCESS if client.inode in of_test else SUBPROCESS),
                target=seen.target,
                last_sent=seen.last_sent,
                is_unanswered=seen.last_sent > max(seen.last_served, seen.accepted),
                is_by_primary_address=seen.is_by_primary_address,
            )
            for seen in self.connections()
            if seen.is_open and (client := sockets.get((seen.client_port, seen.dialed)))
        ]
        with switch_must_respond():
            return [*forwarded, *(self._open_from_hosts(self._hosts) if self._hosts else ())]

    def _open_from_hosts(self, hosts: Hosts) -> Iterator[OpenConnection]:
        for host in set(hosts.names) - {*self._own, hosts.test_host}:
            for seen in hosts.connections_of(host):
                if (target := hosts.name_at(seen.remote_ip)) and target in self._own:
                    yield OpenConnection(
                        holder=host,
                        target=target,
                        last_sent=monotonic() - seen.sent_ago_ms / 1000,
                        is_unanswered=seen.sent_ago_ms < seen.received_ago_ms,
                        is_by_primary_address=self.do_hosts_use_primary_address,
                    )

    def lose_replies(self, node: str) -> None:
        """Let no client get another reply from a node on the connections that it has now."""
        ports = [seen.client_port for seen in self.connections() if seen.is_open and seen.target == node]
        with switch_must_respond():
            self._forwarder.lose_replies(node, ports)
            if self._hosts:
                for host in {source for source, target in self.packets_by_route() if target == node}:
                    self._hosts.switch.make_half_open(host, node)
                    self._has_half_open = True

    def reset_half_open(self) -> None:
        """Reset the hosts' connections that `lose_replies` has hit. Forwarded ones end with the server."""
        if self._hosts and self._has_half_open:
            self._has_half_open = False
            with switch_must_respond():
                self._hosts.switch.reset_half_open()

    def has_used_api(self, since: float) -> bool:
        """Return whether the test itself has used the `api` of a node since a CLOCK_MONOTONIC time."""
        return any(node.state.client.own_requests.since(round(since * 1e9)) for node in self._nodes)

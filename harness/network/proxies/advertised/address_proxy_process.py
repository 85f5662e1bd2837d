"""Starts and controls the process in `address_proxy_main`, from the harness.

The process learns of each cut and heal before they are verified, so its findings are part of the result.
"""

from collections import defaultdict
from collections.abc import Callable, Collection, Iterable, Mapping
from itertools import starmap
from pathlib import Path
from typing import Any

from msgspec import to_builtins

from cutheal.harness.faults.effects import Effect, EffectKind
from cutheal.harness.faults.ledger import Wanted
from cutheal.harness.faults.node_links import Channel, Link
from cutheal.harness.faults.topology import Edge
from cutheal.harness.machine.control_channel import CommandClient
from cutheal.harness.machine.launcher.launcher_client import Launcher
from cutheal.harness.machine.processes.process import wait_until_reachable
from cutheal.harness.machine.sockets.sockets import SocketTable
from cutheal.harness.network.forwarding.message_log import CapturedMessage
from cutheal.harness.network.proxies.advertised.address_proxies import AdvertisedAddress
from cutheal.harness.network.proxies.advertised.bypass_detector import Bypass
from cutheal.harness.network.proxies.advertised.node_destinations import (
    TCP,
    UDP,
    Destination,
    NodeDestinations,
    bypasses_among,
)
from cutheal.harness.network.proxies.toxiproxy_api import LinkServerDied

ENTRY = "cutheal.harness.network.proxies.advertised.address_proxy_main:main"

RESPONSE_TIMEOUT_S = 30.0
"""A crash is noticed at once. A process that is alive is this slow only on an overloaded machine."""

_GOSSIP_REMEDY = (
    "a node that tells others about addresses has to pass on advertised ones (node.client_address with Wsgi, "
    "{advertise} with Command), or run with netns=True"
)

RootPids = Callable[[], Mapping[str, list[int]]]
"""A function that returns the current root pids of each endpoint."""


def can_identify_clients() -> bool:
    """Return whether the kernel reports the owners of sockets. Some sandboxes do not."""
    try:
        SocketTable().close()
    except OSError:
        return False
    return True


class AddressProxyProcess:
    """A running process that proxies the advertised addresses of one cluster and detects bypasses."""

    def __init__(
        self, launcher: Launcher, control_address: str, directory: Path, root_pids: RootPids
    ) -> None:
        self._launcher = launcher
        self._control_address = control_address
        self._root_pids = root_pids
        self._advertised_by_upstream: dict[str, str] = {}
        self._system_nodes: set[str] = set()
        self._lost_edges: frozenset[Edge] = frozenset()
        self.destinations = NodeDestinations()
        directory.mkdir(parents=True, exist_ok=True)
        self.process = launcher.fork("guard", directory, ENTRY, control_address)
        self._control = wait_until_reachable(
            self.process, lambda: CommandClient(control_address, RESPONSE_TIMEOUT_S)
        )
        self.sync_processes()

    def open(self, addresses: Iterable[AdvertisedAddress]) -> None:
        """Start proxies on these addresses."""
        for address in addresses:
            self.send(do="open", **to_builtins(address))
            self._advertised_by_upstream[address.upstream] = address.listen
            if address.server:
                self._system_nodes.add(address.node)

    def sync_processes(self) -> None:
        """Send the current pids of the endpoints. Call this after starting a process."""
        self.send(do="set_processes", roots=self._root_pids(), launcher=self._launcher.pid)

    def on_loss(self, edges_lost: frozenset[Edge]) -> None:
        """Drop datagrams on these edges, from the next `sync_cuts` on."""
        self._lost_edges = edges_lost

    def sync_cuts(
        self, links: Collection[Link], wanted: Wanted, dead: Collection[str] = ()
    ) -> tuple[str, ...]:
        """Send the active cuts. Return a message for each bypass, and for clients that had to be rejected."""
        cut_links = {(link.source, link.target): link for link in links if wanted[link.name]}
        refused = {link for link in links if Effect.REFUSED in wanted[link.name]}
        reachable_nodes = {link.target for link in links if link not in refused}
        refusing = sorted({link.target for link in refused} - reachable_nodes)
        refusing += [f"{link.source} -> {link.target}" for link in cut_links.values() if link in refused]
        lenders = {self._entry_of(link): link for link in links if link.channel is Channel.PEER}
        barred = self._barred_links(lenders, wanted, dead)
        report = self.send(
            do="set_cuts",
            roots=self._root_pids(),
            launcher=self._launcher.pid,
            refusing=refusing,
            reject_unidentified=sorted({target for _, target in cut_links}),
            lost=sorted(self._lost_edges),
            cut_pairs=sorted(cut_links),
            barred=barred,
        )
        separated = {frozenset(edge) for edge in cut_links if set(edge).isdisjoint(dead)}
        recorded = self._recorded_bypasses(links, wanted, separated, barred, report["ports"])
        found = [*starmap(Bypass, report["bypasses"]), *recorded]
        bypasses = [self._describe(bypass, cut_links, lenders) for bypass in found]
        if bypasses:
            bypasses.append(_GOSSIP_REMEDY)
        rejections = [
            f"{count} connections to {node} were rejected, because cutheal may not inspect the processes "
            "that opened them: run pytest as their user, or with the capability SYS_PTRACE"
            for node, count in report["uninspectable"].items()
        ]
        return (*dict.fromkeys(bypasses), *rejections)

    def count_unreported(self, links: Collection[Link], edges: Iterable[Edge]) -> int:
        """Count the refused attempts on these links, and the dropped datagrams on these edges."""
        return self.destinations.attempts([link.name for link in links]) + self._dropped_datagrams(edges)

    def entrances_of(self, link: Link) -> set[str]:
        """Return the addresses of this process through which a link's source reaches that link."""
        behind = (link.listen, link.upstream)
        return {
            self._advertised_by_upstream[address]
            for address in behind
            if address in self._advertised_by_upstream
        }

    def watches(self, node: str) -> bool:
        """Return whether every attempt of a node to connect is recorded."""
        return self.destinations.watches(node)

    def _dropped_datagrams(self, edges: Iterable[Edge]) -> int:
        """Return how many datagrams have been dropped on these edges."""
        return int(self.send(do="dropped", edges=list(edges))["count"])

    def messages(self, since_ns: int = 0) -> tuple[CapturedMessage, ...]:
        """Return the recently proxied messages, or none if the process has died."""
        try:
            rows = self.send(do="messages", since_ns=since_ns)["messages"]
        except LinkServerDied:
            return ()
        return tuple(CapturedMessage(*row) for row in rows)

    def close(self) -> None:
        """Stop the process."""
        self.process.end()

    def _recorded_bypasses(
        self,
        links: Collection[Link],
        wanted: Wanted,
        separated: Collection[frozenset[str]],
        barred_links: Mapping[str, Mapping[str, str]],
        ports: Iterable[tuple[str, str, tuple[str, int], tuple[str, int]]],
    ) -> list[Bypass]:
        """Return the bypasses in the nodes' records, and the UDP sockets that are connected across a cut."""
        places: defaultdict[str, set[Destination]] = defaultdict(set)
        udp_peers: defaultdict[str, set[Destination]] = defaultdict(set)
        for endpoint, protocol, local, remote in ports:
            places[endpoint].add(Destination(protocol, *local))
            if protocol == UDP and remote[1]:
                udp_peers[endpoint].add(Destination(UDP, *remote))
        barred: defaultdict[str, dict[Destination, str]] = defaultdict(dict)
        closed_links: defaultdict[str, dict[Destination, str]] = defaultdict(dict)
        for source, targets in barred_links.items():
            barred[source] = {Destination.at(TCP, address): target for address, target in targets.items()}
        for link in links:
            if {link.source, link.target} in separated:
                protocols = (TCP, UDP) if (link.source, link.target) in self._lost_edges else (TCP,)
                real = {Destination.at(protocol, link.upstream) for protocol in protocols}
                real |= {place for place in places[link.target] if place.protocol in protocols}
                barred[link.source] |= dict.fromkeys(real, link.target)
            if any(effect.kind in (EffectKind.REFUSED, EffectKind.RESET) for effect in wanted[link.name]):
                addresses = {link.listen, *self.entrances_of(link)}
                closed_links[link.source] |= {
                    Destination.at(TCP, address): link.name for address in addresses
                }
        proxies = {*self._advertised_by_upstream.values(), *(link.listen for link in links)}
        bypasses = self.destinations.take_bypasses(barred, closed_links, proxies)
        for node, peers in udp_peers.items():
            bypasses += bypasses_among(node, peers, barred[node], proxies)
        return bypasses

    def _entry_of(self, link: Link) -> str:
        """Return the address that the link's source is given. Recorded messages pass a proxy before it."""
        return self._advertised_by_upstream.get(link.listen, link.listen)

    def _barred_links(
        self, links: Mapping[str, Link], wanted: Wanted, dead: Collection[str]
    ) -> dict[str, dict[str, str]]:
        """Return the links that each node must not borrow, because they lack an effect that its own has."""
        barred: dict[str, dict[str, str]] = {}
        for own in links.values():
            if wanted[own.name] and own.target not in dead and own.target not in self._system_nodes:
                barred.setdefault(own.source, {}).update(
                    (address, own.target)
                    for address, other in links.items()
                    if other.target == own.target and not wanted[own.name] <= wanted[other.name]
                )
        return barred

    def _describe(self, bypass: Bypass, cut_links: Mapping[Edge, Link], lenders: Mapping[str, Link]) -> str:
        source, target, address = bypass
        if lent := lenders.get(address):
            return f"{source} is connected to {target} through the link of {lent.source}, bypassing the cut"
        if address.endswith("UDP"):
            return f"{source} sends to {target} at {address}, bypassing the cut"
        link = cut_links.get((source, target)) or cut_links.get((target, source))
        link_address = self._entry_of(link) if link else "its link"
        correct_address = self._advertised_by_upstream.get(address, link_address)
        return (
            f"{source} is connected to {target} at {address}, bypassing the proxy: "
            f"configure it to connect to {correct_address}"
        )

    def send(self, **command: object) -> dict[str, Any]:
        """Return the response to a control command. Raises LinkServerDied."""
        description = f"the proxy for advertised addresses at {self._control_address}"
        try:
            return self._control.request(**command)
        except TimeoutError as error:
            raise LinkServerDied(
                f"inconclusive: {description} is running but did not respond for {RESPONSE_TIMEOUT_S:g} s, "
                "so this machine is too busy to verify the cut"
            ) from error
        except OSError as error:
            raise LinkServerDied(f"{description} does not respond: {error}") from error

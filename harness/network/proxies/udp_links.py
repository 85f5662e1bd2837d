"""The UDP links over which nodes push updates to clients (channel `push`), and their verification.

The relay's drop rules follow the same ledger as the TCP links. Every cut and heal probes each UDP link. If an
client cannot respond, its links are checked against the relay's configuration only, as the matrix shows.
"""

from collections.abc import Callable, Collection, Mapping
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from threading import RLock
from typing import Any

from cutheal.harness.faults.node_links import Channel, Link
from cutheal.harness.faults.topology import Edge
from cutheal.harness.machine.control_channel import CommandClient
from cutheal.harness.machine.launcher.launcher_client import Launcher
from cutheal.harness.machine.processes.process import wait_until_reachable
from cutheal.harness.machine.sockets.ports import HOST
from cutheal.harness.network.proxies.toxiproxy_api import LinkServerDied
from cutheal.harness.network.proxies.verification.comparison import VerificationResult, cells_of
from cutheal.harness.network.proxies.verification.matrix import DELIVERED, Cell, Evidence, Reading, RoundTrip
from cutheal.harness.network.proxies.verification.probe_rounds import PROBE_TIMEOUT_S, SHORT_PROBE_TIMEOUT_S
from cutheal.harness.network.proxies.verification.udp_prober import REPLY_LOST, REQUEST_LOST, UdpProber

RELAY_ENTRY = "cutheal.harness.network.proxies.udp_relay:main"


class RelayControl(CommandClient):
    """The control channel of the UDP relay."""

    def request(self, **command: object) -> dict[str, Any]:
        """Send one command and return the response. Raises LinkServerDied if there is none."""
        try:
            return super().request(**command)
        except OSError as error:
            raise LinkServerDied(f"the UDP relay at {self.address} does not respond: {error}") from error


class UdpLinks:
    """The UDP links of one cluster. Its methods are thread-safe.

    All methods except `on_loss` and `close` raise `LinkServerDied` if the relay does not respond.
    """

    def __init__(self, control: RelayControl) -> None:
        self._lock = RLock()
        self._control = control
        self._links: dict[str, Link] = {}
        self._can_respond: dict[str, Callable[[], bool]] = {}
        self._lost_edges: frozenset[Edge] = frozenset()
        self._prober = UdpProber()

    def open(self, source: str, target: str) -> str:
        """Create a link that has no upstream yet, and return the address to which the source must send."""
        name = f"{Channel.PUSH}-{source}-{target}"
        with self._lock:
            listen = self._control.request(do="open", link=name, listen=f"{HOST}:0")["listen"]
            self._can_respond[name] = lambda: False
            self._links[name] = Link(
                source=source, target=target, channel=Channel.PUSH, listen=listen, upstream=listen
            )
        return str(listen)

    def set_upstream(self, source: str, target: str, address: str, can_respond: Callable[[], bool]) -> None:
        """Forward a link to the address of its target. It is probed only while `can_respond()` is true."""
        name = f"{Channel.PUSH}-{source}-{target}"
        with self._lock:
            self._links[name] = replace(self._links[name], upstream=address)
            self._can_respond[name] = can_respond
            self._control.request(do="set_upstream", link=name, to=address)
            self._send_drop_rules()

    def remove(self, endpoint: str) -> None:
        """Remove every link from or to an endpoint."""
        with self._lock:
            names = [name for name, link in self._links.items() if endpoint in (link.source, link.target)]
            self._control.request(do="close", links=names)
            for name in names:
                del self._links[name]
                del self._can_respond[name]

    def restore(self, control: RelayControl) -> None:
        """Recreate all links, on the same ports, on a new relay."""
        with self._lock:
            self._control = control
            for link in self._links.values():
                control.request(do="open", link=link.name, listen=link.listen)
                control.request(do="set_upstream", link=link.name, to=link.upstream)
            self._send_drop_rules()

    def on_loss(self, edges_lost: frozenset[Edge]) -> None:
        """Drop datagrams on exactly these edges. If the relay is dead, the next `inspect` reports it."""
        with self._lock, suppress(LinkServerDied):
            self._lost_edges = edges_lost
            self._send_drop_rules()

    def count_dropped(self, edges: Collection[Edge]) -> int:
        """Return how many datagrams have been dropped on these edges, not counting probes."""
        with self._lock:
            names = [name for name, link in self._links.items() if (link.source, link.target) in edges]
            return int(self._control.request(do="dropped", links=names)["count"]) if names else 0

    def inspect(self) -> VerificationResult:
        """Probe every link, and compare the results with the active cuts.

        Raises:
            TargetNotAnswering: a running client does not respond to a probe that bypasses the relay.
        """
        with self._lock:
            expected = {
                link: _trip_for(self._drops_requests(link), self._drops_replies(link))
                for link in self._links.values()
            }
            drop_rules = self._control.request(do="status")
            configured = {link: _trip_for(*drop_rules[link.name]) for link in expected}
            to_probe = {link: trip for link, trip in expected.items() if self._can_respond[link.name]()}
            timeout_s = PROBE_TIMEOUT_S if configured == expected else SHORT_PROBE_TIMEOUT_S
            probed = self._prober.probe(to_probe, timeout_s)
        seen = configured | probed
        mismatches = tuple(
            f"{link.name}: expected {trip}, seen {seen[link]}"
            for link, trip in expected.items()
            if seen[link] != trip
        )
        return VerificationResult(_cells(expected, probed), _cells(seen, probed), mismatches)

    def close(self) -> None:
        """Close the prober's socket. This does not stop the relay."""
        self._prober.close()

    def _send_drop_rules(self) -> None:
        requests = [name for name, link in self._links.items() if self._drops_requests(link)]
        replies = [name for name, link in self._links.items() if self._drops_replies(link)]
        self._control.request(do="set_drops", requests=requests, replies=replies)

    def _drops_requests(self, link: Link) -> bool:
        return (link.source, link.target) in self._lost_edges

    def _drops_replies(self, link: Link) -> bool:
        return (link.target, link.source) in self._lost_edges


class ManagedUdpLinks(UdpLinks):
    """UDP links that start their own relay `process`, with its control channel at `control_address`."""

    def __init__(self, launcher: Launcher, control_address: str, directory: Path) -> None:
        self._launcher = launcher
        self._control_address = control_address
        self._directory = directory
        super().__init__(self._start_relay())

    def replace_if_dead(self) -> str | None:
        """Replace the relay if it does not respond, and return a message about that, or else None."""
        try:
            self.inspect()
        except LinkServerDied as error:
            self.process.end()
            self.restore(self._start_relay())
            return f"{error}; it was replaced and its links restored"
        return None

    def _start_relay(self) -> RelayControl:
        self.process = self._launcher.fork("datagrams", self._directory, RELAY_ENTRY, self._control_address)
        return wait_until_reachable(self.process, lambda: RelayControl(self._control_address), LinkServerDied)


def _cells(trips: Mapping[Link, RoundTrip], probed: Collection[Link]) -> tuple[Cell, ...]:
    readings = {
        link: Reading(new=trip, evidence=Evidence.PROBE if link in probed else Evidence.LINK_SERVER)
        for link, trip in trips.items()
    }
    return cells_of(readings)


def _trip_for(drops_requests: bool, drops_replies: bool) -> RoundTrip:
    if drops_requests:
        return REQUEST_LOST
    return REPLY_LOST if drops_replies else DELIVERED

"""Learns from the journals of Python nodes about direct connections that are too short for the detector."""

from collections.abc import Collection
from pathlib import Path

from msgspec import structs

from cutheal.harness.faults.node_links import Link
from cutheal.harness.faults.topology import Edge
from cutheal.harness.machine.logs.logs import LogFollower
from cutheal.harness.machine.processes import Launch
from cutheal.harness.network.proxies.advertised.bypass_detector import Bypass
from cutheal.harness.programs.node_hooks import _cutheal_journal as hooks


class JournaledBypasses:
    """Tells each node the real addresses of the others, and reads which of them it has connected to."""

    def __init__(self) -> None:
        self._journals: dict[str, LogFollower] = {}
        self._nodes_by_address: dict[str, str] = {}
        self._cut_pairs: set[frozenset[str]] = set()

    def watch(self, launch: Launch, links: Collection[Link]) -> Launch:
        """Return a launch whose process records its direct connections, if it writes a journal at all."""
        journal = dict(launch.env).get(hooks.JOURNAL_VARIABLE)
        if journal is None:
            return launch
        self._journals.setdefault(launch.name, LogFollower(Path(journal), None))
        peers = {link.upstream: link.target for link in links if link.source == launch.name}
        self._nodes_by_address.update(peers)
        return structs.replace(launch, env=(*launch.env, (hooks.WATCHED_VARIABLE, ",".join(peers))))

    def take(self, cut_edges: Collection[Edge]) -> list[Bypass]:
        """Return the connections since the last call between nodes that were cut off then, and still are."""
        earlier, self._cut_pairs = self._cut_pairs, set(map(frozenset, cut_edges))
        connections = [
            Bypass(source, self._nodes_by_address[address], address)
            for source, journal in list(self._journals.items())
            for kind, address, _ in hooks.parse(journal.read())
            if kind == hooks.CONNECT
        ]
        separated = earlier & self._cut_pairs
        return [bypass for bypass in connections if {bypass.source, bypass.target} in separated]

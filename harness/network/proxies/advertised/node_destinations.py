"""Learns where the user's nodes have connected or sent datagrams, however briefly.

A Python node records that itself, and the supervisor of any other node does it with `destination_watch`.
"""

import socket
from collections import Counter
from collections.abc import Collection, Mapping
from itertools import count
from pathlib import Path
from typing import NamedTuple

from msgspec import structs

from cutheal.files.atomic_write import write_atomically
from cutheal.harness.faults.node_links import socket_address
from cutheal.harness.machine.kernel import linux
from cutheal.harness.machine.logs.logs import LogFollower
from cutheal.harness.machine.processes import Launch
from cutheal.harness.machine.sockets.destination_watch import PORTS_SUFFIX, UNSEEN, UNSUPPORTED, UNWATCHED
from cutheal.harness.machine.sockets.sockets import ANY
from cutheal.harness.network.proxies.advertised.bypass_detector import Bypass
from cutheal.harness.programs.node_hooks._cutheal_journal import DESTINATIONS_SUFFIX, JOURNAL_VARIABLE
from cutheal.outcomes.verdicts import Case, Observation
from cutheal.output.excerpt import join_words

TCP, UDP = "tcp", "udp"

_PLATFORM_LIMIT = (
    "this machine cannot watch the system calls of a node, so short connections and datagrams around a cut "
    "are noticed only if a Python node makes them"
)


class Destination(NamedTuple):
    """A protocol and an address. The host `ANY` stands for every address of this machine."""

    protocol: str
    host: str
    port: int

    @classmethod
    def at(cls, protocol: str, address: str) -> Destination:
        """Return the destination with an address such as "127.0.0.1:7000"."""
        return cls(protocol, *socket_address(address))

    @property
    def address(self) -> str:
        """Its host and port as one string."""
        return f"{self.host}:{self.port}"


ByNode = Mapping[str, Mapping[Destination, str]]


class _Record:
    """What one node has recorded, and what it has been told to record."""

    def __init__(self, path: str) -> None:
        Path(path).touch()
        self.ports_path = Path(path + PORTS_SUFFIX)
        self.lines = LogFollower(Path(path), None)
        self.used: set[Destination] = set()
        self.barred: Mapping[Destination, str] = {}
        self.closed_links: Mapping[Destination, str] = {}
        self.blind_spots: dict[str, str] = {}
        """The reason for each of `UNSUPPORTED`, `UNWATCHED` and `UNSEEN` that applies."""


class NodeDestinations:
    """Tells each node's recorder which ports are of interest, and reads what it has recorded."""

    def __init__(self) -> None:
        self._records: dict[str, _Record] = {}
        self._serials = count()
        self._attempts = Counter[str]()
        self._unwatched: dict[str, str] = {}
        self._was_unsupported = False

    def watch(self, launch: Launch) -> Launch:
        """Follow the record of a process that is about to start, and return how to start it."""
        journal = dict(launch.env).get(JOURNAL_VARIABLE)
        path = journal + DESTINATIONS_SUFFIX if journal else launch.destinations
        if path is None:
            return launch
        if launch.name not in self._records:
            self._records[launch.name] = _Record(path)
        record = self._read(launch.name)
        record.blind_spots.clear()
        if launch.destinations and not linux.LINUX:
            record.blind_spots[UNSUPPORTED] = "it needs Linux"
        elif launch.destinations and launch.entry:
            record.blind_spots[UNWATCHED] = "its program starts a function by itself, without Function(...)"
        return structs.replace(launch, destinations=None) if record.blind_spots else launch

    def watches(self, node: str) -> bool:
        """Return whether every attempt of a node to connect is recorded."""
        return node in self._records and not self._read(node).blind_spots

    def attempts(self, links: Collection[str]) -> int:
        """Return a number that grows if a node tries one of these links while that refuses or resets."""
        for node in list(self._records):
            self._read(node)
        return sum(self._attempts[link] for link in links)

    def take_bypasses(self, barred: ByNode, closed_links: ByNode, proxies: Collection[str]) -> list[Bypass]:
        """Return the uses since the last call of destinations that were barred then, and still are.

        Args:
            barred: The destinations by which each node would get around a cut, with the nodes behind them.
            closed_links: The destinations of each node's links that refuse or reset, with the links' names.
            proxies: The addresses of the proxies, to which `ANY` does not extend.
        """
        bypasses = []
        for node in list(self._records):
            record = self._read(node)
            now = barred.get(node, {})
            throughout = {place: target for place, target in now.items() if place in record.barred}
            bypasses += bypasses_among(node, record.used, throughout, proxies)
            record.used.clear()
            self._note_blind_spots(node, record, is_cut=bool(now))
            had_ports = bool(record.barred or record.closed_links)
            record.barred, record.closed_links = now, closed_links.get(node, {})
            if ports := {str(place.port) for place in (*now, *record.closed_links)}:
                write_atomically(record.ports_path, f"#{next(self._serials)} {' '.join(ports)}")
            elif had_ports:
                write_atomically(record.ports_path, "")
        return bypasses

    def take_observations(self) -> list[Observation]:
        """Observe the nodes that could have got around a cut unnoticed since the last call."""
        unwatched, self._unwatched = self._unwatched, {}
        observations = [Observation(Case.PLATFORM_LIMIT, _PLATFORM_LIMIT)] if self._was_unsupported else []
        self._was_unsupported = False
        for reason in dict.fromkeys(unwatched.values()):
            nodes = join_words([node for node in unwatched if unwatched[node] == reason])
            text = (
                f"traffic of {nodes} could have gone around a cut unnoticed, because {reason}; give the "
                "program netns=True, or uses_only_links=True if its nodes use no other address of a peer"
            )
            observations.append(Observation(Case.UNWATCHED_BYPASS, text))
        return observations

    def _note_blind_spots(self, node: str, record: _Record, *, is_cut: bool) -> None:
        unseen = record.blind_spots.pop(UNSEEN, None)
        if is_cut:
            self._was_unsupported |= UNSUPPORTED in record.blind_spots
            if reason := record.blind_spots.get(UNWATCHED) or (record.barred and unseen):
                self._unwatched[node] = reason

    def _read(self, node: str) -> _Record:
        record = self._records[node]
        for line in record.lines.read():
            match line.split():
                case [protocol, host, port] if protocol in (TCP, UDP) and port.isdigit():
                    place = Destination(protocol, _canonical(host), int(port))
                    record.used.add(place)
                    if link := record.closed_links.get(place):
                        self._attempts[link] += 1
                case [kind, *reason] if kind in (UNSUPPORTED, UNWATCHED, UNSEEN):
                    record.blind_spots[kind] = " ".join(reason)
        return record


def bypasses_among(
    node: str, used: Collection[Destination], barred: Mapping[Destination, str], proxies: Collection[str]
) -> list[Bypass]:
    """Return a bypass for each destination that a node has used although it is barred."""
    bypasses = []
    for place in sorted(used):
        target = barred.get(place)
        if target is None and place.address not in proxies:
            target = barred.get(place._replace(host=ANY))
            target = target if target and _is_this_machine(place.host) else None
        if target:
            bypasses.append(
                Bypass(node, target, place.address + (" by UDP" if place.protocol == UDP else ""))
            )
    return bypasses


def _canonical(host: str) -> str:
    host = host.removeprefix("::ffff:")
    return {"localhost": "127.0.0.1", ANY: "127.0.0.1", "::": "::1"}.get(host, host)


def _is_this_machine(host: str) -> bool:
    try:
        with socket.socket(socket.AF_INET6 if ":" in host else socket.AF_INET) as probe:
            probe.bind((host, 0))
    except OSError:
        return False
    return True

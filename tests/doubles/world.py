"""A proxy backend, fake nodes and their links, for testing the link layer in isolation."""

import os
import subprocess
import sys
from collections.abc import Iterable, Iterator, Mapping, Sequence
from itertools import chain, permutations, product
from pathlib import Path
from typing import Any, Literal, Self

import pytest

from cutheal.harness.faults.node_links import Channel, Link
from cutheal.harness.faults.topology import Edge
from cutheal.harness.machine.sockets.ports import Reservations
from cutheal.harness.network.proxies.backends import find_server, server_argv, wait_ready
from cutheal.harness.network.proxies.links import Links
from cutheal.harness.network.proxies.proxies import Proxies
from cutheal.harness.network.proxies.toxiproxy_api import LinkServerDied, ToxiproxyApi
from cutheal.harness.network.proxies.verification.targets import Targets
from cutheal.harness.nodecore_program.raft_probe import RaftHandshakeProbe
from cutheal.harness.programs.protocol import PROBE_PATH, Probing
from tests.doubles.bound import bound
from tests.doubles.forked import Forked
from tests.doubles.raft_port import FakeRaftPort
from tests.doubles.standin import StandIn

DEAF = Path(__file__).with_name("deaf_toxiproxy")
EMBEDDED = Path("embedded")
"""Pass this instead of a program's path to select the embedded backend."""

REAL = Path("toxiproxy")
"""Selects the installed Toxiproxy."""


class LinkServerProcess:
    """A private proxy backend. The seed applies only to the embedded one."""

    def __init__(self, api_address: str, log: Path, path: Path = REAL, seed: int = 1) -> None:
        if path == EMBEDDED:
            argv = ["cutheal.harness.network.proxies.embedded.main", "--listen", api_address, "--seed", seed]
        else:
            argv = bound(server_argv(find_server() if path == REAL else path, api_address))
        start = Forked if path == EMBEDDED else subprocess.Popen
        self.log = log
        python = Path(sys.executable).parent  # deaf_toxiproxy is a script and needs it.
        environment = {**os.environ, "LOG_LEVEL": "error", "PATH": f"{python}:{os.environ['PATH']}"}
        with log.open("ab") as written:
            self.process = start(argv, env=environment, stdout=written, stderr=written)
        self.api: ToxiproxyApi = wait_ready(api_address, pid=self.process.pid)

    def close(self) -> None:
        self.api.close()
        self.process.kill()
        self.process.wait()


class LinkWorld:
    """Fake nodes s1..sN with a peer port and a client port each, linked to each other and to agents.

    Args:
        directory: The directory for the backend's log.
        nodes: The number of nodes.
        agents: The names of the agents, which have client links to every node.
        path: The backend's executable, REAL or EMBEDDED.
        probing: How the nodes are probed. With None, links are verified only by connecting.
        secret: A Raft secret. If given, the nodes also have Raft ports and Raft links.
    """

    def __init__(
        self,
        directory: Path,
        nodes: int = 3,
        agents: Sequence[str] = (),
        path: Path = REAL,
        probing: Probing = PROBE_PATH,
        secret: str = "",
    ) -> None:
        self._path = find_server() if path == REAL else path
        self.ports = Reservations()
        self.names = [f"s{number}" for number in range(1, nodes + 1)]
        self._directory = directory
        (self._api_address,) = self.ports.reserve(1)
        self.server = LinkServerProcess(self._api_address, directory / "links.log", self._path)
        self.nodes: dict[str, tuple[StandIn, StandIn]] = {}
        self.rafts: dict[str, FakeRaftPort] = {}
        for name in self.names:
            peer, client = self.ports.reserve(2)
            seen: dict[str, float] = {}
            self.nodes[name] = (StandIn(peer, seen), StandIn(client, seen))
            if secret:
                (raft,) = self.ports.reserve(1)
                self.rafts[name] = FakeRaftPort(raft, seen, secret)
        self.hangs = 0
        """The number of times that the backend hung during a cut or a heal and was replaced."""
        self._probing, self._secret = probing, secret
        peers = {name: peer.address for name, (peer, _) in self.nodes.items()}
        clients = {name: client.address for name, (_, client) in self.nodes.items()}
        rafts = {name: raft.address for name, raft in self.rafts.items()}
        self._all_links = [
            *self._links_of(Channel.PEER, permutations(peers, 2), peers),
            *self._links_of(Channel.RAFT, permutations(rafts, 2), rafts, probe_report_address=peers),
            *self._links_of(Channel.CLIENT, product(agents, clients), clients),
        ]
        self.links = self._linked()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *exc: object) -> None:
        self.links.close()
        for ports in self.nodes.values():
            for port in ports:
                port.close()
        for raft in self.rafts.values():
            raft.close()
        self.server.close()
        self.ports.close()

    def address(self, source: str = "s1", target: str = "s2") -> str:
        """Return the address that `source` dials to reach `target`."""
        return next(
            link.listen for link in self.links.links if (link.source, link.target) == (source, target)
        )

    def renewed(self) -> Self:
        """Reset the nodes and links for the next test, verify them, and keep the backend.

        This takes a tenth of the time of creating a new world.
        """
        self.links.close()
        for port in chain.from_iterable(self.nodes.values()):
            port.close()
            port.seen.clear()
            port.start()
        self.links = self._linked()
        self.links.verify()
        return self

    def replace_server(self) -> ToxiproxyApi:
        """Kill the backend, start a new one and return its API."""
        self.server.close()
        self.server = LinkServerProcess(self._api_address, self._directory / "links.log", self._path)
        return self.server.api

    def _revive(self, hang: LinkServerDied) -> None:
        if self.server.process.poll() is not None:
            raise hang
        self.hangs += 1
        self.links.restore(self.replace_server())

    def _linked(self) -> Links:
        proxies = Proxies(self.server.api, "w1", self._revive)
        formats = {Channel.RAFT: RaftHandshakeProbe(self._secret)} if self._secret else {}
        links = Links(proxies, Targets(lambda _: self._probing, formats))
        links.add(self._all_links)
        return links

    def _links_of(
        self,
        channel: Channel,
        pairs: Iterable[Edge],
        ends: Mapping[str, str],
        probe_report_address: Mapping[str, str] = {},
    ) -> Iterator[Link]:
        for source, target in pairs:
            (listen,) = self.ports.reserve(1)
            where = {
                "listen": listen,
                "upstream": ends[target],
                "probe_report_address": probe_report_address.get(target, ""),
            }
            yield Link(source=source, target=target, channel=channel, **where)


def world_fixture(*servers: Path, scope: Literal["function", "module"] = "module", **shape: Any) -> Any:
    """Return a fixture that yields a verified world on Toxiproxy, or on each of the given backends."""

    @pytest.fixture(scope=scope, params=servers or None, ids=lambda server: server.stem)
    def world(
        request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory
    ) -> Iterator[LinkWorld]:
        path = {"path": request.param} if servers else {}
        with LinkWorld(tmp_path_factory.mktemp("links"), **shape, **path) as world:
            world.links.verify()
            yield world

    return world


def codes(links: Links, channel: Channel = Channel.PEER) -> dict[str, str]:
    """Return the reading code of each impaired link, keyed by `source->target`."""
    cells = [cell for cell in links.matrix() if cell.channel is channel]
    return {f"{c.source}->{c.target}": c.reading.code for c in cells if c.reading.code != "ooo"}

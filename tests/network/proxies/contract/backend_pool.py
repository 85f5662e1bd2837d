"""Starts the three backends on demand, and restarts one that a check has killed."""

from collections.abc import Mapping
from pathlib import Path
from typing import Self

from cutheal.harness.machine.sockets.ports import Reservations
from tests.doubles.world import DEAF, EMBEDDED, REAL, LinkServerProcess
from tests.network.proxies.contract.backend import Server
from tests.network.proxies.contract.peers import NO_OP_TIMEOUTS, Timeouts

SERVERS: Mapping[str, tuple[Path, Timeouts]] = {
    "real": (REAL, Timeouts()),
    "embedded": (EMBEDDED, Timeouts()),
    "deaf": (DEAF, NO_OP_TIMEOUTS),
}


class Servers:
    """A context manager for lazily started backends, whose logs go into `directory`."""

    def __init__(self, directory: Path) -> None:
        self._directory = directory
        self._ports = Reservations()
        self._running: dict[str, Server] = {}

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *exc: object) -> None:
        for server in self._running.values():
            server.close()
        self._ports.close()

    def get(self, name: str) -> Server:
        server = self._running.get(name)
        if server is not None and server.process.poll() is not None:
            server.close()
            server = None
        if server is None:
            server = self._running[name] = self._start(name)
        return server

    def _start(self, name: str) -> Server:
        path, timeouts = SERVERS[name]
        (api_address,) = self._ports.reserve(1)
        started = LinkServerProcess(api_address, self._directory / f"{name}.log", path)
        return Server(name, started.process, started.api, timeouts)

"""Starts the proxy backend of a session, and replaces it when it dies or hangs."""

from collections.abc import Callable
from dataclasses import dataclass
from itertools import count
from pathlib import Path

from cutheal.harness.machine.launcher.launcher_client import Launcher
from cutheal.harness.machine.processes import Exit, Launch, Process
from cutheal.harness.machine.sockets.ports import Reservations
from cutheal.harness.machine.waits.waiting import WaitTimeout
from cutheal.harness.network.proxies.backends import Backend, server_argv, wait_ready
from cutheal.harness.network.proxies.toxiproxy_api import LinkServerDied, ToxiproxyApi

EMBEDDED_ENTRY = "cutheal.harness.network.proxies.embedded.main:main"

TOXIPROXY_ENVIRONMENT = (("LOG_LEVEL", "error"), ("GOGC", "400"))
"""Each connection allocates 0.1 MB of buffers, so with the default GOGC every cut triggers a collection."""

EXIT_NOTICE_TIMEOUT_S = 0.5
"""The launcher normally reports the exit of a process within a millisecond."""


@dataclass(eq=False)
class BackendProcess:
    """A running proxy backend, with its `process` and a client for its `api`.

    `restore` is called after each replacement, and must recreate all links.
    """

    backend: Backend
    directory: Path
    launcher: Launcher
    ports: Reservations
    seed: int
    restore: Callable[[BackendProcess], None] = lambda _: None

    def __post_init__(self) -> None:
        self._log_numbers = count(1)
        self.process, self.api = self._start()

    def exit_status(self) -> Exit | None:
        """Return the exit status of the process, or None if it is still running."""
        try:
            return self.process.wait(EXIT_NOTICE_TIMEOUT_S)
        except WaitTimeout:
            return None

    def replace_if_hung(self, error: LinkServerDied) -> None:
        """Replace a backend that hangs. If it has exited instead, raise `error`, so that the test sees it."""
        if self.exit_status() is not None:
            raise error
        self.replace()

    def replace(self) -> None:
        """Kill the backend, start a new one with a new API port, and restore all links on it."""
        self.stop()
        self.process, self.api = self._start()
        self.restore(self)

    def stop(self) -> None:
        """Kill the backend, which frees the ports of its links, and release the port of its API."""
        self.process.end()
        self.api.close()
        self.ports.release([self._api_address])

    def _start(self) -> tuple[Process, ToxiproxyApi]:
        (self._api_address,) = self.ports.reserve(1)
        log_path = self.directory / f"{self.backend.name}-{next(self._log_numbers)}.log"
        process = self.launcher.spawn(self._launch(log_path))
        try:
            return process, wait_ready(self._api_address, pid=process.pid, interrupt=process.raise_if_dead)
        except BaseException:
            process.end()
            self.ports.release([self._api_address])
            raise

    def _launch(self, log_path: Path) -> Launch:
        name = self.backend.name
        if self.backend.path is None:
            arguments = ("--listen", self._api_address, "--seed", str(self.seed))
            return Launch(name=name, log_path=log_path, entry=EMBEDDED_ENTRY, argv=arguments)
        argv = server_argv(self.backend.path, self._api_address)  # only the embedded backend uses a seed
        return Launch(name=name, log_path=log_path, argv=argv, env=TOXIPROXY_ENVIRONMENT)

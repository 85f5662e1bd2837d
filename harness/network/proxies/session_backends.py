"""The proxy backends of a session, each of which starts when a cluster first needs it.

Toxiproxy has no authentication, and connects wherever its API is told to, as the user who runs it. Any user
of the machine could therefore reach a closed port through it. So unless it was asked for, it carries no
traffic of a ready-made system, and does not keep running idle beside a cluster whose ports are closed.
"""

from collections.abc import Callable, Collection
from threading import Lock

from cutheal.harness.network.proxies.backend_process import BackendProcess
from cutheal.harness.network.proxies.backends import AUTO, EMBEDDED, TOXIPROXY, Backend, choose


class SessionBackends:
    """Chooses the backend for each cluster.

    Args:
        links: The value of `--links`.
        start: Starts a backend.

    Raises:
        NoLinkServer: That backend is not available.
    """

    def __init__(self, links: str, start: Callable[[Backend], BackendProcess]) -> None:
        self._is_automatic = links == AUTO
        self._default = choose(links)
        self._start = start
        self._lock = Lock()
        self.chosen = self._default
        """The backend for the latest cluster."""
        self.running: dict[str, BackendProcess] = {}
        """The processes, by the names of their backends."""

    def choose(self, *, has_ready_made_system: bool) -> Backend:
        """Return the backend for a new cluster."""
        avoids_default = has_ready_made_system and self._is_automatic and self._default.name == TOXIPROXY
        chosen = self.chosen = Backend(name=EMBEDDED) if avoids_default else self._default
        return chosen

    def stop_idle_toxiproxy(self, in_use: Collection[BackendProcess]) -> None:
        """Stop Toxiproxy, unless it was asked for, or is among the backends that open clusters use."""
        with self._lock:
            if self._is_automatic and TOXIPROXY in self.running and self.running[TOXIPROXY] not in in_use:
                self.running.pop(TOXIPROXY).stop()

    def process_of(self, backend: Backend) -> BackendProcess:
        """Return the process of a backend, and start it if it is not running."""
        with self._lock:
            if backend.name not in self.running:
                self.running[backend.name] = self._start(backend)
            return self.running[backend.name]

    def close(self) -> None:
        """Close the clients of all backends. The launcher ends their processes."""
        while self.running:
            self.running.popitem()[1].api.close()

"""The client behind `node.api`, which is created on first use and replaced when it has become useless."""

from threading import Lock
from typing import Any

from cutheal.harness.cluster.nodes.host_sockets import API_HOLDERS, outside_hosts
from cutheal.harness.http.client import HttpClient
from cutheal.harness.http.own_requests import OwnRequests
from cutheal.harness.machine.sockets.open_connections import leads_to
from cutheal.harness.programs.node_plan import NodePlan
from cutheal.harness.programs.protocol import Program, close_api

__tracebackhide__ = True  # errors point at the test's own line; --full-trace shows these frames too


class NodeClient:
    """Holds the client of one node, and the requests that the test has sent through it."""

    def __init__(self) -> None:
        self.own_requests = OwnRequests()
        self._api: Any = None
        self._lock = Lock()
        self._is_connected = False
        """Whether `connect` itself opened a connection, which makes the client useless after an exit."""
        self._has_expired = False
        API_HOLDERS.add(self)

    @property
    def current(self) -> object:
        """The client, or None if there is none now."""
        return self._api

    def get(self, program: Program, plan: NodePlan) -> Any:
        """Return the client, and create it with the program's `connect` if there is none."""
        with self._lock:
            if self._has_expired:
                self._has_expired = False
                self.close()
            if self._api is None:
                with outside_hosts():
                    self._api = program.connect(plan)
                self._is_connected = leads_to({plan.address, *plan.ports.values()})
                if isinstance(self._api, HttpClient):
                    self._api._own_requests = self.own_requests  # noqa: SLF001 - it is not meant for tests
            return self._api

    def close(self) -> None:
        """Close the client's connections. A client that can open new ones is kept."""
        close_api(self._api)
        if self._is_connected:
            self._api = None

    def expire(self) -> None:
        """Close the client before its next use. Another thread may be in one of its calls now."""
        self._has_expired = True

    def discard(self) -> None:
        """Close the client, so that the next use creates a new one."""
        self.close()
        self._api = None

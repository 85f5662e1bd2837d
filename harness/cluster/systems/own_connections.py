"""Tells cutheal's own connections to the nodes of a system from those of the test's clients.

Both reach a node through the same forwarder. An audit hook (PEP 578) sees those of cutheal's checks and of
`node.api` being made. A Python socket then gets a source address that no client uses. A tool such as psql is
known by the node's address in its arguments, and accounts for one of the next connections to that node.
"""

import re
import socket
import sys
import threading
from bisect import bisect_left, bisect_right
from collections import deque
from collections.abc import Iterable
from contextlib import suppress
from dataclasses import dataclass
from functools import cache
from itertools import chain
from operator import attrgetter
from typing import Any
from weakref import WeakValueDictionary

from cutheal.execution.clock import monotonic
from cutheal.harness.cluster.nodes.host_sockets import is_own_call
from cutheal.harness.network.forwarding.client_records import ForwardedConnection
from cutheal.harness.network.namespaces.hosts.bypass import ACCEPTED_WITHIN_REAL_S

TOOL_RUNS_MAX = 10_000

OWN_IP = "127.0.0.77"
"""A port would not do as a mark, because the kernel may give the same one to a client a moment later."""

_LOOPBACK_ADDRESS = re.compile(r"127\.\d+\.\d+\.\d+")


@dataclass(slots=True)
class _ToolRun:
    """The period in which a tool may have connected. It need not have, for example if the node was down."""

    since: float
    until: float


class OwnConnections:
    """The connections that cutheal has made to the node with one IP address."""

    def __init__(self, ip: str) -> None:
        self.connected_at: dict[int, float] = {}
        """When a Python socket last connected from each port."""
        self.unmarked_ports: set[int] = set()
        """The ports of those sockets that could not be bound to `OWN_IP`."""
        self.tool_runs: deque[_ToolRun] = deque(maxlen=TOOL_RUNS_MAX)
        _BY_IP[ip] = self
        _install_audit_hook()

    @property
    def are_known(self) -> bool:
        """Whether any has been seen. They cannot be if `node.api` is a C library."""
        return bool(self.connected_at or self.tool_runs)

    def others(self, connections: Iterable[ForwardedConnection]) -> list[ForwardedConnection]:
        """Return those of all connections to the node that are not cutheal's."""
        accepted = attrgetter("accepted")
        certain, others = [], []
        for seen in sorted(connections, key=accepted):
            if seen.is_by_primary_address or seen.source:
                certain.append(seen)
            elif not self._is_own_socket(seen):
                others.append(seen)
        for run in self.tool_runs.copy():
            during = range(
                bisect_left(others, run.since, key=accepted), bisect_right(others, run.until, key=accepted)
            )
            # A client may connect while the tool is starting, but only the client keeps its connection.
            closed = (index for index in during if not others[index].is_open)
            quiet = (index for index in during if others[index].last_sent <= run.until)
            if (index := next(chain(closed, quiet), None)) is not None:
                del others[index]
        return others + certain

    def _is_own_socket(self, connection: ForwardedConnection) -> bool:
        if connection.client_ip == OWN_IP:
            return True
        port, since = connection.client_port, connection.accepted - ACCEPTED_WITHIN_REAL_S
        return port in self.unmarked_ports and self.connected_at[port] > since


class _ThreadState(threading.local):
    last_run: _ToolRun | None = None


_THREAD = _ThreadState()
_BY_IP: WeakValueDictionary[str, OwnConnections] = WeakValueDictionary()


@cache
def _install_audit_hook() -> None:
    """Install the hook once, because it cannot be removed."""
    sys.addaudithook(_on_audit_event)


def _on_audit_event(event: str, arguments: tuple[Any, ...]) -> None:
    if event == "socket.connect":
        _on_connect(*arguments)
    elif event == "subprocess.Popen":
        _on_tool_run(str(arguments[1]))


def _on_connect(connecting: socket.socket, address: object) -> None:
    own = _BY_IP.get(str(address[0])) if isinstance(address, tuple) else None
    if own is not None and is_own_call():
        for ip in (OWN_IP, ""):
            with suppress(OSError):  # It is bound already, or this system has only 127.0.0.1.
                connecting.bind((ip, 0))
        ip, port = connecting.getsockname()[:2]
        own.connected_at[port] = monotonic()
        if ip != OWN_IP:
            own.unmarked_ports.add(port)


def _on_tool_run(argv: str) -> None:
    targets = [own for ip in set(_LOOPBACK_ADDRESS.findall(argv)) if (own := _BY_IP.get(ip))]
    if not targets or not is_own_call():
        return
    now = monotonic()
    if _THREAD.last_run:  # A thread runs one tool at a time.
        _THREAD.last_run.until = min(_THREAD.last_run.until, now)
    _THREAD.last_run = _ToolRun(now, now + ACCEPTED_WITHIN_REAL_S)
    for own in targets:
        own.tool_runs.append(_THREAD.last_run)

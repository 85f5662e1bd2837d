"""The entry point of `python -m cutheal.nodecore`, which runs one node.

The node prints one JSON line when it is ready, and logs to stderr. SIGTERM shuts it down gracefully, and
SIGUSR1 dumps the stacks of all threads.
"""

import contextlib
import gc
import json
import os
import signal
import socket
import sys
from collections.abc import Sequence
from dataclasses import replace
from typing import TYPE_CHECKING, Any, NamedTuple, Protocol

from cutheal.nodecore.config import NodeConfig, url_host
from cutheal.nodecore.consistency.distro import DistroProtocol
from cutheal.nodecore.consistency.service import ConsistencyService, naming_groups
from cutheal.nodecore.consistency.service_manager import ServiceManager
from cutheal.nodecore.core.node import Node
from cutheal.nodecore.runtime.clock_offset import clock_offset_s
from cutheal.nodecore.runtime.cluster_conf import LookupFailed, MemberList
from cutheal.nodecore.runtime.driver import Runtime
from cutheal.nodecore.runtime.logfmt import LogWriter, capture_library_logs
from cutheal.nodecore.runtime.member_lookup import MemberLookup, create_lookup, fetch_initial_members
from cutheal.nodecore.setting_values import SettingsError
from cutheal.nodecore.settings import check_raft, parse
from cutheal.nodecore.web.application import Application
from cutheal.nodecore.web.backend import Backend
from cutheal.nodecore.web.route_table import ROUTES
from cutheal.nodecore.web.waitress_servers import Servers, bind
from cutheal.output.stacks import dump_stacks_on

if TYPE_CHECKING:
    from cutheal.nodecore.raft.protocol import RaftProtocol

EXIT_PORT_TAKEN = 1
EXIT_MISCONFIGURED = 2

_GC_THRESHOLD = 50_000
"""Allocations between garbage collections, instead of Python's 700.

A node creates few reference cycles. A snapshot of 100,000 instances is a million objects, and scanning them
repeatedly took half of the time needed to load it.
"""

_WILDCARD_HOSTS = ("0.0.0.0", "::")


class CoreFactory(Protocol):
    """The signature of the `Node` constructor."""

    def __call__(self, config: NodeConfig, /, *, clock_offset_s: float) -> Any:
        """Return a `Node`, or a wrapper with the same methods."""


class _ListeningSockets(NamedTuple):
    client: socket.socket
    peer: socket.socket
    raft: socket.socket | None


def main(argv: Sequence[str] | None = None, make_core: CoreFactory = Node) -> int:
    """Run a node until SIGTERM or SIGINT, and return its exit status.

    Args:
        argv: The command-line arguments. The default is `sys.argv[1:]`.
        make_core: Creates the core. Tests use this to run a core with an injected bug.
    """
    try:
        config = parse(sys.argv[1:] if argv is None else argv)
        sockets = _bind_ports(config)
        config = _with_bound_ports(config, sockets)
        lookup = create_lookup(config)
        config = _with_members(config, fetch_initial_members(lookup))
        check_raft(config)
    except (SettingsError, LookupFailed, OSError) as error:
        sys.stderr.write(f"nodecore: {error}\n")
        return EXIT_PORT_TAKEN if isinstance(error, OSError) else EXIT_MISCONFIGURED
    _serve(config, lookup, sockets, make_core)
    return 0


def _bind_ports(config: NodeConfig) -> _ListeningSockets:
    with contextlib.ExitStack() as close_on_error:

        def bind_port(purpose: str, port: int) -> socket.socket:
            try:
                return close_on_error.enter_context(bind(config.host, port))
            except OSError as error:
                reason = error.strerror or error
                raise OSError(f"the {purpose} port {config.host}:{port} cannot be bound: {reason}") from error

        sockets = _ListeningSockets(
            client=bind_port("client", config.client_port),
            peer=bind_port("peer", config.peer_port),
            raft=None if config.raft_port is None else bind_port("Raft", config.raft_port),
        )
        close_on_error.pop_all()
    return sockets


def _with_bound_ports(config: NodeConfig, sockets: _ListeningSockets) -> NodeConfig:
    """Fill in the ports that the kernel chose, and the default of the advertised address."""
    if not config.address and config.host in _WILDCARD_HOSTS:
        raise SettingsError(
            f"host {config.host} is a wildcard, so pass --address IP:PORT to set the advertised address"
        )
    client_port = sockets.client.getsockname()[1]
    return replace(
        config,
        client_port=client_port,
        peer_port=sockets.peer.getsockname()[1],
        raft_port=None if sockets.raft is None else sockets.raft.getsockname()[1],
        address=config.address or f"{url_host(config.host)}:{client_port}",
    )


def _with_members(config: NodeConfig, members: MemberList) -> NodeConfig:
    raft_dial = dict(config.raft_dial) | dict(members.raft_dial)
    return replace(
        config,
        members=members.addresses,
        dial=tuple(members.dial.items()),
        raft_dial=tuple(raft_dial.items()),
    )


def _serve(
    config: NodeConfig, lookup: MemberLookup, sockets: _ListeningSockets, make_core: CoreFactory
) -> None:
    gc.set_threshold(_GC_THRESHOLD)
    log = LogWriter(config.name, config.log_level)
    capture_library_logs(log)
    dump_stacks_on(signal.SIGUSR1)
    core = make_core(config, clock_offset_s=clock_offset_s())
    runtime = Runtime(core, config, log, lookup)
    raft = None if sockets.raft is None else _start_raft(config, runtime, sockets.raft)
    distro = DistroProtocol(runtime)
    consistency = ConsistencyService(runtime.listeners, distro, raft, config.limits.cp_waiting_max)

    def change_members(members: MemberList) -> None:
        if raft is not None:
            raft.dial(members.raft_dial)
        consistency.member_change(members.addresses)

    runtime.on_members_changed = change_members
    servers = _create_servers(ServiceManager(runtime, consistency), raft, sockets)
    for signal_number in (signal.SIGTERM, signal.SIGINT):
        signal.signal(signal_number, lambda *_: servers.stop())
    servers.wake_on_signals()
    if config.identity_header is None:
        log.write("warning", "peer_identity_unset", meaning="requests between members are not authenticated")
    distro.init(config)
    _print_ready_line(config)
    servers.run()
    consistency.shutdown()
    log.write("info", "stopped")


def _start_raft(config: NodeConfig, runtime: Runtime, listener: socket.socket) -> RaftProtocol:
    """Start the CP protocol. This does not wait for a leader, because the rest of the node needs none."""
    from cutheal.nodecore.raft.protocol import RaftProtocol  # noqa: PLC0415 - It imports cryptography.

    raft = RaftProtocol(listener, runtime.log, runtime.counters, runtime.arrivals)
    raft.add_request_processors(naming_groups(runtime.deliver))
    raft.init(config)
    return raft


def _create_servers(
    manager: ServiceManager, raft: RaftProtocol | None, sockets: _ListeningSockets
) -> Servers:
    limits = manager.runtime.config.limits
    backend = Backend(manager)
    if raft is not None:
        backend.raft_status = raft.status
        # Requests that wait for CP get extra threads, so that they cannot starve the other clients.
        limits = replace(limits, client_threads=limits.client_threads + limits.cp_waiting_max)
    servers = Servers(Application(ROUTES, backend), sockets.client, sockets.peer, limits)
    backend.requests_in_flight = servers.requests_in_flight
    return servers


def _print_ready_line(config: NodeConfig) -> None:
    host = url_host(config.host)
    ready = {
        "name": config.name,
        "address": config.address,
        "client_url": f"http://{host}:{config.client_port}",
        "peer_url": f"http://{host}:{config.peer_port}",
        "pid": os.getpid(),
    }
    if config.raft_port is not None:
        ready["raft"] = f"{host}:{config.raft_port}"
    sys.stdout.write(json.dumps(ready) + "\n")
    sys.stdout.flush()


if __name__ == "__main__":
    sys.exit(main())

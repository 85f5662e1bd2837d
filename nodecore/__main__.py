"""`python -m cutheal.nodecore`: one node, from its command line to its exit status.

It prints one JSON line when it is ready, logs to stderr, drains on SIGTERM and dumps all stacks on SIGUSR1.
"""

import contextlib
import gc
import json
import os
import signal
import socket
import sys
import time
from collections.abc import Callable, Sequence
from dataclasses import replace
from typing import TYPE_CHECKING, Any

from cutheal.nodecore.config import NodeConfig, url_host
from cutheal.nodecore.consistency.service import naming_groups
from cutheal.nodecore.core.node import Node
from cutheal.nodecore.runtime import logs, loop
from cutheal.nodecore.runtime.lookup import LookupFailed, MemberList, MemberLookup, first_list, member_lookup
from cutheal.nodecore.runtime.wire.bodies import wall_ms
from cutheal.nodecore.settings import SettingsError, check_raft, parse
from cutheal.nodecore.web.application import Application
from cutheal.nodecore.web.routes import ROUTES
from cutheal.nodecore.web.server import Servers, bind
from cutheal.stacks import dump_stacks_on

if TYPE_CHECKING:
    from cutheal.nodecore.raft.protocol import RaftProtocol

EXIT_PORT_TAKEN = 1
EXIT_MISCONFIGURED = 2

COLLECT_AFTER = 50_000
"""New objects until Python looks for cycles, instead of 700. A node makes few, and a snapshot of 100,000
instances is a million objects: to look through them again and again took half of the time of reading it."""

_ANY_INTERFACE = ("0.0.0.0", "::")


def main(argv: Sequence[str] | None = None, make_core: Callable[..., Any] = Node) -> int:
    """Run a node until SIGTERM or SIGINT; return its exit status.

    Args:
        argv: the command line without the program; `sys.argv[1:]` by default.
        make_core: makes its state machine, with the arguments of `Node`.
    """
    try:
        config = parse(sys.argv[1:] if argv is None else argv)
        bound = _bind(config)
        config = _completed(config, bound)
        lookup = member_lookup(config)
        config = _with_members(config, first_list(lookup))
        check_raft(config)
    except (SettingsError, LookupFailed, OSError) as error:
        sys.stderr.write(f"nodecore: {error}\n")
        return EXIT_PORT_TAKEN if isinstance(error, OSError) else EXIT_MISCONFIGURED
    _serve(config, lookup, bound, make_core)
    return 0


_Ports = dict[str, socket.socket]
"""By what they are for, listening; a node without CP has none for Raft."""


def _bind(config: NodeConfig) -> _Ports:
    bound: _Ports = {}
    with contextlib.ExitStack() as undo:
        for what in ("client", "peer", "Raft"):
            port = getattr(config, f"{what.lower()}_port")
            if port is None:
                continue
            try:
                bound[what] = undo.enter_context(bind(config.host, port))
            except OSError as error:
                why = error.strerror or error
                raise OSError(f"the {what} port {config.host}:{port} cannot be bound: {why}") from error
        undo.pop_all()
    return bound


def _completed(config: NodeConfig, bound: _Ports) -> NodeConfig:
    if not config.address and config.host in _ANY_INTERFACE:
        raise SettingsError(f"host {config.host} needs an address: what do the members know this node by?")
    ports: dict[str, int] = {what: listening.getsockname()[1] for what, listening in bound.items()}
    return replace(
        config,
        client_port=ports["client"],
        peer_port=ports["peer"],
        raft_port=ports.get("Raft"),
        address=config.address or f"{url_host(config.host)}:{ports['client']}",
    )


def _with_members(config: NodeConfig, found: MemberList) -> NodeConfig:
    ways = tuple((dict(config.raft_dial) | dict(found.raft_dial)).items())
    return replace(config, members=found.addresses, dial=tuple(found.dial.items()), raft_dial=ways)


def _serve(config: NodeConfig, lookup: MemberLookup, bound: _Ports, make_core: Callable[..., Any]) -> None:
    gc.set_threshold(COLLECT_AFTER)
    log = logs.LogWriter(config.name, config.log_level)
    logs.bridge_libraries(log)
    dump_stacks_on(signal.SIGUSR1)
    node = make_core(config, clock_offset_s=wall_ms() / 1000 - time.monotonic())
    runtime = loop.Runtime(node, config, log, lookup)
    raft = _start_raft(config, runtime, bound["Raft"]) if "Raft" in bound else None
    status = (lambda: None) if raft is None else raft.status
    application = Application(ROUTES, runtime, lambda: servers.requests_now(), status, raft)  # noqa: PLW0108 - made below
    limits = config.limits
    if raft is not None:  # who waits for CP has threads of his own
        limits = replace(limits, client_threads=limits.client_threads + limits.cp_waiting_max)
    servers = Servers(application, bound["client"], bound["peer"], limits)
    for number in (signal.SIGTERM, signal.SIGINT):
        signal.signal(number, lambda *_: servers.stop())
    servers.wake_on_signals()
    if config.identity_header is None:
        log.write("warning", "peer_identity_unset", meaning="anybody may speak as a member")
    runtime.start()
    _announce(config)
    servers.run()
    if raft is not None:
        raft.shutdown()
    runtime.stop()
    log.write("info", "stopped")


def _start_raft(config: NodeConfig, runtime: loop.Runtime, bound: socket.socket) -> "RaftProtocol":
    """Start CP; it waits for nobody: whether there is a leader yet does not matter to the rest."""
    from cutheal.nodecore.raft.protocol import RaftProtocol  # noqa: PLC0415 - libraries of CP

    protocol = RaftProtocol(bound, runtime.log, runtime.counts, runtime.arrivals)
    protocol.add_request_processors(naming_groups(runtime.deliver))
    protocol.init(config)

    def change_members(found: MemberList) -> None:
        protocol.dial(found.raft_dial)
        protocol.member_change(found.addresses)

    runtime.tell_members = change_members
    return protocol


def _announce(config: NodeConfig) -> None:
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

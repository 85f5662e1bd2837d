"""A scripted stand-in for the node's core, and context managers that run a runtime and its servers."""

import io
import socket
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress

from cutheal.harness.faults.node_links import socket_address
from cutheal.harness.machine.sockets.ports import Reservations
from cutheal.nodecore.config import Limits, NodeConfig
from cutheal.nodecore.core.model.events import NodeEffect, NodeEvent
from cutheal.nodecore.core.model.operations import ClientOperation
from cutheal.nodecore.core.node import Node
from cutheal.nodecore.runtime.driver import Runtime
from cutheal.nodecore.runtime.logfmt import LogWriter
from cutheal.nodecore.web.waitress_servers import Servers, bind

Script = Callable[[NodeEvent], list[NodeEffect]]


class ScriptedCore:
    """Records every event with its time, and returns the effects that the script produces."""

    max_version_number = 9

    def __init__(self, script: Script = lambda _event: []) -> None:
        self.script = script
        self.events: list[tuple[NodeEvent, float]] = []
        self.deadline: float | None = None

    def handle(self, event: NodeEvent, now: float) -> list[NodeEffect]:
        self.events.append((event, now))
        return self.script(event)

    def would_forward(self, _operation: ClientOperation) -> bool:
        return False

    def next_deadline(self) -> float | None:
        return self.deadline


def config(**changes: object) -> NodeConfig:
    """Return the configuration of a standalone node with these overrides."""
    values = {"name": "s1", "address": "127.0.0.1:8848", "members": ("127.0.0.1:8848",)} | changes
    return NodeConfig(**values)  # type: ignore[arg-type]


Core = ScriptedCore | Node


@contextmanager
def running(core: Core, node_config: NodeConfig | None = None) -> Iterator[Runtime]:
    runtime = Runtime(core, node_config or config(), LogWriter("s1", "debug", io.StringIO()))
    runtime.start()
    try:
        yield runtime
    finally:
        runtime.stop()


def log_text(runtime: Runtime) -> str:
    stream = runtime.log._stream
    assert isinstance(stream, io.StringIO)
    return stream.getvalue()


Address = tuple[str, int]


@contextmanager
def served(application: object, limits: Limits | None = None) -> Iterator[tuple[Servers, Address, Address]]:
    """Serve an application, and yield the servers, the client address and the peer address."""
    with Reservations() as ports:  # The ports stay reserved after the servers close.
        addresses = [socket_address(address) for address in ports.reserve(2)]
        with bind(*addresses[0]) as client, bind(*addresses[1]) as peer:
            servers = Servers(application, client, peer, limits or Limits())  # type: ignore[arg-type]
            with looping(servers, addresses[0]):
                yield servers, addresses[0], addresses[1]


@contextmanager
def looping(servers: Servers, address: tuple[str, int]) -> Iterator[None]:
    """Run the servers in a thread named `loop`. `address` must be one that they listen on."""
    thread = threading.Thread(target=servers.run, name="loop")
    thread.start()
    try:
        yield
    finally:
        end(servers, address)
        thread.join()


def end(servers: Servers, address: tuple[str, int]) -> None:
    """Stop the servers from another thread, tolerating a loop that exits before it is woken."""
    servers._stopping = True
    with suppress(ConnectionError):
        socket.create_connection(address, 5).close()

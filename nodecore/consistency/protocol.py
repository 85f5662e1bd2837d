"""Python versions of Nacos' consistency protocol interfaces, with the same names (R1, R2).

The `*_async` methods never raise. Their futures carry either the response or the exception.
"""

import threading
from collections.abc import Callable, Collection, Mapping
from concurrent.futures import Future
from dataclasses import dataclass
from typing import Protocol

from msgspec import Struct

from cutheal.nodecore.core.model.commands import LogCommand
from cutheal.nodecore.core.model.events import Forwarder
from cutheal.nodecore.core.model.operations import ClientOperation, Consistency

LEADER = "leader"
TERM = "term"
MEMBERS = "raftGroupMember"
"""Nacos' key for the members of a group. It is also used for groups that do not run Raft."""

Observer = Callable[[str, str, object], None]
"""A function that is called with the group, the key and the new value."""


class ProtocolMetadata:
    """The leader, term and members of each group, as observable values (R5).

    Observers receive each change once and in order. They may read the metadata from within the callback.

    Example:
        metadata.subscribe("orders", LEADER, lambda group, key, leader: print(leader))
    """

    def __init__(self) -> None:
        self._values: dict[str, dict[str, object]] = {}
        self._observers: dict[tuple[str, str], tuple[Observer, ...]] = {}
        self._lock = threading.Lock()
        self._notification_lock = threading.RLock()

    def get(self, group: str, key: str) -> object:
        """Return a value, or None if the protocol has not set it."""
        with self._lock:
            return self._values.get(group, {}).get(key)

    def groups(self) -> Mapping[str, Mapping[str, object]]:
        """Return a copy of all values, by group and key."""
        with self._lock:
            return {group: dict(values) for group, values in self._values.items()}

    def set(self, group: str, key: str, value: object) -> None:
        """Set a value, and notify its observers if it has changed."""
        with self._notification_lock:
            with self._lock:
                if self._values.get(group, {}).get(key) == value:
                    return
                self._values.setdefault(group, {})[key] = value
                observers = self._observers.get((group, key), ())
            for observer in observers:
                observer(group, key, value)

    def subscribe(self, group: str, key: str, observer: Observer) -> None:
        """Call `observer` with the current value, if there is one, and after every change."""
        with self._notification_lock:
            with self._lock:
                self._observers[(group, key)] = (*self._observers.get((group, key), ()), observer)
                value = self._values.get(group, {}).get(key)
            if value is not None:
                observer(group, key, value)

    def unsubscribe(self, group: str, key: str, observer: Observer) -> None:
        """Stop calling `observer`."""
        with self._lock:
            observers = self._observers.get((group, key), ())
            self._observers[(group, key)] = tuple(other for other in observers if other != observer)


WriteRequest = LogCommand
"""A request to write, which has the same form as a command in the log."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ReadRequest:
    """A request for the datum under a key. `group` selects the processor that serves it."""

    group: str
    key: str
    consistency: str = Consistency.LINEARIZABLE


class CommandRequest(Struct, frozen=True):
    """A read or write that carries a client's command, such as "register", instead of a whole record.

    The core executes the command in one step, so two concurrent registrations cannot overwrite each other.
    The response's `data` is the core's answer. A log takes only a `WriteRequest`, because the effect of an
    entry must not depend on the node that applies it.
    """

    group: str
    key: str
    command: ClientOperation
    forwarded_by: Forwarder | None = None
    """The peer that forwarded the command, or None if it comes directly from a client."""


class Response(Struct, frozen=True, kw_only=True):
    """The result of a request. If `success` is False, `error_message` gives the reason."""

    success: bool
    data: object = None
    error_message: str = ""
    status: int = 200
    """The equivalent HTTP status."""


def refused(message: str, status: int = 400) -> Response:
    """Return the response for a request that has failed."""
    return Response(success=False, status=status, error_message=message)


class RequestProcessor(Protocol):
    """The application's state machine for one group, which the protocol calls to read and write."""

    @property
    def group(self) -> str:
        """The group that this processor serves."""

    def on_request(self, request: ReadRequest) -> Response:
        """Answer a read on this node."""

    def on_apply(self, request: WriteRequest) -> Response:
        """Apply a write that any node has received. Calls come in order, from a single thread."""

    def on_error(self, error: Exception) -> None:
        """Handle an exception that `on_apply` or `on_request` has raised."""


class CPRequestProcessor(RequestProcessor, Protocol):
    """A processor for a CP protocol, which can also save and load snapshots."""

    def save_snapshot(self) -> bytes:
        """Return the state that results from all writes applied so far."""

    def load_snapshot(self, snapshot: bytes) -> None:
        """Replace the state with a snapshot."""


class ConsistencyProtocol[ConfigT, ProcessorT: RequestProcessor](Protocol):
    """Replicates reads and writes among the members of a cluster (R1).

    Example:
        protocol.init(config)
        protocol.write(WriteRequest(group="orders", key="k", kind=CommandKind.PUT, record=record))
        protocol.get_data_async(ReadRequest(group="orders", key="k")).result(timeout=1)
    """

    def init(self, config: ConfigT) -> None:
        """Start the protocol with a configuration."""

    def add_request_processors(self, processors: Collection[ProcessorT]) -> None:
        """Register processors. Each replaces any earlier processor of its group."""

    def protocol_metadata(self) -> ProtocolMetadata:
        """Return the leader, term and members of each group, where the protocol has them (R5)."""

    def get_data(self, request: ReadRequest | CommandRequest) -> Response:
        """Read and wait for the result. Raises `NodeError` if the request cannot be submitted."""
        return self.get_data_async(request).result()

    def get_data_async(self, request: ReadRequest | CommandRequest) -> Future[Response]:
        """Read without waiting."""

    def write(self, request: WriteRequest | CommandRequest) -> Response:
        """Write and wait for the result. Raises `NodeError` if the request cannot be submitted."""
        return self.write_async(request).result()

    def write_async(self, request: WriteRequest | CommandRequest) -> Future[Response]:
        """Write without waiting."""

    def member_change(self, addresses: Collection[str]) -> None:
        """Set the complete list of `ip:port` members. The protocol works out which joined or left."""

    def shutdown(self) -> None:
        """Stop the protocol. Pending and later requests fail."""

    def execute(self, commands: Mapping[str, str]) -> Response:
        """Run an operator's command: `{"command": NAME, ...}`."""


class APProtocol[ConfigT, ProcessorT: RequestProcessor](ConsistencyProtocol[ConfigT, ProcessorT], Protocol):
    """A protocol that stays available on every side of a partition (R2)."""


class CPProtocol[ConfigT, ProcessorT: RequestProcessor](ConsistencyProtocol[ConfigT, ProcessorT], Protocol):
    """A protocol that stays consistent in a partition, because only a majority can write (R2, R3)."""

    def is_leader(self, group: str) -> bool:
        """Return whether this node is the leader of a group."""


def read_from(processor: RequestProcessor, request: ReadRequest) -> Response | Exception:
    """Pass a read to a processor. If it raises, report the exception to it and return the exception."""
    try:
        return processor.on_request(request)
    except Exception as error:  # noqa: BLE001 - a user's processor may raise anything
        processor.on_error(error)
        return error


def completed_future(outcome: Response | Exception) -> Future[Response]:
    """Return a future that already has this result or exception."""
    future: Future[Response] = Future()
    if isinstance(outcome, Exception):
        future.set_exception(outcome)
    else:
        future.set_result(outcome)
    return future

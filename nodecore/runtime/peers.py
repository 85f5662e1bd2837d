"""Calls to the other members: a connection for each lane, and one thread that has them all in hand."""

import errno
import os
import select
import socket
import threading
import time
from collections import deque
from collections.abc import Callable, Generator, Iterable, Iterator, Mapping
from contextlib import suppress
from functools import partial
from typing import Any, Protocol

from httptools import HttpParserError, HttpResponseParser
from msgspec import Struct, field

from cutheal.nodecore.config import NodeConfig
from cutheal.nodecore.core.model.answers import RefusedAnswer
from cutheal.nodecore.core.model.events import CallEnded, CallFailed, CallPeer, CallReturned, Lane
from cutheal.nodecore.core.model.messages import CallFailure, ForwardAnswer
from cutheal.nodecore.errors import Malformed
from cutheal.nodecore.runtime import inbox, logs
from cutheal.nodecore.runtime.wire import members


class AnswerReader:
    """Puts one HTTP answer together from the pieces in which it comes.

    It counts only when its framing says that it is whole, by a length or by a last chunk: a cut inside the
    headers would otherwise look like an empty body.

    Example:
        reader = AnswerReader()
        while (answer := reader.feed(connection.recv(65536))) is None: ...
    """

    def __init__(self) -> None:
        self.bytes_read = 0
        self.is_last = False
        """Whether the peer will close the connection, or has said more than was asked."""
        self._parser = HttpResponseParser(self)
        self._headers: dict[str, str] = {}
        self._body = bytearray()
        self._answer: members.HttpAnswer | None = None

    def feed(self, piece: bytes) -> members.HttpAnswer | None:
        """Take the next piece; return the answer once it is whole.

        Raises:
            Malformed: this is no answer in HTTP/1.
        """
        self.bytes_read += len(piece)
        try:
            self._parser.feed_data(piece)
        except HttpParserError as error:
            if self._answer is None:
                raise Malformed(f"expected an answer in HTTP/1: {error}") from error
            self.is_last = True
        return self._answer

    # ---- what the parser calls -------------------------------------------------------------------

    def on_header(self, name: bytes, value: bytes) -> None:
        """Take a header, or a trailer, which nobody reads."""
        self._headers[name.decode("latin-1").lower()] = value.decode("latin-1")

    def on_body(self, piece: bytes) -> None:
        """Take a part of the body."""
        self._body += piece

    def on_message_complete(self) -> None:
        """The answer is whole."""
        self.is_last = not self._parser.should_keep_alive()
        status = self._parser.get_status_code()
        self._answer = members.HttpAnswer(status=status, headers=self._headers, body=bytes(self._body))


_PIECE_BYTES = 256 * 1024
_HTTP_PORT = 80
_RESET_ERRORS = (ConnectionResetError, BrokenPipeError, ConnectionAbortedError)

Ending = members.HttpAnswer | CallFailure
"""How a call ended."""


class PeerConnection:
    """A connection of its own to one peer, kept between calls; one call at a time.

    It never waits by itself, so that one thread can have all calls of a node in hand; `perform` waits for it.
    A call ends by its deadline, however the peer trickles. R14's loading rule rests on the difference between
    REFUSED, CLOSED (not a byte was answered) and TIMEOUT.

    Example:
        answer = PeerConnection("127.0.0.1:8848", {}).perform(call, call_id="s1-7", timeout_s=3)
        if isinstance(answer, CallFailure): ...
    """

    def __init__(self, link: str, headers: Mapping[str, str]) -> None:
        self.deadline_s = 0.0
        """Of the call, by CLOCK_MONOTONIC."""
        self.waits_for = select.POLLOUT
        """Whether the call waits to write or to read."""
        self._common = _lines({"Host": link, **headers})
        host, colon, port = link.rpartition(":")
        if not colon or port.endswith("]"):
            host, port = link, ""
        self._host, self._port = host.strip("[]"), int(port or _HTTP_PORT)
        self._places: list[tuple[int, Any]] = []
        """Family and address of all that the link stands for."""
        family = socket.AF_INET6 if ":" in host else socket.AF_INET
        with suppress(OSError):  # it is a name
            socket.inet_pton(family, self._host)
            self._places.append((family, (self._host, self._port)))
        self._is_named = not self._places
        self._socket: socket.socket | None = None
        self._is_connected = False
        self._aborted = False

    def perform(self, call: members.HttpCall, call_id: str, timeout_s: float) -> Ending:
        """Send a call, wait, and return its answer, or why there is none within so many real seconds."""
        if self.needs_look_up():
            self.look_up()
        steps = self.steps(call, call_id, timeout_s)
        while (ending := next(steps)) is None:
            poller = select.poll()
            poller.register(self, self.waits_for)
            poller.poll(max(0.0, self.deadline_s - time.monotonic()) * 1000 + 1)
        return ending

    def fileno(self) -> int:
        """Return the descriptor that a call which goes on waits for."""
        return -1 if self._socket is None else self._socket.fileno()

    def needs_look_up(self) -> bool:
        """Tell whether a call has to find out first where its peer is: it has a name, and no connection."""
        return self._socket is None and self._is_named

    def look_up(self) -> None:
        """Find out where the name leads. This may take as long as the system likes."""
        self._places = []
        with suppress(OSError):
            found = socket.getaddrinfo(self._host, self._port, type=socket.SOCK_STREAM)
            self._places = [(family, place) for family, _, _, _, place in found]

    def steps(self, call: members.HttpCall, call_id: str, timeout_s: float) -> Iterator[Ending | None]:
        """Make a call: yield None whenever it has to wait for its socket, and at last how it ended.

        A kept connection that the peer had closed before it answered a byte is tried once more on a new one,
        within the same deadline; so is the next address of a peer that was not reached at one.
        """
        body = call.body or b""
        own = {**dict(call.headers), "X-Call-Id": call_id, "Content-Length": str(len(body))}
        head = f"{call.method} {call.target} HTTP/1.1\r\n{self._common}{_lines(own)}\r\n"
        request = head.encode() + body  # in one piece: who reads two wakes up twice
        self.deadline_s = time.monotonic() + timeout_s
        kept = [None] if self._socket is not None and not _has_ended(self._socket) else []
        ending: Ending = CallFailure.TIMEOUT  # where a name leads nowhere
        for place in (*kept, *self._places):
            reader = AnswerReader()
            try:
                ending = yield from self._attempt(request, place, reader)
            except (OSError, Malformed) as error:
                ending = self._classified(error)
            if isinstance(ending, CallFailure) or reader.is_last:
                self.close()
            is_stale = not (place or reader.bytes_read) and ending in (CallFailure.CLOSED, CallFailure.RESET)
            if (self._is_connected and not is_stale) or self._is_over():
                break
        yield ending

    def abort(self) -> None:
        """End a call that another thread is waiting for in `perform`: it fails at once."""
        self._aborted = True
        waited_for = self._socket
        if waited_for is not None:  # else who makes one looks at the flag afterwards
            with suppress(OSError):  # it had ended by itself
                waited_for.shutdown(socket.SHUT_RDWR)

    def close(self) -> None:
        """Close the kept connection."""
        if self._socket is not None:
            self._socket.close()
            self._socket = None

    # ---- one attempt -----------------------------------------------------------------------------

    def _attempt(
        self, request: bytes, place: tuple[int, Any] | None, reader: AnswerReader
    ) -> Generator[None, None, Ending]:
        """Say the request and hear the answer: on a new connection to this place, or on the kept one."""
        connection = self._socket if place is None else self._dial(*place)
        assert connection is not None, "it was kept"
        unsent = memoryview(request)
        while not self._aborted:
            with suppress(BlockingIOError):
                if unsent:
                    unsent = unsent[self._send(connection, unsent) :]
                elif not (piece := connection.recv(_PIECE_BYTES)):
                    return CallFailure.GARBLED if reader.bytes_read else CallFailure.CLOSED
                elif (answer := reader.feed(piece)) is not None:
                    return answer
            if self._is_over():
                break
            self.waits_for = select.POLLOUT if unsent else select.POLLIN
            yield
        return CallFailure.TIMEOUT

    def _dial(self, family: int, address: Any) -> socket.socket:
        """Begin to connect."""
        self.close()
        self._is_connected = False
        made = self._socket = socket.socket(family, socket.SOCK_STREAM)
        made.setblocking(False)
        made.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        with suppress(BlockingIOError):
            made.connect(address)
        return made

    def _send(self, connection: socket.socket, unsent: memoryview) -> int:
        """Return how much of it was sent."""
        if not self._is_connected and (code := connection.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR)):
            raise OSError(code, os.strerror(code))
        try:
            sent = connection.send(unsent)
        except OSError as error:
            if error.errno not in (errno.EAGAIN, errno.ENOTCONN):  # it is not connected yet, or has no room
                raise
            return 0
        self._is_connected = True
        return sent

    def _is_over(self) -> bool:
        return self._aborted or time.monotonic() >= self.deadline_s

    def _classified(self, error: Exception) -> CallFailure:
        """Say what an error means; who cannot be reached, for whatever reason, may hold data."""
        if isinstance(error, ConnectionRefusedError):
            return CallFailure.REFUSED
        if self._is_over():
            return CallFailure.TIMEOUT
        if isinstance(error, _RESET_ERRORS):
            return CallFailure.RESET
        return CallFailure.GARBLED if isinstance(error, Malformed) else CallFailure.TIMEOUT


def _has_ended(connection: socket.socket) -> bool:
    """Tell whether a kept connection has something to read: nothing was asked, so it is no answer to us."""
    try:
        connection.recv(1, socket.MSG_PEEK)
    except OSError as error:
        return not isinstance(error, BlockingIOError)
    return True


def _lines(headers: Mapping[str, str]) -> str:
    return "".join(f"{name}: {value}\r\n" for name, value in headers.items())


NACOS_VERSION = "1.4.2"


class AddToCounter(Protocol):
    """What `loop.EventCounts.add` is to those whom the loop imports."""

    def __call__(self, name: str, *labels: str, amount: float = 1.0) -> None:
        """Add to a counter."""


class Caller(Struct):
    """Turns a call to another member into HTTP and back; logs and counts it.

    Invariant: a call that was begun ends in one outcome, whatever goes wrong here.
    """

    _config: NodeConfig
    _log: logs.LogWriter
    _count: AddToCounter

    def steps(self, exchange: PeerConnection, call: CallPeer) -> Iterator[CallEnded | None]:
        """Make a call: yield None whenever it has to wait for its connection, and at last its outcome."""
        kind, began_s = type(call.message).__name__, time.thread_time()
        try:
            self._log_call("call_sent", call)
            request = members.encode_call(call.message, self._config.address)
            self._count("call_body_bytes", kind, "sent", amount=len(request.body or b""))
            steps = exchange.steps(request, self._id_of(call), call.timeout_s)
            while (ending := next(steps)) is None:
                self._count("call_cpu_seconds", kind, amount=time.thread_time() - began_s)
                yield None
                began_s = time.thread_time()
            outcome = self._read(call, ending)
        except Exception as error:  # noqa: BLE001  a fault in one call must not end the thread that has them all
            self._log.write("error", "call_fault", call_id=self._id_of(call), error=repr(error))
            outcome = CallFailed(call.call_id, CallFailure.GARBLED)
        self._note(call, outcome)
        self._count("call_cpu_seconds", kind, amount=time.thread_time() - began_s)
        yield outcome

    def _read(self, call: CallPeer, ending: Ending) -> CallEnded:
        if isinstance(ending, CallFailure):
            return CallFailed(call.call_id, ending)
        self._count("call_body_bytes", type(call.message).__name__, "received", amount=len(ending.body))
        try:
            return CallReturned(call.call_id, members.decode_answer(call.message, ending))
        except Malformed as error:
            fields = {"call_id": self._id_of(call), "target": call.target, "reason": error}
            self._log.write("warning", "answer_malformed", **fields)
            return CallFailed(call.call_id, CallFailure.GARBLED)

    def _note(self, call: CallPeer, outcome: CallEnded) -> None:
        if isinstance(outcome, CallFailed):
            said = outcome.failure.value
            self._log_call("call_failed", call, failure=said)
        else:
            said = type(outcome.answer).__name__
            self._log_call("call_returned", call, answer=said)
        self._count("calls", type(call.message).__name__, said)

    def _id_of(self, call: CallPeer) -> str:
        return f"{self._config.name}-{call.call_id}"

    def _log_call(self, event: str, call: CallPeer, **more: str) -> None:
        if self._log.enabled("debug"):
            way = {"call_id": self._id_of(call), "source": self._config.address, "target": call.target}
            kind, keys = type(call.message).__name__, members.describe_keys(call.message)
            self._log.write("debug", event, **way, kind=kind, keys=keys, **more)


def _headers(config: NodeConfig) -> Mapping[str, str]:
    headers = {
        "User-Agent": f"Nacos-Server:{NACOS_VERSION}",
        "Client-Version": NACOS_VERSION,
        "Nacos-Server": NACOS_VERSION,
        "Request-Source": config.address,
        "Accept-Encoding": "identity",
    }
    if config.identity_header:
        headers[config.identity_header] = config.identity_value
    return headers


class _Way(Struct, eq=False):
    """One connection; calls leave in the order in which they came."""

    link: str
    lane: Lane
    exchange: PeerConnection
    calls: deque[Iterator[CallEnded | None]] = field(default_factory=deque)
    """The steps of the one that is open, and of those that wait behind it."""
    is_retired: bool = False
    """Whether it is closed after its last call."""


class Peers:
    """The way to every member; what became of each call is delivered from a thread of ours.

    A report never waits behind a change that times out, for each lane of a member has a connection of its
    own. So has each forwarded request, of which no more are open at once than clients may wait for.
    Invariant: `send` never waits; every Call that was sent is followed by exactly one outcome.
    """

    def __init__(
        self,
        config: NodeConfig,
        log: logs.LogWriter,
        deliver: Callable[[CallEnded], None],
        count: AddToCounter,
    ) -> None:
        self._caller = Caller(config, log, count)
        self._headers = _headers(config)
        self._dial: Mapping[str, str] = dict(config.dial)
        self._deliver = deliver
        self._forwards_max = max(1, config.limits.client_threads // 2)
        self._ways: list[_Way] = []
        self._busy: dict[_Way, None] = {}
        """Those whose call waits for its connection."""
        self._to_do = inbox.Worker[Callable[[], None]]("calls", self._run)

    def send(self, call: CallPeer) -> None:
        """Queue `call` on its lane; called by one thread at a time (under the core's lock)."""
        self._to_do.put(partial(self._take, self._dial.get(call.target, call.target), call))

    def dial(self, links: Mapping[str, str]) -> None:
        """Dial members there from now on; called, like `send`, by one thread at a time."""
        self._dial = dict(links)

    def keep_only(self, members: Iterable[str]) -> None:
        """End the lanes to whoever is no member; what is queued there is said and answered for first."""
        self._to_do.put(partial(self._retire, {self._dial.get(member, member) for member in members}))

    def close(self) -> None:
        """End every call and every connection; nothing is delivered afterwards.

        Raises:
            RuntimeError: what was delivered last is still being taken.
        """
        self._to_do.close()
        for way in (*self._ways, *self._busy):
            way.exchange.close()

    # ---- in our thread ---------------------------------------------------------------------------

    def _run(self) -> None:
        while not self._to_do.is_closed:
            ready, now_s = self._wait(), time.monotonic()
            for way in list(self._busy):
                if way.exchange.fileno() in ready or way.exchange.deadline_s <= now_s:
                    self._go_on(way)
            if self._to_do.fileno() in ready:
                for task in self._to_do.take():
                    task()

    def _wait(self) -> set[int]:
        """Wait for something to do, up to the next deadline of a call; return which descriptors are ready."""
        poller = select.poll()
        poller.register(self._to_do, select.POLLIN)
        for way in self._busy:
            poller.register(way.exchange, way.exchange.waits_for)
        deadline_s = min((way.exchange.deadline_s for way in self._busy), default=None)
        pause_ms = None if deadline_s is None else max(0.0, deadline_s - time.monotonic()) * 1000
        return {descriptor for descriptor, _ in poller.poll(pause_ms)}

    def _take(self, link: str, call: CallPeer) -> None:
        way = self._way(link, call.lane)
        if way is None:
            message = (
                f"{self._forwards_max} requests already wait for a forward, which is half of this node's "
                f"client threads; ask {call.target} directly or try again"
            )
            self._deliver(CallReturned(call.call_id, ForwardAnswer(RefusedAnswer(503, message))))
            return
        way.calls.append(self._caller.steps(way.exchange, call))
        if len(way.calls) == 1 and self._may_begin(way):
            self._go_on(way)

    def _way(self, link: str, lane: Lane) -> _Way | None:
        """Return the lane's connection; for a forward a free one, or None when as many are open as may be."""
        of_lane = [way for way in self._ways if way.lane is lane]
        if lane is Lane.FORWARD:
            free = [way for way in of_lane if not way.calls]
            if len(of_lane) - len(free) >= self._forwards_max:
                return None
            of_lane = free
        way = next((way for way in of_lane if way.link == link), None)
        if way is None:  # who is dialled elsewhere from now on gets a connection of its own
            way = _Way(link, lane, PeerConnection(link, self._headers))
            self._ways.append(way)
        return way

    def _may_begin(self, way: _Way) -> bool:
        """Say whether a call can begin now. Where a name leads is found out elsewhere: that can take long."""
        if not way.exchange.needs_look_up():
            return True
        threading.Thread(target=self._look_up, args=(way,), name="look-up", daemon=True).start()
        return False

    def _look_up(self, way: _Way) -> None:
        way.exchange.look_up()
        self._to_do.put(partial(self._go_on, way))

    def _go_on(self, way: _Way) -> None:
        """Do what can be done of the open call, and of those behind it, without waiting."""
        while (outcome := next(way.calls[0])) is not None:
            self._busy.pop(way, None)
            way.calls.popleft()
            if not self._to_do.is_closed:
                self._deliver(outcome)
            if way.is_retired and not way.calls:
                way.exchange.close()
            if not (way.calls and self._may_begin(way)):
                return
        self._busy[way] = None

    def _retire(self, wanted: set[str]) -> None:
        for way in self._ways:
            way.is_retired = way.link not in wanted
            if way.is_retired and not way.calls:
                way.exchange.close()
        self._ways = [way for way in self._ways if not way.is_retired]

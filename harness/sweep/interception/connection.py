"""One redirected connection: splits the client's bytes into requests, records them, and applies faults.

A request ends where a send of the client ends together with a message of the protocol. That does not depend
on timing, so a test makes the same requests in every run. The bytes are carried by the relay of `link`.
"""

import socket
import zlib
from collections import deque
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass, field
from random import Random

from cutheal.execution.clock import monotonic_ns
from cutheal.harness.faults.sweep_faults import SweepFault
from cutheal.harness.link.proxy.commands import Message
from cutheal.harness.link.proxy.transcript import HEAD_BYTES
from cutheal.harness.machine.event_loop import CHUNK_BYTES, READ, EventLoop
from cutheal.harness.network.forwarding.closing import LingeringClose
from cutheal.harness.network.forwarding.pipe import End
from cutheal.harness.network.forwarding.preview import preview
from cutheal.harness.network.forwarding.relay import Relay, Side
from cutheal.harness.network.protocols.commands import OPAQUE_PROTOCOLS, CommandEffect, Reply, WireProtocol
from cutheal.harness.network.protocols.conversation import Conversation
from cutheal.harness.network.protocols.exchange import Exchange
from cutheal.harness.sweep.interception.error_responses import ERROR_RESPONSES, ErrorResponse
from cutheal.harness.sweep.interception.journal_reader import JournalReader
from cutheal.harness.sweep.interception.records import ConnectChooser, ConnectionRecord, FaultChooser, Request
from cutheal.harness.sweep.interception.redirector import Redirection
from cutheal.harness.sweep.interception.reply_fault import ReplyFault, reply_s_max
from cutheal.harness.sweep.interception.senders import AnnouncedSends, Send

HELD_BYTES_MAX = 32 * 1024 * 1024
STALLED_REQUEST_S = 1.0
"""While a fault is armed, a request is held until it is complete, unless it grows too large or stalls."""

_UNUSED_RANDOM = Random(0)


@dataclass(kw_only=True)
class ProxyState:
    """What all connections share."""

    loop: EventLoop
    journal: JournalReader
    keeps_previews: bool
    late_reply_s: float
    on_closed: Callable[[ProxiedConnection], None]
    chooser: FaultChooser | None = None
    connect_chooser: ConnectChooser | None = None
    requests: list[Request] = field(default_factory=list)
    lingering: set[LingeringClose] = field(default_factory=set)


@dataclass(slots=True)
class _Pending:
    """A request whose reply has not been seen yet. `held` is None once its bytes flow freely."""

    request: Request
    exchange: Exchange
    held: list[bytes] | None


class ProxiedConnection:
    """A client's connection to the proxy, together with the proxy's connection to the server."""

    def __init__(self, state: ProxyState, number: int, redirection: Redirection) -> None:
        self._state = state
        self.redirection = redirection
        self.record = ConnectionRecord(number, str(redirection.destination), redirection.pid, monotonic_ns())
        self.sends = AnnouncedSends(redirection.pid)
        self._conversation = Conversation()
        self._incoming: _Pending | None = None
        """The request that the client is still sending."""
        self._unanswered: deque[_Pending] = deque()
        self._reply_fault: ReplyFault | None = None
        self._follows_handshake = False
        self._was_closed_idle = False
        self._is_open = True
        client, server = redirection.client, redirection.server
        self._relay = Relay(
            state.loop, client, server, _UNUSED_RANDOM, self._on_data, self._on_end, self._on_eof
        )
        self._relay.run()

    @property
    def is_usable(self) -> bool:
        """Whether neither the proxy nor a peer has closed the connection."""
        has_ended = self._relay.client.pipe.has_ended or self._relay.server.pipe.has_ended
        return (
            self._is_open and not self._was_closed_idle and (self._reply_fault is not None or not has_ended)
        )

    @property
    def is_inside_request(self) -> bool:
        """Whether the client's next bytes continue a request."""
        return self._incoming is not None

    def drain(self) -> None:
        """Process everything that has already arrived."""
        if self._was_closed_idle:
            self._read_after_close()
            return
        with suppress(OSError):
            self._relay.drain()

    def close_like_idle_server(self) -> None:
        """Send both peers a FIN. If the client sends another request, it is recorded and reset."""
        if self._was_closed_idle:
            return
        self._was_closed_idle = True
        self._cancel_reply_fault()
        self._relay.stop()
        LingeringClose(self._state.loop, self._relay.server.socket, self._state.lingering)
        client = self._relay.client.socket
        with suppress(OSError):
            client.shutdown(socket.SHUT_WR)
        self._state.loop.watch(client, READ, lambda _events: self._read_after_close())

    def reset_client(self) -> None:
        """Reset the client. The server gets a FIN, so that it can finish a request that it has received."""
        if not self._is_open:
            return
        self._detach()
        self._relay.reset(self._relay.client)
        if not self._was_closed_idle:
            LingeringClose(self._state.loop, self._relay.server.socket, self._state.lingering)

    def _read_after_close(self) -> None:
        try:
            data = self._relay.client.socket.recv(CHUNK_BYTES)
        except BlockingIOError:
            return
        except OSError:
            data = b""
        if data:
            self._on_request_bytes(data)
        else:
            self._on_eof(self._relay.client)
            self.reset_client()

    def _on_end(self, end: End) -> None:
        self._detach()
        for side in (self._relay.client, self._relay.server):
            if end is End.RESET:
                self._relay.reset(side)
            else:
                side.socket.close()

    def _detach(self) -> None:
        self._is_open = False
        self._cancel_reply_fault()
        if not self._was_closed_idle:
            self._relay.stop()
        self._state.on_closed(self)

    def _on_data(self, sender: Side, data: memoryview) -> bool:
        if sender is self._relay.client:
            self._on_request_bytes(bytes(data))
        else:
            self._on_reply_bytes(bytes(data))
        self._update_record()
        return True

    def _on_eof(self, side: Side) -> None:
        if side is self._relay.server:
            self._conversation.parser.end_replies()
            self._collect_replies()
            return
        if self._incoming is not None:
            self._end_request(self._incoming)
        if self._reply_fault is not None and not self._reply_fault.loses_reply:
            self._reply_fault.note_close()
            self.reset_client()

    def _update_record(self) -> None:
        parser, record = self._conversation.parser, self.record
        if parser.protocol is not WireProtocol.UNKNOWN:
            record.protocol = self.redirection.server_record.protocol = parser.protocol
            record.first_protocol = record.first_protocol or parser.protocol
        record.is_idle = not (self._incoming or self._unanswered or self._reply_fault or parser.is_subscribed)
        record.is_in_transaction = parser.is_in_transaction

    # ---- requests ----

    def _on_request_bytes(self, data: bytes) -> None:
        incoming = self._incoming
        may_be_held = self._holds_new_requests() or (incoming is not None and incoming.held is not None)
        if not may_be_held:
            # The server can work on the request while it is parsed here.
            self._relay.forward(self._relay.client, data)
        self._state.journal.read()
        while data and self._is_open:
            send, size_bytes, is_send_over = self.sends.take(len(data))
            piece, data = data[:size_bytes], data[size_bytes:]
            while piece and self._is_open:
                piece = self._on_piece(piece, send, is_send_over=is_send_over, is_forwarded=not may_be_held)

    def _holds_new_requests(self) -> bool:
        return self._state.chooser is not None or self._reply_fault is not None or self._was_closed_idle

    def _on_piece(self, piece: bytes, send: Send | None, *, is_send_over: bool, is_forwarded: bool) -> bytes:
        """Process bytes of a single send, and return those that belong to the next request."""
        pending = self._incoming or self._begin_request(piece, send)
        parser_before = self._conversation.parser
        rest = self._conversation.feed_request(piece, pending.exchange)
        parser = self._conversation.parser
        if not pending.request.size_bytes:
            is_known = parser_before.protocol is not WireProtocol.UNKNOWN
            pending.request.protocol = parser_before.protocol if is_known else parser.protocol
        if rest:
            piece = piece[: -len(rest)]
        pending.request.size_bytes += len(piece)
        if pending.held is not None:
            pending.held.append(piece)
        elif not is_forwarded and pending.request.is_delivered:
            self._relay.forward(self._relay.client, piece)
        if rest or (is_send_over and parser.is_request_complete):
            self._end_request(pending)
        elif parser.may_await_server or pending.request.size_bytes > HELD_BYTES_MAX:
            self._describe_and_release(pending)
        return rest

    def _begin_request(self, head: bytes, send: Send | None) -> _Pending:
        state = self._state
        request = Request(self.record, monotonic_ns(), state.journal.scope, ())
        if send is not None:
            request.stack, request.call_ids = send.stack, send.call_ids
            if send.scope is not None:
                # A send of unknown size may also cover later requests, which get the scope of their time.
                request.scope, send.scope = send.scope, None
        if state.keeps_previews:
            message = Message(request.time_ns, self.record.id, True, head[:HEAD_BYTES], len(head))
            request.preview = preview(message)
        state.requests.append(request)
        pending = self._incoming = _Pending(request, Exchange(), [] if self._holds_new_requests() else None)
        self._release_if_stalled(pending, None)
        return pending

    def _release_if_stalled(self, pending: _Pending, earlier_size_bytes: int | None) -> None:
        if pending.held is None or not self._is_open:
            return
        size_bytes = pending.request.size_bytes
        if size_bytes == earlier_size_bytes:
            self._describe_and_release(pending)
            self._resume()
        else:
            self._call_after(STALLED_REQUEST_S, lambda: self._release_if_stalled(pending, size_bytes))

    def _end_request(self, pending: _Pending) -> None:
        self._incoming = None
        self._describe_and_release(pending)
        if pending.exchange.expects_reply and pending.request.is_delivered:
            self._unanswered.append(pending)
        self._follows_handshake = pending.request.effect is CommandEffect.HANDSHAKE
        if pending.exchange.reply.status and not pending.exchange.owed_replies:
            # An HTTP server has responded before the end of the request, so no reply is left to fault.
            if self._is_faulted(pending):
                self._cancel_reply_fault()
                pending.request.fault = None
            self._collect_replies()

    def _describe_and_release(self, pending: _Pending) -> None:
        request, exchange = pending.request, pending.exchange
        request.label, request.effect, request.digest = exchange.label, exchange.effect, exchange.digest
        request.commands, request.expects_reply = tuple(exchange.commands), exchange.expects_reply
        for command in exchange.commands:
            if command.effect is CommandEffect.HANDSHAKE:
                self.record.handshake[command.verb] = command.arguments
        if exchange.commands and request.protocol is WireProtocol.HTTP2:
            self._find_rpc_caller(request)
        if not exchange.commands:
            request.label, request.effect = "bytes", CommandEffect.UNKNOWN
        if pending.held is None:
            return
        held, pending.held = pending.held, None
        try:
            self._decide(pending)
        finally:  # A chooser that raises must not leave the client waiting.
            for piece in held if request.is_delivered else ():
                self._relay.forward(self._relay.client, piece)

    def _find_rpc_caller(self, request: Request) -> None:
        method = (request.commands[0].target or "").encode()
        if call := self._state.journal.rpcs.get(zlib.crc32(method)):
            request.stack, request.call_ids = call.stack, call.call_ids

    # ---- faults ----

    def _decide(self, pending: _Pending) -> None:
        request = pending.request
        if self._was_closed_idle:
            request.is_delivered, request.found_connection_closed = False, True
            self.reset_client()
        elif self._reply_fault is not None:
            self._reply_fault.note_next_request(request)
        elif self._state.chooser is not None:
            self._update_record()
            fault = self._state.chooser(request)
            if fault is SweepFault.LOSE_REQUEST:
                request.fault, request.is_delivered = fault, False
                self.reset_client()
            elif fault is not None and fault in ERROR_RESPONSES:
                request.fault, request.is_delivered = fault, False
                self._respond(request, ERROR_RESPONSES[fault])
            elif fault is not None and request.expects_reply:
                request.fault = fault
                self._reply_fault = self._reply_fault_for(request)

    def _respond(self, request: Request, response: ErrorResponse) -> None:
        request.reply = Reply(is_error=True, status=response.status)
        with suppress(OSError):
            self._relay.client.socket.send(response.encode())
        self._detach()
        for side in (self._relay.client, self._relay.server):
            LingeringClose(self._state.loop, side.socket, self._state.lingering)

    def _reply_fault_for(self, request: Request) -> ReplyFault:
        if request.fault is SweepFault.LATE_REPLY:
            delay_s, on_due = self._state.late_reply_s, self._release_reply
        else:
            delay_s = reply_s_max(request.protocol, follows_handshake=self._follows_handshake)
            on_due = self.reset_client
        return ReplyFault(request, self._state.loop, self._relay, delay_s, on_due)

    def _release_reply(self) -> None:
        self._cancel_reply_fault()
        self._update_record()
        self._call_after(0, self._resume)

    def _cancel_reply_fault(self) -> None:
        if self._reply_fault is not None:
            self._reply_fault.cancel()
            self._reply_fault = None

    def _is_faulted(self, pending: _Pending | None) -> bool:
        fault = self._reply_fault
        return fault is not None and pending is not None and pending.request is fault.request

    def _call_after(self, delay_s: float, callback: Callable[[], None]) -> None:
        self._state.loop.call_at(self._state.loop.now() + delay_s, callback)

    def _resume(self) -> None:
        if self._is_open and not self._was_closed_idle:
            self._relay.run()

    # ---- replies ----

    def _on_reply_bytes(self, data: bytes) -> None:
        parser = self._conversation.parser
        # An interim response, such as "100 Continue", must arrive, or the request would never be executed.
        is_interim = self._is_faulted(self._incoming) and self._can_see_end_of_reply()
        if self._reply_fault is not None and not is_interim:
            self._reply_fault.start()
        self._relay.forward(self._relay.server, data)
        self._conversation.feed_reply(data)
        if self._incoming is not None and not self._can_see_end_of_reply():
            self._end_request(self._incoming)
        self._collect_replies()
        if parser is not self._conversation.parser:
            self._unanswered.clear()  # The new parser cannot tell when they are answered.

    def _can_see_end_of_reply(self) -> bool:
        return self._conversation.parser.protocol not in OPAQUE_PROTOCOLS

    def _collect_replies(self) -> None:
        unanswered = self._unanswered
        while unanswered and not unanswered[0].exchange.owed_replies:
            pending = unanswered.popleft()
            pending.request.reply = pending.exchange.reply
            is_lost = self._is_faulted(pending) and pending.request.fault is SweepFault.LOSE_REPLY
            if is_lost and self._can_see_end_of_reply():
                self.reset_client()

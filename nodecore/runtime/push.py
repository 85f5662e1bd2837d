"""The node's UDP socket: sends pushes and takes acknowledgements, from one thread that nobody waits for.

Socket and thread come with the first push: a node without subscribers has neither. Invariant: a push is
handed over without waiting, also under the core's lock, and no datagram, whatever is in it, ends the thread.
"""

import selectors
import socket
from collections.abc import Callable

from cutheal.nodecore.core.model.events import Push, PushAcked
from cutheal.nodecore.errors import Malformed
from cutheal.nodecore.runtime import inbox, logs
from cutheal.nodecore.runtime.wire.client import decode_ack, encode_push, packet_bytes_max

ACK_BYTES_MAX = 4096
"""An acknowledgement has some 60 bytes."""


class PushSocket(inbox.Worker[Push]):
    """Sends from this interface what it is given, at `close` too; its thread delivers acknowledgements."""

    def __init__(self, host: str, log: logs.LogWriter, deliver: Callable[[PushAcked], None]) -> None:
        super().__init__("push", self._run)
        self._host = host
        self._log = log
        self._deliver = deliver

    def _run(self) -> None:
        family = socket.AF_INET6 if ":" in self._host else socket.AF_INET
        with socket.socket(family, socket.SOCK_DGRAM) as udp, selectors.DefaultSelector() as selector:
            udp.bind((self._host, 0))
            udp.setblocking(False)
            selector.register(udp, selectors.EVENT_READ)
            selector.register(self, selectors.EVENT_READ)
            while not self.is_closed:
                if any(key.fileobj is udp for key, _ in selector.select()):
                    self._receive(udp)
                self._send(udp)
            self._send(udp)

    def _send(self, udp: socket.socket) -> None:
        """What cannot be sent is logged: the client polls, and is sent it again like what it did not get."""
        for push in self.take():
            packet, limit = encode_push(push), packet_bytes_max(push.subscriber.agent)
            if len(packet) > limit:
                self._tell(push, f"{len(packet)} bytes, and this client reads {limit}")
                continue
            try:
                udp.sendto(packet, (push.subscriber.ip, push.subscriber.port))
            except OSError as error:
                self._tell(push, str(error))

    def _receive(self, udp: socket.socket) -> None:
        try:
            datagram, source = udp.recvfrom(ACK_BYTES_MAX)
        except OSError as error:
            self._log.write("warning", "push_receive_failed", error=error)
            return
        try:
            ack = decode_ack(datagram, source[1])
        except Malformed as error:
            self._log.write("debug", "not_an_ack", source=f"{source[0]}:{source[1]}", error=error)
            return
        self._deliver(ack)

    def _tell(self, push: Push, why: str) -> None:
        to = f"{push.subscriber.ip}:{push.subscriber.port}"
        self._log.write("warning", "push_not_sent", to=to, service=push.listed.service, why=why)

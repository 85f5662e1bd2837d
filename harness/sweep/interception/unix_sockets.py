"""Unix sockets that pass file descriptors through the proxy, along with the bytes that carry them."""

import os
import socket
from array import array
from collections import deque
from typing import TYPE_CHECKING, NamedTuple

if TYPE_CHECKING:
    from _typeshed import ReadableBuffer, WriteableBuffer

_DESCRIPTORS_MAX = 253
"""SCM_MAX_FD, the most that one message can carry."""


class _Attachment(NamedTuple):
    """The descriptors of one message, and the position of its bytes in the stream."""

    offset_bytes: int
    descriptors: array[int]


class DescriptorPassingSocket(socket.socket):
    """One end of a proxied Unix connection. The other end sends the descriptors that this one receives."""

    def __init__(
        self, sock: socket.socket, incoming: deque[_Attachment], outgoing: deque[_Attachment]
    ) -> None:
        super().__init__(fileno=sock.detach())
        self._incoming = incoming
        self._outgoing = outgoing
        self._received_bytes = self._sent_bytes = 0

    def recv_into(self, buffer: WriteableBuffer, nbytes: int = 0, flags: int = 0) -> int:
        """Receive bytes, and keep the descriptors that come with them."""
        space = socket.CMSG_SPACE(_DESCRIPTORS_MAX * array("i").itemsize)
        target = memoryview(buffer)[: nbytes or None]
        size_bytes, messages, _, _ = self.recvmsg_into([target], space, flags | socket.MSG_CMSG_CLOEXEC)  # type: ignore[attr-defined, unused-ignore]
        for _, kind, content in messages:
            if kind == socket.SCM_RIGHTS:
                self._incoming.append(_Attachment(self._received_bytes, array("i", content)))
        self._received_bytes += size_bytes
        return size_bytes

    def send(self, data: ReadableBuffer, flags: int = 0) -> int:
        """Send bytes, with their descriptors if they came with any. The relay never merges two reads."""
        if self._outgoing and self._outgoing[0].offset_bytes <= self._sent_bytes:
            rights = (socket.SOL_SOCKET, socket.SCM_RIGHTS, self._outgoing[0].descriptors)
            sent_bytes = self.sendmsg([data], [rights], flags)
            self._close_oldest_attachment()
        else:
            sent_bytes = super().send(data, flags)
        self._sent_bytes += sent_bytes
        return sent_bytes

    def close(self) -> None:
        """Close the socket and the descriptors that it has not sent."""
        while self._outgoing:
            self._close_oldest_attachment()
        super().close()

    def _close_oldest_attachment(self) -> None:
        for descriptor in self._outgoing.popleft().descriptors:
            os.close(descriptor)


def passing_descriptors(client: socket.socket, server: socket.socket) -> tuple[socket.socket, socket.socket]:
    """Take over both ends of a proxied Unix connection."""
    upstream: deque[_Attachment] = deque()
    downstream: deque[_Attachment] = deque()
    return (
        DescriptorPassingSocket(client, upstream, downstream),
        DescriptorPassingSocket(server, downstream, upstream),
    )

"""Unix sockets that pass file descriptors through the proxy, along with the bytes that carry them."""

import os
import socket
from array import array
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from _typeshed import ReadableBuffer, WriteableBuffer

_DESCRIPTORS_MAX = 253
"""SCM_MAX_FD, the most that one message can carry."""


class DescriptorPassingSocket(socket.socket):
    """One end of a proxied Unix connection. Descriptors that it receives go out with its peer's next send."""

    def __init__(self, sock: socket.socket, incoming: list[int], outgoing: list[int]) -> None:
        super().__init__(fileno=sock.detach())
        self._incoming = incoming
        self._outgoing = outgoing

    def recv_into(self, buffer: "WriteableBuffer", nbytes: int = 0, flags: int = 0) -> int:  # noqa: ARG002
        """Receive bytes, and keep the descriptors that come with them."""
        space = socket.CMSG_SPACE(_DESCRIPTORS_MAX * array("i").itemsize)
        size_bytes, messages, _, _ = self.recvmsg_into([buffer], space, flags | socket.MSG_CMSG_CLOEXEC)
        for _, kind, content in messages:
            if kind == socket.SCM_RIGHTS:
                self._incoming += array("i", content)
        return size_bytes

    def send(self, data: "ReadableBuffer", flags: int = 0) -> int:
        """Send bytes, with the descriptors that the other end has received."""
        if not self._outgoing:
            return super().send(data, flags)
        rights = (socket.SOL_SOCKET, socket.SCM_RIGHTS, array("i", self._outgoing))
        sent_bytes = self.sendmsg([data], [rights], flags)
        self._close_outgoing()
        return sent_bytes

    def close(self) -> None:
        """Close the socket and the descriptors that it has not sent."""
        self._close_outgoing()
        super().close()

    def _close_outgoing(self) -> None:
        while self._outgoing:
            os.close(self._outgoing.pop())


def passing_descriptors(client: socket.socket, server: socket.socket) -> tuple[socket.socket, socket.socket]:
    """Take over both ends of a proxied Unix connection."""
    upstream: list[int] = []
    downstream: list[int] = []
    return (
        DescriptorPassingSocket(client, upstream, downstream),
        DescriptorPassingSocket(server, downstream, upstream),
    )

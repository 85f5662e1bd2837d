"""The options of a client's socket that decide whether it can wait forever."""

import socket
import struct
from dataclasses import dataclass

from cutheal.harness.machine.kernel.blocked_calls import read_memory
from cutheal.harness.machine.kernel.seccomp import Notification

_TIMEVAL = struct.Struct("qq")


@dataclass(slots=True)
class SocketOptions:
    """Read when the socket connects, and then updated from setsockopt().

    The proxy cannot keep a descriptor to read them later, because the client's close() would send no FIN.
    """

    receive_timeout_s: float | None

    @classmethod
    def of(cls, sock: socket.socket) -> SocketOptions:
        """Read the options of a socket."""
        timeout = sock.getsockopt(socket.SOL_SOCKET, socket.SO_RCVTIMEO, _TIMEVAL.size)
        return cls(_seconds(timeout))

    def update(self, call: Notification) -> None:
        """Apply a setsockopt() at the level SOL_SOCKET."""
        # The arguments are those of setsockopt(fd, level, option, value_address, value_bytes).
        option, value_address, value_bytes = call.int_argument(2), call.arguments[3], call.int_argument(4)
        if option == socket.SO_RCVTIMEO and value_bytes >= _TIMEVAL.size:
            self.receive_timeout_s = _seconds(read_memory(call.thread_id, value_address, _TIMEVAL.size))


def _seconds(timeval: bytes) -> float | None:
    seconds, microseconds = _TIMEVAL.unpack(timeval)
    return float(seconds + microseconds / 1e6) or None

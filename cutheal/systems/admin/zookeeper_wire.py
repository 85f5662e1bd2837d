"""A client for ZooKeeper, whose own tool takes seconds to start."""

import struct
from io import BufferedRWPair

from cutheal import NodePlan
from cutheal.systems.admin.errors import ServerError
from cutheal.systems.admin.transport import connection, receive, send

SESSION_TIMEOUT_MS = 40_000
SET_DATA, CLOSE_SESSION = 5, -11
ANY_VERSION = -1


class ZooKeeperWire:
    """The `node.api` of `ZooKeeper`.

    Example:
        assert "Mode: leader" in node.api.command("srvr")
    """

    def __init__(self, node: NodePlan) -> None:
        self._node = node

    def command(self, word: str) -> str:
        """Send a four-letter command, and return the response."""
        with connection(self._node.host, self._node.port) as stream:
            send(stream, word.encode())
            return stream.read().decode()

    def write(self) -> None:
        """Set the data of the root node to nothing, which a majority has to commit."""
        with connection(self._node.host, self._node.port) as stream:
            _exchange(stream, struct.pack(">iqiqi16s", 0, 0, SESSION_TIMEOUT_MS, 0, 16, b""))
            response = _exchange(stream, struct.pack(">iii1sii", 1, SET_DATA, 1, b"/", 0, ANY_VERSION))
            _exchange(stream, struct.pack(">ii", 2, CLOSE_SESSION))
        _request, _transaction, error = struct.unpack_from(">iqi", response)
        if error:
            raise ServerError(f"{self._node.address}: the write failed with the error {error}")


def _exchange(stream: BufferedRWPair, request: bytes) -> bytes:
    send(stream, struct.pack(">i", len(request)) + request)
    return receive(stream, int.from_bytes(receive(stream, 4)))

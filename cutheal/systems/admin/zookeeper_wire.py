"""A client for ZooKeeper, whose own tool takes seconds to start."""

from cutheal import NodePlan
from cutheal.systems.admin.errors import ServerError
from cutheal.systems.admin.fields import exchange, fields, int32, int64, sized
from cutheal.systems.admin.transport import connection, send

SESSION_TIMEOUT_MS = 40_000
SET_DATA, CLOSE_SESSION = 5, -11
ANY_VERSION = -1
PASSWORD_BYTES = 16
AUTHENTICATION_REQUIRED = -124

NEW_SESSION = fields(
    protocol_version=int32(0),
    last_zxid_seen=int64(0),
    timeout=int32(SESSION_TIMEOUT_MS),
    session_id=int64(0),
    password=sized(bytes(PASSWORD_BYTES)),
)
CLEAR_ROOT = fields(
    xid=int32(1), type=int32(SET_DATA), path=sized(b"/"), data=sized(b""), version=int32(ANY_VERSION)
)
END_SESSION = fields(xid=int32(2), type=int32(CLOSE_SESSION))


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
            exchange(stream, NEW_SESSION)
            response = exchange(stream, CLEAR_ROOT)
            _xid, _zxid, error = response.int32(), response.int64(), response.int32()
            if error == AUTHENTICATION_REQUIRED:
                raise ServerError(f"{self._node.address}: the server requires authentication")
            exchange(stream, END_SESSION)
        if error:
            raise ServerError(f"{self._node.address}: the write failed with the error {error}")

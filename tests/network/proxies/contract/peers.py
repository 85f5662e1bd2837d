"""The sockets at both ends of a proxied connection, with assertions about what they receive.

Every wait has a deadline. A failure is an AssertionError that shows what was received instead.
"""

import socket
from dataclasses import dataclass

from cutheal.harness.faults.node_links import socket_address

CHUNK_BYTES = 65536


@dataclass(frozen=True, slots=True, kw_only=True)
class Timeouts:
    """Wall-clock seconds to wait for expected data, for an expected close, and to confirm silence."""

    data_s: float = 20.0
    close_s: float = 20.0
    silence_s: float = 0.15


NO_OP_TIMEOUTS = Timeouts(close_s=0.5, silence_s=5.0)
"""The fake never blocks or closes anything. Its data may be late on a busy machine, but no close comes."""


EOF, RESET, SILENCE = "an EOF", "a reset", "nothing"
"""The results of a read that returned no data."""


class Peer:
    """One end of a connection."""

    def __init__(self, connection: socket.socket, timeouts: Timeouts) -> None:
        self._socket = connection
        self._timeouts = timeouts
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)

    def send(self, data: bytes) -> None:
        self._socket.settimeout(self._timeouts.data_s)
        try:
            self._socket.sendall(data)
        except OSError as error:
            raise AssertionError(f"{len(data)} bytes could not be sent: {error!r}") from error

    def expect(self, expected: bytes) -> None:
        received = self.read_exactly(len(expected))
        assert received == expected, f"expected {_excerpt(expected)}, got {_excerpt(received)}"

    def read_exactly(self, count: int) -> bytes:
        received = bytearray()
        while len(received) < count:
            received += self.read_some(min(count - len(received), CHUNK_BYTES))
        return bytes(received)

    def read_through(self, delimiter: bytes) -> bytes:
        """Read up to and including a delimiter, and leave later bytes unread."""
        received = b""
        while not received.endswith(delimiter):
            before, found, _ = (received + self.read_some(CHUNK_BYTES, socket.MSG_PEEK)).partition(delimiter)
            received += self.read_exactly(len(before + found) - len(received))
        return received

    def read_some(self, count: int = CHUNK_BYTES, flags: int = 0) -> bytes:
        piece = self._receive(self._timeouts.data_s, count, flags)
        assert isinstance(piece, bytes), f"expected data, got {piece}"
        return piece

    def expect_silence(self, silence_s: float = 0.0) -> None:
        self._expect_event(SILENCE, max(silence_s, self._timeouts.silence_s))

    def read_until_silent(self, silence_s: float) -> bytes:
        return self._read_until(SILENCE, silence_s)

    def read_until_eof(self) -> bytes:
        return self._read_until(EOF, self._timeouts.close_s)

    def expect_data_or_eof(self, expected: bytes) -> bool:
        """Expect these bytes or an EOF, and return whether the bytes arrived."""
        received = self._receive(self._timeouts.data_s, len(expected))
        assert received in (expected, EOF), (
            f"expected {_excerpt(expected)} or an EOF, got {_excerpt(received)}"
        )
        return received == expected

    def expect_eof(self) -> None:
        """Expect a FIN with no data before it."""
        self._expect_event(EOF, self._timeouts.close_s)

    def expect_reset(self) -> None:
        """Expect an RST with no data before it."""
        self._expect_event(RESET, self._timeouts.close_s)

    def expect_eof_or_reset(self) -> None:
        """Discard any data, and expect a FIN or an RST."""
        while isinstance(received := self._receive(self._timeouts.close_s), bytes):
            pass
        assert received in (EOF, RESET), f"expected an EOF or a reset, got {received}"

    def half_close(self) -> None:
        """Send a FIN, but keep reading."""
        self._socket.shutdown(socket.SHUT_WR)

    def close(self) -> None:
        self._socket.close()

    def close_with_reset(self) -> None:
        linger_on_for_0_s = (1).to_bytes(4, "little") + (0).to_bytes(4, "little")
        self._socket.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, linger_on_for_0_s)
        self._socket.close()

    def _expect_event(self, expected: str, timeout_s: float) -> None:
        received = self._receive(timeout_s)
        assert received == expected, f"expected {expected}, got {_excerpt(received)}"

    def _read_until(self, last: str, timeout_s: float) -> bytes:
        parts = []
        while isinstance(received := self._receive(timeout_s), bytes):
            parts.append(received)
        assert received == last, f"expected {last}, got {received}"
        return b"".join(parts)

    def _receive(self, timeout_s: float, count: int = CHUNK_BYTES, flags: int = 0) -> bytes | str:
        """Return the next bytes, or EOF, RESET or SILENCE."""
        self._socket.settimeout(timeout_s)
        try:
            return self._socket.recv(count, flags) or EOF
        except TimeoutError:
            return SILENCE
        except ConnectionResetError:
            return RESET


class Listener:
    """The upstream server of a proxy."""

    def __init__(self, timeouts: Timeouts, backlog: int = 128) -> None:
        self._timeouts = timeouts
        self._socket = socket.create_server(("127.0.0.1", 0), backlog=backlog)
        self.address = f"127.0.0.1:{self._socket.getsockname()[1]}"

    def accept(self) -> socket.socket:
        self._socket.settimeout(self._timeouts.data_s)
        try:
            return self._socket.accept()[0]
        except TimeoutError as error:
            raise AssertionError(f"no connection arrived at {self.address}") from error

    def close(self) -> None:
        self._socket.close()


def open_connection(address: str, timeouts: Timeouts) -> socket.socket:
    try:
        return socket.create_connection(socket_address(address), timeouts.data_s)
    except OSError as error:
        raise AssertionError(f"could not connect to {address}: {error!r}") from error


def assert_refused(address: str) -> None:
    try:
        socket.create_connection(socket_address(address), 5).close()
    except ConnectionRefusedError:
        return
    raise AssertionError(f"{address} accepted a connection instead of refusing it")


def _excerpt(data: bytes | str) -> str:
    return repr(data) if len(data) <= 40 else f"{data[:40]!r}... ({len(data)} bytes)"

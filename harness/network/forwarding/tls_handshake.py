"""Finds the end of a client's TLS handshake, so that handshake messages are not counted as requests.

Only the unencrypted record headers are read (RFC 8446, section 5.1).
"""

CHANGE_CIPHER_SPEC, HANDSHAKE, APPLICATION_DATA = 20, 22, 23
HEADER_BYTES = 5
TLS_MAJOR_VERSION = 3


def starts_tls(data: bytes | memoryview) -> bool:
    """Return whether the first bytes of a connection are a TLS ClientHello."""
    return data[:2] == bytes([HANDSHAKE, TLS_MAJOR_VERSION])


class TlsHandshake:
    """Follows the records that a client sends, up to and including its Finished message."""

    def __init__(self) -> None:
        self._header = b""
        self._body_bytes_left = 0
        self._previous_type: int | None = None
        self._is_in_finished = False
        self.is_done = False

    def consume(self, data: bytes | memoryview) -> int:
        """Return how many of these bytes belong to the handshake."""
        offset = 0
        while offset < len(data) and not self.is_done:
            if self._body_bytes_left:
                step = min(self._body_bytes_left, len(data) - offset)
                self._body_bytes_left -= step
                self.is_done = self._is_in_finished and not self._body_bytes_left
            else:
                step = min(HEADER_BYTES - len(self._header), len(data) - offset)
                self._header += bytes(data[offset : offset + step])
                if len(self._header) == HEADER_BYTES:
                    self._start_record()
            offset += step
        return offset

    def _start_record(self) -> None:
        record_type = self._header[0]
        self._body_bytes_left = int.from_bytes(self._header[3:])
        self._header = b""
        # TLS 1.2 sends Finished right after ChangeCipherSpec. TLS 1.3 disguises it as application data.
        is_finished_1_2 = record_type == HANDSHAKE and self._previous_type == CHANGE_CIPHER_SPEC
        self._is_in_finished = is_finished_1_2 or record_type == APPLICATION_DATA
        self._previous_type = record_type

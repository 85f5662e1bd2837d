"""The start of an HTTP request, kept from the server until it is known whether a rule selects the request.

A server runs its handler as soon as it has the headers, and many handlers never read the body.

The server therefore receives no part of a request that is lost, or that `respond()` handles. `matching=` may
match in the body, so the link responds to `Expect: 100-continue` itself. If nothing matches, it forwards the
request when that is complete or reaches 32 MiB, or when the fault ends.
"""

import re

from cutheal.harness.network.forwarding.pipe import DELAY_BUFFER_BYTES

CONTINUE = b"HTTP/1.1 100 Continue\r\n\r\n"

_EXPECTATION = re.compile(rb"\r\nexpect:[ \t]*100-continue[ \t]*(?=\r\n)", re.IGNORECASE)


class HeldRequest:
    """The bytes that the server has not received yet."""

    def __init__(self) -> None:
        self.data = bytearray()
        self._has_whole_head = False

    @property
    def is_full(self) -> bool:
        """Whether the request is too large to be held any longer."""
        return len(self.data) >= DELAY_BUFFER_BYTES

    def add(self, data: memoryview) -> bool:
        """Hold more bytes, and return whether the client must now be sent `CONTINUE`.

        The header that asks for it is then removed, so that the server does not send a second one.
        """
        self.data += data
        if self._has_whole_head or (end := self.data.find(b"\r\n\r\n")) < 0:
            return False
        self._has_whole_head = True
        expectation = _EXPECTATION.search(self.data, 0, end + 2)
        if expectation is not None:
            del self.data[expectation.start() : expectation.end()]
        return expectation is not None

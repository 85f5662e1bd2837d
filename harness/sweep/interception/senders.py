"""Attributes the bytes of a connection to the sends that its client has announced."""

from collections import deque
from dataclasses import dataclass

from cutheal.harness.sweep.interception.journal_format import UNKNOWN_SIZE
from cutheal.harness.sweep.interception.records import Stack


@dataclass(slots=True)
class Send:
    """One announced send. `unread_bytes` have yet to reach the proxy, or their number is `UNKNOWN_SIZE`."""

    unread_bytes: int
    scope: str | None
    stack: Stack
    call_ids: tuple[int, ...] = ()


class AnnouncedSends:
    """The sends of one connection whose bytes the proxy has not read yet, oldest first.

    Attributes:
        is_in_driver_call: A hook has announced everything that a C library sends at the moment.
        pid: The process that sent last, which after a fork is not the one that connected.
    """

    def __init__(self, pid: int) -> None:
        self._sends: deque[Send] = deque()
        self.is_in_driver_call = False
        self.pid = pid

    def add(self, send: Send) -> None:
        """Add a send. One of unknown size lasts until the next one."""
        if self._sends and self._sends[-1].unread_bytes == UNKNOWN_SIZE:
            self._sends.pop()
        if send.unread_bytes:
            self._sends.append(send)

    def subtract_unsent(self, size_bytes: int) -> None:
        """Correct the last send, which has failed or was partial."""
        if not self._sends:
            return
        last = self._sends[-1]
        if size_bytes == UNKNOWN_SIZE:
            last.unread_bytes = UNKNOWN_SIZE
        elif last.unread_bytes > size_bytes:
            last.unread_bytes -= size_bytes
        else:
            self._sends.pop()

    def take(self, size_bytes: int) -> tuple[Send | None, int, bool]:
        """Account for bytes that have arrived.

        Returns:
            The send that the first of them belongs to, how many belong to it, and whether it ends with them.
        """
        if not self._sends:
            return None, size_bytes, True
        send = self._sends[0]
        if send.unread_bytes == UNKNOWN_SIZE:
            return send, size_bytes, True
        size_bytes = min(size_bytes, send.unread_bytes)
        send.unread_bytes -= size_bytes
        if not send.unread_bytes:
            self._sends.popleft()
        return send, size_bytes, not send.unread_bytes

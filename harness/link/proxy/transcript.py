"""A bounded record of a link's requests and replies, for the report of a failed test.

The report shows the `CONTEXT_MESSAGES` before and after each fault. It shows the start of a text message, up
to any keyword that precedes a credential, and only the size of other messages.
"""

from collections import deque

from cutheal.harness.link.proxy.commands import Message

HEAD_BYTES = 200
"""How much of each message is recorded."""

CONTEXT_MESSAGES = 40
"""How many messages are kept before and after each fault, and before the end of the test."""

KEPT_MESSAGES_MAX = 2000


class Transcript:
    """Keeps the latest messages and those around each fault, however many pass in between."""

    def __init__(self) -> None:
        self._kept: deque[Message] = deque(maxlen=KEPT_MESSAGES_MAX)
        self._latest: deque[Message] = deque(maxlen=CONTEXT_MESSAGES)
        self._more_to_keep = 0

    def add(self, message: Message) -> None:
        """Record a message."""
        if self._more_to_keep:
            self._more_to_keep -= 1
            self._kept.append(message)
        else:
            self._latest.append(message)

    def keep_surrounding_messages(self) -> None:
        """Keep the messages just before and just after this moment."""
        self._kept += self._latest
        self._latest.clear()
        self._more_to_keep = CONTEXT_MESSAGES

    def since(self, time_ns: int) -> list[Message]:
        """Return the messages that began after a CLOCK_MONOTONIC time."""
        return [message for message in (*self._kept, *self._latest) if message.time_ns >= time_ns]

"""Watches the logs of some nodes for a line that triggers a fault."""

import os
import re
from collections import deque
from collections.abc import Mapping
from contextlib import suppress

from cutheal.harness.faults.events import Event
from cutheal.harness.machine.kernel.linux import writes_in
from cutheal.harness.machine.logs.logs import LogFile, LogFollower
from cutheal.output.excerpt import excerpt, pluralize

_INOTIFY_BYTES = 64 * 1024
_QUOTED_CHARS = 80


class LogWatch:
    """An `EventWatch` for new log lines that match a regular expression.

    Args:
        logs: The log of each node, by the node's name.
        pattern: What a line must contain.
        after: How many matching lines are ignored first.
    """

    def __init__(self, logs: Mapping[str, LogFile], pattern: re.Pattern[str], after: int) -> None:
        self.wake_fd = writes_in({log.path.parent for log in logs.values()})
        self._followers = {name: LogFollower(log.path, log.mark()) for name, log in logs.items()}
        self._pattern = pattern
        self._after = after
        self._match_count = 0
        self._events: deque[Event] = deque()

    def poll(self) -> Event | None:
        """Return the event of the next matching line, or None if there is none yet."""
        if self.wake_fd is not None:
            with suppress(BlockingIOError):
                os.read(self.wake_fd, _INOTIFY_BYTES)
        for name, follower in self._followers.items():
            for match in filter(None, map(self._pattern.search, follower.read())):
                self._match_count += 1
                if self._match_count > self._after:
                    text = excerpt(match[0], _QUOTED_CHARS)
                    self._events.append(Event(name, f"when {name} logged {text!r}"))
        return self._events.popleft() if self._events else None

    def seen(self) -> str:
        """Say how many lines were written and how many of them matched, and quote each node's last line."""
        line_count = sum(follower.count for follower in self._followers.values())
        lines = [f"{self._match_count:,} of {pluralize(line_count, 'new line')} matched"]
        for name, follower in self._followers.items():
            if follower.count:
                lines.append(f"  the last line of {name}: {excerpt(follower.last)}")
        return "\n".join(lines)

    def close(self) -> None:
        """Stop watching."""
        if self.wake_fd is not None:
            os.close(self.wake_fd)
            self.wake_fd = None

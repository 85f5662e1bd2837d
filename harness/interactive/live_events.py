"""A bounded, thread-safe log of a cluster's events, which any number of readers can follow.

Events are numbered consecutively from 1. Only the most recent ones are kept, so a reader that falls far
behind sees a gap. Log lines and messages between nodes have their own buffers, because they are so
frequent that they would otherwise push out the faults and the state changes.
"""

import threading
from collections import deque
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from itertools import takewhile
from typing import Any, NamedTuple

BUFFERED_EVENTS_MAX = 20_000

JsonObject = dict[str, Any]


class LiveEvent(NamedTuple):
    """One server-sent event: its ID, its type and its payload."""

    number: int
    kind: str
    data: JsonObject


class LiveEventLog:
    """The events of one cluster.

    Example:
        events.add("node", node="s1", condition="killed")
        (event,) = events.after(0)
    """

    def __init__(self) -> None:
        self._frequent_events: dict[str, deque[LiveEvent]] = {
            kind: deque(maxlen=BUFFERED_EVENTS_MAX) for kind in ("log", "message")
        }
        self._other_events: deque[LiveEvent] = deque(maxlen=BUFFERED_EVENTS_MAX)
        self._changed = threading.Condition()
        self.last_number = 0
        self.listeners = 0
        """The number of open event streams. While it is 0, the watcher skips its more expensive work."""

    def add(self, kind: str, **data: object) -> None:
        """Append an event and wake up the readers."""
        self.add_all([(kind, data)])

    def add_all(self, events: Iterable[tuple[str, JsonObject]]) -> None:
        """Append several events, each given as its kind and its data, and wake up the readers once."""
        with self._changed:
            previous_number = self.last_number
            for kind, data in events:
                self.last_number += 1
                buffer = self._frequent_events.get(kind, self._other_events)
                buffer.append(LiveEvent(self.last_number, kind, data))
            if self.last_number > previous_number:
                self._changed.notify_all()

    def after(self, number: int, within_real_s: float = 0.0) -> list[LiveEvent]:
        """Return the events after the one with this number, waiting up to the timeout if there are none."""
        newer: list[LiveEvent] = []
        with self._changed:
            self._changed.wait_for(lambda: self.last_number > number, within_real_s)
            for buffer in (*self._frequent_events.values(), self._other_events):
                newer += takewhile(lambda event: event.number > number, reversed(buffer))
        return sorted(newer, key=lambda event: event.number)

    @contextmanager
    def listening(self) -> Iterator[None]:
        """Count the caller in `listeners` for the duration of the block."""
        with self._changed:
            self.listeners += 1
        try:
            yield
        finally:
            with self._changed:
                self.listeners -= 1

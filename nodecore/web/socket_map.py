"""An incremental replacement for the poll loop of waitress.

On every iteration, waitress calls `readable()` and `writable()` on every socket, so each request gets slower
as the cluster grows. This version keeps its registrations, and refreshes only those that may have changed.
"""

import select
import time
from contextlib import suppress
from typing import Any

from waitress import wasyncore
from waitress.trigger import trigger

_FULL_REFRESH_INTERVAL_S = 1.0


class SocketMap(dict[int, Any]):
    """The `map` of waitress, from file descriptors to `wasyncore` dispatchers, with a persistent poll set.

    Before each poll, a socket's interest is refreshed if the socket is new, had an event, or is a listener.
    All sockets are refreshed after another thread wakes the loop. They are also refreshed once per second,
    in case waitress has changed the state of a connection without an event.
    """

    def __init__(self) -> None:
        super().__init__()
        self._poller = select.poll()
        self._dirty: dict[int, None] = {}
        """The ordered set of file descriptors to refresh before the next poll."""
        self._next_full_refresh_s = 0.0

    def __setitem__(self, descriptor: int, dispatcher: Any) -> None:
        super().__setitem__(descriptor, dispatcher)
        self._dirty[descriptor] = None

    def __delitem__(self, descriptor: int) -> None:
        super().__delitem__(descriptor)
        self._dirty.pop(descriptor, None)
        with suppress(KeyError):  # It was not registered for any event.
            self._poller.unregister(descriptor)

    def mark_all_dirty(self) -> None:
        """Refresh every socket before the next poll."""
        self._next_full_refresh_s = 0.0

    def poll(self, timeout_s: float) -> None:
        """Run one iteration of the loop: wait for events and handle them."""
        now_s = time.monotonic()
        if now_s >= self._next_full_refresh_s:
            self._next_full_refresh_s = now_s + _FULL_REFRESH_INTERVAL_S
            self._dirty = dict.fromkeys(self)
        dirty, self._dirty = self._dirty, {}
        for descriptor in dirty:
            self._refresh(descriptor)
        for descriptor, events in self._poller.poll(timeout_s * 1000):
            self._handle(descriptor, events)

    def _refresh(self, descriptor: int) -> None:
        dispatcher = self.get(descriptor)
        if dispatcher is None:
            return
        interest = select.POLLIN if dispatcher.readable() else 0
        if dispatcher.accepting:
            self._dirty[descriptor] = None  # A listener's interest depends on the number of connections.
        elif dispatcher.writable():
            interest |= select.POLLOUT
        if interest:
            self._poller.register(descriptor, interest)
        else:
            with suppress(KeyError):
                self._poller.unregister(descriptor)

    def _handle(self, descriptor: int, events: int) -> None:
        dispatcher = self.get(descriptor)
        if dispatcher is None:
            return  # An earlier event of this iteration closed it.
        self._dirty[descriptor] = None
        if isinstance(dispatcher, trigger):
            self.mark_all_dirty()
        if events & ~select.POLLOUT:  # Errors and hang-ups surface through a read.
            wasyncore.read(dispatcher)
        if events & select.POLLOUT and descriptor in self:
            wasyncore.write(dispatcher)

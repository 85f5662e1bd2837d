"""Watches the switch for a message that triggers a fault."""

import socket
from collections.abc import Sequence
from contextlib import suppress

from msgspec.structs import replace

from cutheal.harness.faults.events import Event
from cutheal.harness.faults.selector import Selector
from cutheal.harness.netns.selective_cuts import describe_traffic, make_watch
from cutheal.harness.netns.switch_control import SwitchControl
from cutheal.harness.netns.switch_faults import switch_must_respond
from cutheal.harness.netns.watches import WatchCounts
from cutheal.harness.processes.ports import HOST
from cutheal.harness.topology import Edge


class MessageWatch:
    """An `EventWatch` for one message. The switch holds that message back until `close` is called.

    Args:
        switch: The cluster's switch.
        edges: The (source, target) pairs on which the message may travel.
        selector: What it contains, and how many such messages pass first.
        port: The only server port to watch, or None for all.
        message: What descriptions call it, such as "a message matching 'Vote'".
    """

    def __init__(
        self, switch: SwitchControl, edges: Sequence[Edge], selector: Selector, port: int | None, message: str
    ) -> None:
        self._switch = switch
        self._message = message
        self._counts = WatchCounts()
        self._notifications = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
        try:
            self._notifications.bind((HOST, 0))
            self._notifications.setblocking(False)
            _, notify_port = self._notifications.getsockname()
            self._watch = replace(make_watch(edges, selector, port), notify_port=notify_port)
            with switch_must_respond():
                switch.add_watch(self._watch)
        except BaseException:
            self._notifications.close()
            raise
        self.wake_fd = self._notifications.fileno()

    def poll(self) -> Event | None:
        """Return the event when the switch has begun to hold the message back, but only once."""
        with suppress(BlockingIOError):
            self._notifications.recv(1)
        if self._counts.last_hit is not None:
            return None
        with switch_must_respond():
            self._counts = self._switch.watch_counts(self._watch.id)
        if self._counts.last_hit is None:
            return None
        source, target = self._counts.last_hit
        return Event(target, f"before {target} received {self._message} from {source}")

    def seen(self) -> str:
        """List the first messages that have passed."""
        return describe_traffic(self._counts, "message")

    def close(self) -> None:
        """Remove the watch, which lets the message continue under the faults that are active now."""
        self._notifications.close()
        with switch_must_respond():
            self._switch.remove_watch(self._watch.id)

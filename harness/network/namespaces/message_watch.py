"""Watches the switch for a message that triggers a fault."""

import socket
from collections.abc import Callable
from contextlib import suppress

from msgspec.structs import replace

from cutheal.harness.faults.events import Event
from cutheal.harness.machine.sockets.ports import HOST
from cutheal.harness.network.namespaces.selective_cuts import describe_traffic, new_watch_id
from cutheal.harness.network.namespaces.switch.switch_control import SwitchControl
from cutheal.harness.network.namespaces.switch.watches import Watch, WatchCounts
from cutheal.harness.network.namespaces.switch_faults import switch_must_respond


class MessageWatch:
    """An `EventWatch` for one message. The switch holds that message back until `close` is called.

    Args:
        switch: The cluster's switch.
        watch: What the switch is to look for.
        message: What descriptions call it, such as "a message matching 'Vote'".
        was_down: Returns whether an endpoint had exited at a time, so that a message to it is no event.
    """

    def __init__(
        self, switch: SwitchControl, watch: Watch, message: str, was_down: Callable[[str, float], bool]
    ) -> None:
        self._switch = switch
        self._message = message
        self._was_down = was_down
        self._undeliverable_count = 0
        self._counts = WatchCounts()
        self._notifications = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
        try:
            self._notifications.bind((HOST, 0))
            self._notifications.setblocking(False)
            _, notify_port = self._notifications.getsockname()
            self._watch = replace(watch, id=new_watch_id(), notify_port=notify_port)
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
        if self._was_down(target, self._counts.last_hit_at):
            self._wait_for_next_match()
            return None
        return Event(target, f"before {target} received {self._message} from {source}")

    def seen(self) -> str:
        """List the first messages that have passed."""
        traffic = describe_traffic(self._counts, "message")
        if self._undeliverable_count:
            return (
                f"{self._undeliverable_count:,} of the matches went to a node that was down; then {traffic}"
            )
        return traffic

    def close(self) -> None:
        """Remove the watch, which lets the message continue under the faults that are active now."""
        self._notifications.close()
        with switch_must_respond():
            self._switch.remove_watch(self._watch.id)

    def _wait_for_next_match(self) -> None:
        """Let the held message go. The new watch comes first, so that no later message passes unseen."""
        self._undeliverable_count += 1
        previous, self._watch = self._watch, replace(self._watch, id=new_watch_id(), after=0)
        self._counts = WatchCounts()
        with switch_must_respond():
            self._switch.add_watch(self._watch)
            self._switch.remove_watch(previous.id)

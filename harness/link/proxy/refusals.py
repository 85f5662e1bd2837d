"""Detects whether a client tried to connect to a closed port.

The kernel refuses such a connection by itself, so the proxy sees nothing. Two machine-wide sources make up
for that: the count of failed connection attempts, and a notification for each TCP socket that is freed. An
attempt that the notifications do not explain could have been ours, and makes the result indeterminate.
"""

from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING

from cutheal.harness.machine.event_loop import READ, EventLoop
from cutheal.harness.machine.sockets.socket_state import (
    read_destroyed_sockets,
    subscribe_to_destroyed_sockets,
)

if TYPE_CHECKING:
    import socket


class RefusalWatch:
    """Watches for refused connections to one port, from its creation until `close`."""

    def __init__(self, loop: EventLoop, port: int) -> None:
        self._loop = loop
        self._port = port
        self._was_refused_here = False
        self._refused_elsewhere = 0
        self._has_unknown_port = False
        self._kernel: socket.socket | None = None
        with suppress(OSError):
            self._kernel = subscribe_to_destroyed_sockets()
            loop.watch(self._kernel, READ, lambda _events: self._read_notifications())
        self._failures_at_start = _failed_attempts()

    def close(self) -> None:
        """Stop watching."""
        if self._kernel is not None:
            self._loop.drop(self._kernel)
            self._kernel = None

    def has_refused(self) -> bool | None:
        """Return whether a connection to the port was refused, or None if that cannot be determined."""
        failures = _failed_attempts()
        self._read_notifications()
        if self._was_refused_here:
            return True
        if failures is None or self._failures_at_start is None:
            return None
        new_failures = failures - self._failures_at_start
        if new_failures == 0:
            return False
        is_explained = new_failures <= self._refused_elsewhere and not self._has_unknown_port
        return False if is_explained else None

    def _read_notifications(self) -> None:
        if self._kernel is None:
            return
        for destroyed in read_destroyed_sockets(self._kernel):
            counters = destroyed.counters
            # A refused socket has sent a SYN that was never acknowledged, and has received one reset.
            was_refused = counters.segments_out > 0 and counters.segments_in == 1 and not counters.bytes_acked
            if destroyed.remote_port == 0 and destroyed.has_remote_address:
                # When a blocking connect() fails, the kernel clears the port and the counters.
                self._has_unknown_port = True
            elif was_refused and destroyed.remote_port == self._port:
                self._was_refused_here = True
            elif was_refused:
                self._refused_elsewhere += 1


def _failed_attempts() -> int | None:
    """Return the TCP counter AttemptFails of this network namespace, or None where there is none."""
    try:
        lines = Path("/proc/net/snmp").read_text(encoding="ascii").splitlines()
        names, values = (line.split() for line in lines if line.startswith("Tcp:"))
        return int(values[names.index("AttemptFails")])
    except OSError, ValueError:
        return None

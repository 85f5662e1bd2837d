"""Probes: small programs that check one system call each, at any speed.

`test_timed_calls.py` runs each probe in a process of its own, with and without the shim. A probe asserts what
the kernel does, so the run without the shim shows that its expectations are right.
"""

from tests.machine.clocks.probes import clock_reads, socket_calls, timers, waits
from tests.machine.clocks.probes.kernel import PROBES

__all__ = ["PROBES", "clock_reads", "socket_calls", "timers", "waits"]

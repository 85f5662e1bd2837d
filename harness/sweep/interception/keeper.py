"""Lets the system calls of daemons through after the proxy has ended, for as long as they run.

A server that a fixture leaves running keeps its seccomp filter. Without a listener, each call that the filter
suspends would fail with ENOSYS.
"""

import os
import select
import subprocess
import sys
from contextlib import suppress

from cutheal.harness.machine.kernel.seccomp import Notification

EXIT_GRACE_MS = 100
"""The kernel releases the filter of a thread shortly after that thread has been joined."""


def keep_daemons_working(listener: int) -> None:
    """Hand the listener to a process of its own, unless no process has the filter any more."""
    poller = select.poll()
    poller.register(listener, select.POLLHUP)
    if poller.poll(EXIT_GRACE_MS):
        return
    subprocess.run(
        [sys.executable, "-P", "-m", __name__, str(listener)],
        pass_fds=[listener],
        stdin=subprocess.DEVNULL,
        stdout=subprocess.DEVNULL,
        stderr=subprocess.DEVNULL,
        start_new_session=True,
        check=False,
    )


def _serve(listener: int) -> None:
    poller = select.poll()
    poller.register(listener, select.POLLIN)
    while not poller.poll()[0][1] & select.POLLHUP:
        with suppress(OSError):  # The thread was interrupted or killed.
            Notification(listener).proceed()


if __name__ == "__main__" and os.fork() == 0:
    os.chdir("/")
    _serve(int(sys.argv[1]))

"""Launchers that are forked from a process which has imported what they need.

How a launcher starts and whom it outlives is tested with real ones: `test_processes_launcher.py`,
`test_death_chain.py`. This file is their program too, which finds its channel as stdin.
"""

import os

from cutheal.harness.processes import launcher
from tests.doubles.forked import Forked


def warm_launcher(channel_fd: int) -> Forked:
    """Start one in the place of an interpreter."""
    return Forked([__name__], stdin=channel_fd)


if __name__ == "__main__":
    os.setsid()
    channel = os.dup(0)
    os.dup2(os.open(os.devnull, os.O_RDONLY), 0)
    os._exit(launcher.main([str(channel), str(os.getppid())]))

"""Launchers that are forked from a process which has already imported their modules, to save time.

This file is also their main program, which receives its channel as stdin. How a launcher starts and exits is
tested with real interpreters in `tests/machine/launcher/`.
"""

import os

from cutheal.harness.machine.launcher import launcher
from tests.doubles.forked import Forked


def warm_launcher(channel_fd: int) -> Forked:
    """Fork a launcher instead of starting an interpreter."""
    return Forked([__name__], stdin=channel_fd)


if __name__ == "__main__":
    os.setsid()
    channel = os.dup(0)
    os.dup2(os.open(os.devnull, os.O_RDONLY), 0)
    os._exit(launcher.main([str(channel), str(os.getppid())]))

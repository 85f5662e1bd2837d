"""Starts processes that die with their parent, even if that parent is a killed test worker.

The wrapper execs the given argv unchanged, so the process keeps its pid.
"""

import subprocess
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from typing import Any

from cutheal.harness.machine.kernel import linux
from cutheal.harness.machine.sockets.ports import Reservations
from cutheal.harness.machine.waits.waiting import wait_for
from cutheal.harness.network.proxies.toxiproxy_api import LinkServerDied
from tests.doubles.forked import Forked

START_TIMEOUT_REAL_S = 60.0

_PDEATHSIG_WRAPPER = ("setpriv", "--pdeathsig", "KILL") if linux.LINUX else ()
"""setpriv is part of util-linux. Other kernels have no parent-death signal."""


def bound(argv: Sequence[str]) -> list[str]:
    """Wrap a command line so that the kernel kills the process when its parent dies.

    The signal is tied to the thread that starts the process, so start it from the main thread.
    """
    return [*_PDEATHSIG_WRAPPER, *map(str, argv)]


@contextmanager
def controlled[Control](
    control: Callable[[str], Control], module: str, *arguments: object, **options: Any
) -> Iterator[tuple[Control, subprocess.Popen[bytes]]]:
    """Run a module that accepts commands at the address in its first argument, until the block ends."""
    with Reservations() as ports:
        (address,) = ports.reserve(1)
        with Forked([module, address, *arguments], **options) as process:
            try:
                not_ready_errors = (OSError, LinkServerDied)
                yield (
                    wait_for(
                        module,
                        lambda: control(address),
                        bool,
                        START_TIMEOUT_REAL_S,
                        tolerate=not_ready_errors,
                    ),
                    process,
                )
            finally:
                process.kill()

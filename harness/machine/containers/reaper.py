"""Removes the containers, volumes and holder image of a run after it has ended, like Testcontainers' Ryuk.

Containers belong to the engine, so the kernel does not kill them when pytest dies. This detached process
waits for the launcher, which exits with pytest however that ends, and then removes everything that is named
after the run.

Usage: `python -m cutheal.harness.machine.containers.reaper ENGINE_JSON RUN LAUNCHER_PID`
"""

import os
import select
import signal
import subprocess
import sys
import tempfile
from collections.abc import Sequence
from contextlib import suppress
from functools import cache
from pathlib import Path

import msgspec

from cutheal.harness.machine.containers.engine import HOLDER_IMAGE, Engine, EngineRefused
from cutheal.harness.machine.kernel.seccomp import syscall
from cutheal.harness.machine.waits.waiting import pause

ATTEMPTS = 5
"""A busy engine may time out, or refuse to remove something that another call is still using."""

IN_FLIGHT_REAL_S = 1.0
"""A container can still appear this long after the process that requested it has died."""


def main(argv: Sequence[str]) -> int:
    """Wait for the launcher to exit, remove what the run has created, and verify that nothing is left."""
    engine_json, run, launcher_pid = argv
    engine = msgspec.json.decode(engine_json, type=Engine)
    for signal_number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        signal.signal(signal_number, signal.SIG_IGN)
    with suppress(ProcessLookupError):  # it has exited already
        # The Python builds of conda-forge lack `os.pidfd_open`.
        select.select([syscall("pidfd_open", int(launcher_pid), 0)], [], [])

    _unmount_disks(run)
    prefix = f"{run}-"
    image = f"{HOLDER_IMAGE}:{run}"
    for _ in range(ATTEMPTS):
        with suppress(EngineRefused):
            engine.remove_all(prefix, image)
        pause(IN_FLIGHT_REAL_S)
        if not engine.has_any(prefix, image):
            return 0
    return 1


def disk_mount_point(container: str) -> Path:
    """Return the directory where a container's simulated disk is mounted while the engine starts it."""
    return Path(tempfile.gettempdir(), f"disk-{container}")


def _unmount_disks(run: str) -> None:
    """Unmount the disks of containers that were still starting when the run ended."""
    for mount_point in Path(tempfile.gettempdir()).glob(f"{disk_mount_point(run).name}-*"):
        with suppress(OSError):
            subprocess.run(["umount", "--lazy", mount_point], check=False)
            mount_point.rmdir()


@cache
def start_reaper(engine: Engine, launcher_pid: int) -> str:
    """Start the reaper for a launcher, once, and return the name prefix of what it will remove."""
    run = f"cutheal-{launcher_pid}-{os.urandom(4).hex()}"
    engine_json = msgspec.json.encode(engine).decode()
    argv = [sys.executable, "-P", "-m", __name__, engine_json, run, str(launcher_pid)]
    # The shell returns at once, so that no `Popen` is left. conda-forge's `posix_spawn` lacks `setsid`.
    detached = ["/bin/sh", "-c", '"$@" </dev/null >/dev/null 2>&1 &', "sh", *argv]
    subprocess.run(detached, start_new_session=True, check=True)
    return run


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))

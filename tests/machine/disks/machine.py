"""A simulated disk in its own process, and a way to run Python code on it."""

import os
import subprocess
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from cutheal.harness.machine.disks.disk_control import DiskControl
from tests.doubles.bound import controlled
from tests.doubles.forked import Forked

ROOT = Path(__file__).parents[3]
TIMEOUT_REAL_S = 60.0
FROZEN_CLOCK = 0
"""At this speed no time passes for the disk, so nothing becomes durable by itself on a slow machine."""


class Machine:
    """Runs programs on one disk. Each mounts it again, as a restarted node does."""

    def __init__(self, directory: Path, uid: int, disk: DiskControl) -> None:
        self.backing = directory / "backing"
        self.disk = disk
        self._directory = directory
        self._uid = uid

    def run(self, code: str) -> str:
        """Run code in the disk's root directory, and return its output."""
        with self.start(code) as program:
            output, _ = program.communicate(timeout=TIMEOUT_REAL_S)
        assert program.returncode == 0, code
        return output.strip()

    def start(self, code: str) -> subprocess.Popen[str]:
        mount_point, server_socket = self._directory / "disk", self._directory / "mounts"
        command = ["tests.machine.disks.run_on_disk", self._uid, mount_point, server_socket, code]
        return Forked(command, cwd=ROOT, text=True, stdin=subprocess.PIPE, stdout=subprocess.PIPE)


@contextmanager
def start_machine(uid: int, speed: float = FROZEN_CLOCK) -> Iterator[Machine]:
    """Serve a disk as this user until the block ends."""
    with tempfile.TemporaryDirectory() as name:
        directory = Path(name)
        for path in (directory, directory / "backing", directory / "disk"):
            path.mkdir(exist_ok=True)
            os.chown(path, uid, uid)
        server = (
            "cutheal.harness.machine.disks.disk_server",
            directory / "backing",
            directory / "mounts",
            speed,
        )
        with controlled(DiskControl, *server, cwd=ROOT, user=uid) as (disk, _):
            yield Machine(directory, uid, disk)

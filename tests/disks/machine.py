"""A machine for tests: a disk served by its own process, and programs that run on it."""

import os
import subprocess
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from cutheal.harness.disks.control import DiskControl
from tests.doubles.bound import controlled
from tests.doubles.forked import Forked

ROOT = Path(__file__).parent.parent.parent
WITHIN_REAL_S = 60.0


class Machine:
    """Runs programs on one disk, each on a mount of its own, as after a new start."""

    def __init__(self, folder: Path, uid: int, disk: DiskControl) -> None:
        self.behind = folder / "behind"
        self.disk = disk
        self._folder = folder
        self._uid = uid

    def run(self, code: str) -> str:
        with self.start(code) as program:
            told, _ = program.communicate(timeout=WITHIN_REAL_S)
        assert program.returncode == 0, code
        return told.strip()

    def start(self, code: str) -> subprocess.Popen[str]:
        command = ["tests.disks.on_disk", self._uid, self._folder / "disk", self._folder / "mounts", code]
        return Forked(command, cwd=ROOT, text=True, stdin=subprocess.PIPE, stdout=subprocess.PIPE)


@contextmanager
def machine_of(uid: int) -> Iterator[Machine]:
    with tempfile.TemporaryDirectory() as name:
        folder = Path(name)
        for path in (folder, folder / "behind", folder / "disk"):
            path.mkdir(exist_ok=True)
            os.chown(path, uid, uid)
        # No time passes for it: however slow this machine is, nothing reaches the disk by itself.
        server = "cutheal.harness.disks.server", folder / "behind", folder / "mounts", 0
        with controlled(DiskControl, *server, cwd=ROOT, user=uid) as (disk, _):
            yield Machine(folder, uid, disk)

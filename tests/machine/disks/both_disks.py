"""A real ext4 and a simulated disk, on which one process performs the same operations."""

import json
import os
import socket
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from threading import Thread
from typing import Any

import pytest

from cutheal.harness.machine.disks.fuse_session import FuseSession
from cutheal.harness.machine.disks.mount import ACK
from cutheal.harness.machine.disks.simulated_disk import SimulatedDisk


class ReplayerProcess:
    """Calls the methods of `Replayer` in a child process, which has its own mount namespace."""

    def __init__(self, process: subprocess.Popen[str]) -> None:
        self._process = process

    def __call__(self, call: str, *arguments: Any) -> Any:
        assert self._process.stdin
        assert self._process.stdout
        self._process.stdin.write(json.dumps([call, *arguments]) + "\n")
        self._process.stdin.flush()
        return json.loads(self._process.stdout.readline())


def run_replayer(mounts: Path) -> Iterator[ReplayerProcess]:
    """Yield the replayer process, or skip the test."""
    command = [sys.executable, "-m", "tests.machine.disks.replayer", str(mounts)]
    root = Path(__file__).parents[3]
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "stderr": subprocess.PIPE}
    with subprocess.Popen(command, cwd=root, text=True, **pipes) as process:
        replayer = ReplayerProcess(process)
        try:
            replayer("mount_ext4")
        except json.JSONDecodeError, BrokenPipeError:
            reason = process.communicate()[1].splitlines()[-1]
            pytest.skip(f"no ext4 can be mounted here: {reason}")
        replayer("power_off_ext4")
        yield replayer
        process.stdin.close()


class ManualClock:
    """A clock that advances only when the test sets it."""

    now = 0.0

    def __call__(self) -> float:
        return self.now


@contextmanager
def simulated_disk(replayer: ReplayerProcess) -> Iterator[tuple[SimulatedDisk, ManualClock, Path]]:
    """Serve a simulated disk to the replayer. Yield it with its clock and its backing directory."""
    with tempfile.TemporaryDirectory() as name, socket.socket(socket.AF_UNIX) as server:
        directory, clock = Path(name), ManualClock()
        for subdirectory in ("backing", "trash"):
            (directory / subdirectory).mkdir()
        disk = SimulatedDisk(directory / "backing", directory / "trash", clock)
        server.bind(f"{name}/mounts")
        server.listen()

        def serve() -> None:
            connection, _ = server.accept()
            with connection:
                session = FuseSession(socket.recv_fds(connection, 64, 1)[1][0], disk, (0, 0))
                connection.sendall(ACK)
            session.serve()

        thread = Thread(target=serve)
        thread.start()
        replayer("mount_simulated", f"{name}/mounts")
        try:
            yield disk, clock, directory / "backing"
        finally:
            replayer("unmount_simulated")
            thread.join()
            for _, inode in disk.inodes:  # only the root and the trash remain
                os.close(inode.fd)

"""Runs `python -m MODULE` in a fork of a process that has already imported the harness.

A new interpreter needs 0.1 s of CPU time for the imports, which is more than most of the hundred or so test
servers use afterwards. The fork dies with the process that requested it.
"""

import ctypes
import os
import runpy
import subprocess
import sys
from collections.abc import Mapping, Sequence
from multiprocessing import forkserver, get_context
from multiprocessing.connection import Connection
from pathlib import Path
from typing import Any

from cutheal.harness.machine.kernel.linux import arm_parent_death

FORKS = get_context("forkserver")
FORKS.set_forkserver_preload(
    [
        "pytest",
        "cutheal.nodecore.__main__",
        "cutheal.harness.nodecore_program.client",
        "cutheal.harness.machine.disks.disk_server",
        "cutheal.harness.network.proxies.embedded.main",
        "cutheal.harness.machine.launcher.launcher",
        __name__,
    ]
)


class Forked(subprocess.Popen):
    """Runs a module as `Popen` would: `Forked(["package.module", address], user=65534)`."""

    def __init__(self, args: Sequence[object], *, user: int | None = None, **options: Any) -> None:
        self._user = user
        super().__init__([*map(str, args)], **options)

    def _execute_child(self, args: list[str], *given: Any) -> None:
        """Replace fork and exec. `Popen` has already created the pipes."""
        directory, environment, pipes = given[4], given[5], given[9:15]
        wanted = (pipes[0], pipes[3], pipes[5])  # These are the child's ends. -1 means inherit.
        streams = [Connection(os.dup(number if fd == -1 else fd)) for number, fd in enumerate(wanted)]
        where = str(directory or Path.cwd()), dict(environment or os.environ)
        self._process = FORKS.Process(target=run, args=(args, streams, *where, self._user), daemon=True)
        self._process.start()
        self.pid = self._process.pid
        for stream in streams:
            stream.close()
        self._close_pipe_fds(*pipes)

    def poll(self) -> int | None:
        self.returncode = self._process.exitcode
        return self.returncode

    def wait(self, timeout: float | None = None) -> int:
        self._process.join(timeout)
        if self.poll() is None:
            raise subprocess.TimeoutExpired(self.args, timeout or 0)
        return self.returncode


def run(
    args: list[str],
    streams: Sequence[Connection],
    directory: str,
    environment: Mapping[str, str],
    user: int | None,
) -> None:
    """Set up the streams, directory, environment and user of a new process, and run the module."""
    for number, stream in enumerate(streams):
        os.dup2(stream.fileno(), number)
        stream.close()
    sys.stdin = os.fdopen(0, closefd=False)
    os.chdir(directory)
    os.environ.clear()
    os.environ.update(environment)
    if user is not None:
        become_user(user)
    # The parent is the fork server, which exits when the last copy of its liveness descriptor is closed.
    arm_parent_death()
    os.close(forkserver._forkserver._forkserver_alive_fd)
    sys.argv = args
    sys.modules.pop(args[0], None)
    runpy.run_module(args[0], run_name="__main__", alter_sys=True)


def become_user(user: int) -> None:
    """Switch to this user, as if the user had started the process."""
    if os.getuid() != user:
        os.setgroups([])
        os.setresgid(user, user, user)
        os.setresuid(user, user, user)
    # PR_SET_DUMPABLE. Without it, a process that changed its user cannot write to its own /proc entries.
    ctypes.CDLL(None).prctl(4, 1)

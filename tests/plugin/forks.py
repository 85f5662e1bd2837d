"""The program that `warm_pytest` starts: imports everything, then forks itself for each run of pytest.

Workers of xdist and the launcher of clusters are forks too, made before pytest has anything to run. execnet
and cutheal are given such a one where they would start an interpreter; all else is as ever: it is a child of
who needs it, and does what it is told through a pipe or a socket.
"""

import atexit
import gc
import json
import os
import signal
import socket
import subprocess
import sys
import tempfile
import threading
from collections.abc import Sequence
from importlib import import_module, metadata
from multiprocessing import connection
from pathlib import Path
from typing import NoReturn

import pytest
from execnet import gateway_io
from execnet.gateway_base import Popen2IO

PRELOAD = (
    "cutheal.harness.client",
    "cutheal.harness.cluster.session",
    "cutheal.harness.processes.launcher",
    "cutheal.harness.programs.python_node",
    "cutheal.harness.cluster.nemesis",
    "cutheal.harness.load.load",
    "cutheal.harness.report.page",
    "cutheal.nodecore.__main__",
    "cutheal.nodecore.web.metrics_page",
    "requests",
)
WORKERS = 3
"""Two, and one that takes the place of a killed one; where there are more, interpreters are started."""

HAS_NO_CLUSTER = "IMAGINED_CLUSTERS"
"""The environment variable of runs that need no launcher."""

GIVEN_BYTES_MAX = 1024 * 1024
"""More than an environment ever has."""


def serve(options: Sequence[str]) -> None:
    """Fork a process for each order, which returns from here; the parent never does."""
    for name in ("entry_points", "files", "metadata"):
        read_once(name)
    with Path(os.devnull).open("w") as null:
        sys.stdout = null
        pytest.main([*options, "-p", "no:cacheprovider"])  # by itself, so that it rewrites what it would
        sys.stdout = sys.__stdout__
    for module in PRELOAD:
        import_module(module)
    for template in ("page.html", "picture.svg", "index.html"):  # to compile them takes a tenth of a second
        import_module("cutheal.harness.report.page").environment().get_template(template)
    gc.collect()
    gc.freeze()
    signal.signal(signal.SIGINT, signal.SIG_IGN)  # who gives the orders ends runs, and this by giving no more
    print(sys.stdin.readline().strip(), flush=True)  # ready
    while order := sys.stdin.readline():
        pid = os.fork()
        if pid == 0:
            become(*json.loads(order))
            return
        print(pid, flush=True)
        print(os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1]), flush=True)
    os._exit(0)


def read_once(name: str) -> None:
    """Keep something that each run of pytest reads anew of each installed package, in search of plugins."""
    read, known = getattr(metadata.PathDistribution, name).fget, {}

    def kept(package: metadata.PathDistribution) -> object:
        if str(package._path) not in known:
            known[str(package._path)] = read(package)
        return known[str(package._path)]

    setattr(metadata.PathDistribution, name, property(kept))


def become(directory: str, environment: dict[str, str], arguments: list[str], *files: str) -> None:
    """Take on what a new process would have been given; the files are stdin, stdout and stderr."""
    os.setsid()
    signal.signal(signal.SIGINT, signal.default_int_handler)
    for descriptor, (path, mode) in enumerate(zip(files, "rww", strict=True)):
        with Path(path).open(mode) as file:
            os.dup2(file.fileno(), descriptor)
    if files[1] == files[2]:
        os.dup2(1, 2)  # or each would write over the other
    sys.stdin = sys.__stdin__ = os.fdopen(0, closefd=False)  # the old one may hold the next order
    os.chdir(directory)
    os.environ.clear()
    os.environ.update(environment)
    tempfile.tempdir = None  # that of the parent
    sys.path[:0] = [directory, *filter(None, environment.get("PYTHONPATH", "").split(os.pathsep))]
    sys.argv = ["pytest", *arguments]
    if any(word.startswith("-n") for word in arguments):
        have_workers_forked()
    else:
        have_launcher_forked()


def have_workers_forked() -> None:
    """Fork spare workers, and have execnet take them where it would start this interpreter."""
    spare: list[Worker] = []
    for _ in range(WORKERS):
        spare.append(Worker(spare))
    start = gateway_io.create_io

    def create_io(spec, execmodel):
        if spec.popen and not spec.python and spare:
            return WorkerIO(spare.pop(), execmodel)
        return start(spec, execmodel)

    gateway_io.create_io = create_io


def have_launcher_forked() -> None:
    """Fork a spare launcher, and have this process take it where it would start this interpreter.

    The second one is an interpreter. A copy of this process needs its own, for this one is not its child.
    """
    if HAS_NO_CLUSTER in os.environ:
        return

    from cutheal.harness.processes import launcher_client  # noqa: PLC0415 - by pytest first, see `serve`

    spare, owner = [Launcher()], os.getpid()
    start = launcher_client._execute

    def execute(channel_fd: int) -> "Launcher | subprocess.Popen[bytes]":
        if not spare or os.getpid() != owner:
            return start(channel_fd)
        spare[0].begin(channel_fd)
        return spare.pop()

    launcher_client._execute = execute


def pytest_configure() -> None:
    """Have each lane of a search, which is a copy of this process, begin with a spare launcher too."""
    if lanes := sys.modules.get("cutheal.fixtures.replays"):
        work_and_end = lanes._worker_main

        def with_a_launcher(name: str, item: pytest.Item) -> None:
            have_launcher_forked()
            work_and_end(name, item)

        lanes._worker_main = with_a_launcher


class Fork:
    """A child that takes the place of an interpreter; has what others use of a `Popen`."""

    def __init__(self) -> None:
        self.returncode: int | None = None
        self.pid = os.fork()

    def poll(self) -> int | None:
        return self._wait(os.WNOHANG)

    def wait(self, timeout: float | None = None) -> int | None:
        if timeout is not None and self.returncode is None:
            ended = os.pidfd_open(self.pid)
            try:
                if not connection.wait([ended], timeout):
                    raise subprocess.TimeoutExpired(str(self.pid), timeout)
            finally:
                os.close(ended)
        return self._wait(0)

    def kill(self) -> None:
        self.send_signal(signal.SIGKILL)

    def send_signal(self, number: int) -> None:
        if self.poll() is None:
            os.kill(self.pid, number)

    def _wait(self, options: int) -> int | None:
        if self.returncode is None:
            pid, status = os.waitpid(self.pid, options)
            self.returncode = os.waitstatus_to_exitcode(status) if pid else None
        return self.returncode


class Launcher(Fork):
    """Waits until its parent needs a launcher, and ends with it if it never does."""

    def __init__(self) -> None:
        self._ours, theirs = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
        super().__init__()
        if self.pid == 0:
            self._ours.close()
            launch(theirs)
        theirs.close()

    def begin(self, channel_fd: int) -> None:
        with self._ours:
            given = json.dumps([str(Path.cwd()), dict(os.environ)])
            socket.send_fds(self._ours, [given.encode()], [channel_fd])


def launch(parent: socket.socket) -> None:
    """Run the launcher with the directory, the environment and the channel that come; never returns."""
    os.setsid()
    with Path(os.devnull).open("r+") as null:
        os.dup2(null.fileno(), 0)
        os.dup2(null.fileno(), 1)  # those of a worker are its line to the controller
    with parent:
        given, channel, *_ = socket.recv_fds(parent, GIVEN_BYTES_MAX, 1)
    if not given:
        os._exit(0)  # nobody needed it
    directory, environment = json.loads(given)
    os.chdir(directory)
    os.environ.clear()
    os.environ.update(environment)
    del sys.path[0]  # an interpreter would be started with -P
    launcher = import_module("cutheal.harness.processes.launcher")
    os._exit(launcher.main([str(channel[0]), str(os.getppid())]))


class Worker(Fork):
    """Waits for what it is to run.

    Args:
        others: that were forked before. It lets go of their pipes, so that they see when the controller does.

    """

    def __init__(self, others: "Sequence[Worker]") -> None:
        (their_stdin, ours), (our_stdout, theirs) = os.pipe(), os.pipe()
        self.stdin, self.stdout = os.fdopen(ours, "wb"), os.fdopen(our_stdout, "rb")
        super().__init__()
        if self.pid == 0:
            for worker in (self, *others):
                worker.stdin.close()
                worker.stdout.close()
            os.dup2(their_stdin, 0)
            os.dup2(theirs, 1)
        os.close(their_stdin)
        os.close(theirs)
        if self.pid == 0:
            work()


class WorkerIO(gateway_io.Popen2IOMaster):
    """The way to a worker, which is there already."""

    def __init__(self, worker: Worker, execmodel) -> None:
        self.popen = worker
        Popen2IO.__init__(self, worker.stdin, worker.stdout, execmodel=execmodel)


def work() -> None:
    """Run the line that execnet sends, as the interpreter does that it would start; never returns."""
    sys.stdin = sys.__stdin__ = os.fdopen(0, closefd=False)
    line = sys.stdin.readline()
    if line:
        have_launcher_forked()
        exec(eval(line), {"__name__": "__main__"})
        end(0)
    os._exit(0)  # the controller has ended, or let it go: nobody needed it


def end(status: int) -> NoReturn:
    """End as an interpreter does, but for freeing each object: a fork would copy all its memory for that."""
    threading._shutdown()
    atexit._run_exitfuncs()
    sys.stdout.flush()
    sys.stderr.flush()
    os._exit(status)


if __name__ == "__main__":
    serve(sys.argv[1:])
    end(pytest.main(sys.argv[1:], plugins=[sys.modules[__name__]]))

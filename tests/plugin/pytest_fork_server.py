"""A fork server for pytest. It imports everything once, and then forks for each run of `warm_pytest`.

The xdist workers and the launcher of a run are forked too, before pytest starts. execnet and cutheal are
patched to take such a spare process where they would start an interpreter. It is still a child of the
process that uses it, and communicates over the same kind of pipe or socket.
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
    "cutheal.harness.nodecore_program.client",
    "cutheal.harness.cluster.session",
    "cutheal.harness.machine.processes.launcher",
    "cutheal.harness.programs.python_node",
    "cutheal.harness.cluster.nemesis.nemesis",
    "cutheal.harness.load.load",
    "cutheal.harness.report.page",
    "cutheal.nodecore.__main__",
    "cutheal.nodecore.web.metrics_page",
    "requests",
)
SPARE_WORKERS = 3
"""Two workers, and one to replace a killed worker. Any further worker is a new interpreter."""

NO_LAUNCHER_VARIABLE = "USES_FAKE_SESSION"
"""This environment variable is set in runs that need no launcher."""

MESSAGE_BYTES_MAX = 1024 * 1024
"""The limit on a message with a working directory and an environment."""


def serve(options: Sequence[str]) -> None:
    """Fork a child for each request on stdin. Only the children return from this function."""
    for name in ("entry_points", "files", "metadata"):
        cache_package_property(name)
    with Path(os.devnull).open("w") as null:
        sys.stdout = null
        pytest.main([*options, "-p", "no:cacheprovider"])  # pytest must import the plugins to rewrite them
        sys.stdout = sys.__stdout__
    for module in PRELOAD:
        import_module(module)
    for template in ("page.html", "picture.svg", "index.html"):  # compiling them takes 0.1 s
        import_module("cutheal.harness.report.page").environment().get_template(template)
    gc.collect()
    gc.freeze()
    signal.signal(signal.SIGINT, signal.SIG_IGN)  # The server exits only when its stdin is closed.
    print(sys.stdin.readline().strip(), flush=True)  # ready
    while request := sys.stdin.readline():
        pid = os.fork()
        if pid == 0:
            adopt_process_state(*json.loads(request))
            return
        print(pid, flush=True)
        print(os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1]), flush=True)
    os._exit(0)


def cache_package_property(name: str) -> None:
    """Cache a property of installed packages, which each pytest run reads when it looks for plugins."""
    read, cache = getattr(metadata.PathDistribution, name).fget, {}

    def cached(package: metadata.PathDistribution) -> object:
        if str(package._path) not in cache:
            cache[str(package._path)] = read(package)
        return cache[str(package._path)]

    setattr(metadata.PathDistribution, name, property(cached))


def adopt_process_state(
    directory: str, environment: dict[str, str], arguments: list[str], *files: str
) -> None:
    """Set up this fork as if it were a new process. `files` are the paths of stdin, stdout and stderr."""
    os.setsid()
    signal.signal(signal.SIGINT, signal.default_int_handler)
    for descriptor, (path, mode) in enumerate(zip(files, "rww", strict=True)):
        with Path(path).open(mode) as file:
            os.dup2(file.fileno(), descriptor)
    if files[1] == files[2]:
        os.dup2(1, 2)  # Separate file offsets would overwrite each other.
    sys.stdin = sys.__stdin__ = os.fdopen(0, closefd=False)  # The old buffer may hold the next request.
    os.chdir(directory)
    os.environ.clear()
    os.environ.update(environment)
    tempfile.tempdir = None  # Forget the parent's cached value.
    sys.path[:0] = [directory, *filter(None, environment.get("PYTHONPATH", "").split(os.pathsep))]
    sys.argv = ["pytest", *arguments]
    if any(argument.startswith("-n") for argument in arguments):
        fork_spare_workers()
    else:
        fork_spare_launcher()


def fork_spare_workers() -> None:
    """Fork spare workers, and patch execnet to use them instead of starting interpreters."""
    spare: list[SpareWorker] = []
    for _ in range(SPARE_WORKERS):
        spare.append(SpareWorker(spare))
    start = gateway_io.create_io

    def create_io(spec, execmodel):
        if spec.popen and not spec.python and spare:
            return WorkerIO(spare.pop(), execmodel)
        return start(spec, execmodel)

    gateway_io.create_io = create_io


def fork_spare_launcher() -> None:
    """Fork a spare launcher, and patch cutheal to use it instead of starting an interpreter.

    Any further launcher is a new interpreter. A fork of this process cannot use the spare launcher, because
    it is not its child.
    """
    if NO_LAUNCHER_VARIABLE in os.environ:
        return

    from cutheal.harness.machine.processes import launcher_client  # noqa: PLC0415 - pytest must import it first

    spare, owner = [SpareLauncher()], os.getpid()
    start = launcher_client._execute

    def execute(channel_fd: int) -> "SpareLauncher | subprocess.Popen[bytes]":
        if not spare or os.getpid() != owner:
            return start(channel_fd)
        spare[0].start(channel_fd)
        return spare.pop()

    launcher_client._execute = execute


def pytest_configure() -> None:
    """Give a spare launcher to each worker of a search, because those workers are forks of this process."""
    if replays := sys.modules.get("cutheal.fixtures.search.replays"):
        worker_main = replays._worker_main

        def with_a_launcher(name: str, item: pytest.Item) -> None:
            fork_spare_launcher()
            worker_main(name, item)

        replays._worker_main = with_a_launcher


class Fork:
    """A forked child, with the part of the `Popen` interface that execnet and cutheal use."""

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


class SpareLauncher(Fork):
    """A process that becomes a launcher on request, and otherwise exits with its parent."""

    def __init__(self) -> None:
        self._ours, theirs = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
        super().__init__()
        if self.pid == 0:
            self._ours.close()
            run_launcher(theirs)
        theirs.close()

    def start(self, channel_fd: int) -> None:
        with self._ours:
            message = json.dumps([str(Path.cwd()), dict(os.environ)])
            socket.send_fds(self._ours, [message.encode()], [channel_fd])


def run_launcher(parent: socket.socket) -> None:
    """Receive a working directory, an environment and a channel, and run the launcher. Never returns."""
    os.setsid()
    with Path(os.devnull).open("r+") as null:
        os.dup2(null.fileno(), 0)
        os.dup2(null.fileno(), 1)  # In a worker, these lead to the xdist controller.
    with parent:
        message, channel, *_ = socket.recv_fds(parent, MESSAGE_BYTES_MAX, 1)
    if not message:
        os._exit(0)  # The parent never needed a launcher.
    directory, environment = json.loads(message)
    os.chdir(directory)
    os.environ.clear()
    os.environ.update(environment)
    del sys.path[0]  # an interpreter would be started with -P
    launcher = import_module("cutheal.harness.machine.processes.launcher")
    os._exit(launcher.main([str(channel[0]), str(os.getppid())]))


class SpareWorker(Fork):
    """A process that becomes an xdist worker when execnet sends its bootstrap code.

    Args:
        others: The workers forked earlier. This one closes their pipes, so that they can see EOF.

    """

    def __init__(self, others: "Sequence[SpareWorker]") -> None:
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
            run_worker()


class WorkerIO(gateway_io.Popen2IOMaster):
    """execnet's connection to a worker that is already running."""

    def __init__(self, worker: SpareWorker, execmodel) -> None:
        self.popen = worker
        Popen2IO.__init__(self, worker.stdin, worker.stdout, execmodel=execmodel)


def run_worker() -> None:
    """Run the bootstrap code that execnet sends, as a new interpreter would. Never returns."""
    sys.stdin = sys.__stdin__ = os.fdopen(0, closefd=False)
    line = sys.stdin.readline()
    if line:
        fork_spare_launcher()
        exec(eval(line), {"__name__": "__main__"})
        exit_interpreter(0)
    os._exit(0)  # The controller never needed this worker.


def exit_interpreter(status: int) -> NoReturn:
    """Exit as an interpreter does, but without freeing objects, which would copy every page of a fork."""
    threading._shutdown()
    atexit._run_exitfuncs()
    sys.stdout.flush()
    sys.stderr.flush()
    os._exit(status)


if __name__ == "__main__":
    serve(sys.argv[1:])
    exit_interpreter(pytest.main(sys.argv[1:], plugins=[sys.modules[__name__]]))
